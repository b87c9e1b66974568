# Everything a newcomer types: `make demo`, `make test`. Needs git, make, python3 >= 3.11 and PyPI.
PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
STAMP  := $(VENV)/.installed
ARGS   ?=
# Of `make test-pythons`.
PYTHONS ?= python3.12 python3.13 python3.14 python3.15
# Of `make install`.
EXTRAS ?= datanode,frontend,metactl
# Two more than there are processors: many tests wait for a deadline or a lease.
WORKERS ?= $(shell expr $$(nproc) + 2)
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml)
# What pytest makes of each file is kept, also where PYTHONDONTWRITEBYTECODE is set: that halves its start.
PYTEST := PYTHONDONTWRITEBYTECODE= $(BIN)/python -m pytest
# They are found by a plain path, without a finder to load, which makes each start 60 ms shorter. And they are compiled once
# here: nine processes start together, also where PYTHONDONTWRITEBYTECODE is set (that halves their start).
SOURCES := groundwork metasrv datanode_agent metasrv_frontend sitestore metasrv_backup metactl

# Each site of theirs has a network of its own. Where this user may not make any, they say so and are left out.
ALONE  := unshare --map-root-user --net --mount env
DISASTERS = $(shell $(ALONE) sh -c 'ip link set lo up && test -w /dev/net/tun' 2> /dev/null && echo METASRV_SERVICES_ASKED=network $(ALONE)) \
	$(PYTEST) tests/disasters

.DEFAULT_GOAL := help
.PHONY: help setup install demo test test-slow services test-services test-disasters test-kafka test-s3-etcd test-clients test-long test-pythons guide mutants soak check types house format docs release protos lock clean

help: ## list the commands
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  make %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: $(STAMP) ## make the virtual environment from the hashed lock

$(VENV)/bin/uv: requirements/uv.lock
	$(PYTHON) -c 'import sys; sys.exit("metasrv needs python3 >= 3.11, this is " + sys.version.split()[0]) if sys.version_info < (3, 11) else None'
	$(PYTHON) -m venv $(VENV)
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --require-hashes -r requirements/uv.lock
	@touch $@

$(STAMP): $(VENV)/bin/uv requirements/build.lock requirements/all.lock pyproject.toml
	$(BIN)/uv pip install --quiet --python $(BIN)/python --require-hashes -r requirements/build.lock
	$(BIN)/uv pip install --quiet --compile-bytecode --python $(BIN)/python --require-hashes --no-build-isolation -r requirements/all.lock
	$(BIN)/uv pip install --quiet --python $(BIN)/python --no-deps --no-build-isolation --no-index -C editable_mode=compat -e .
	$(BIN)/python -m compileall -q $(SOURCES)
	@touch $@

install: $(VENV)/bin/uv ## put the programs alone, as locked, where services run them (PREFIX=/opt/metasrv)
	@# The accounts of the services read it, whatever the umask here is.
	umask 022; $(PYTHON) -m venv --without-pip $(or $(PREFIX),/opt/metasrv)
	umask 022; $(BIN)/uv pip install --quiet --compile-bytecode --python $(or $(PREFIX),/opt/metasrv)/bin/python \
		--constraints requirements/all.lock --build-constraints requirements/build.lock --reinstall-package metasrv '.[$(EXTRAS)]'
	@rm -rf build/lib build/bdist.*

demo: $(STAMP) ## lose a site on this machine and watch nothing get lost (ARGS='--fault=site --json')
	@$(BIN)/metactl demo $(ARGS)

test: $(STAMP) ## run the tests, but for the slow ones and those of `make check`
	@$(PYTEST) -n $(WORKERS) --dist=worksteal --ignore=tests/house -m 'not slow' $(ARGS)

test-slow: $(STAMP) ## the tests that take several seconds each: wide searches, long waits, and bounds on memory and requests
	@$(PYTEST) -n $(WORKERS) --ignore=tests/house -m slow $(ARGS)

services: ## get the servers that some tests run against: S3, a proxy that delays, Kafka, etcd (needs Go, Java and Maven)
	@nice -n 19 $(PYTHON) -m tests.services.provision

# The simulator comes first, since it needs the processors. The other parts often wait, so they run side by side.
# Each prints its lines when it has ended.
test-services: $(STAMP) ## hold real servers (S3, Kafka, etcd) to the contracts of what they stand in for; play the disasters of three sites
	@METASRV_SEEDS=1 $(PYTEST) -n $(WORKERS) tests/sim/traps/test_disasters.py
	@$(MAKE) --no-print-directory --jobs=3 --output-sync --keep-going test-disasters test-kafka test-s3-etcd

test-disasters: $(STAMP) ## play the disasters of three sites on processes, each site in a network of its own
	@$(DISASTERS) $(ARGS)

# On a machine that is busy a broker takes minutes to start.
test-kafka: $(STAMP) services
	@METASRV_SERVICES_ASKED=kafka $(PYTEST) --timeout=400 tests/contracts -k kafka $(ARGS)

test-s3-etcd: $(STAMP) services
	@METASRV_SERVICES_ASKED=s3 $(PYTEST) -n $(WORKERS) tests/contracts -k s3 $(ARGS)
	@METASRV_SERVICES_ASKED=etcd $(PYTEST) tests/contracts -k etcd $(ARGS)
	@METASRV_SERVICES_ASKED="s3 kafka etcd" $(PYTEST) tests/contracts -k together $(ARGS)

test-clients: $(STAMP) ## real clients; needs Go, Java, Maven, Debian's prometheus, chromium and haproxy; writes docs/clients.md
	@$(BIN)/python -m tests.services.provision telegraf
	@mkdir -p build; rm -f build/clients-seen
	@METASRV_SERVICES_ASKED="telegraf prometheus jdbc chromium haproxy" METASRV_CLIENTS_SEEN=build/clients-seen METASRV_SEEDS=10 $(PYTEST) \
		tests/clients tests/integration/frontend/test_client_libraries.py tests/integration/postgres \
		tests/integration/cluster/test_start_page.py $(ARGS)
	@$(if $(ARGS),,$(BIN)/python -m docs.clients build/clients-seen)

test-long: $(STAMP) ## the proofs that take longer: each fault of the demo, the wheel in empty environments, more seeds
	@METASRV_SEEDS=100 $(PYTEST) -n $(WORKERS) -m 'long or more' $(ARGS)

test-pythons: ## the demo and the tests of the last commit, in a fresh clone for each other Python (PYTHONS='python3.12 python3.14')
	@set -e; clone=$$(mktemp -d); trap 'rm -rf "$$clone"' EXIT; for python in $(PYTHONS); do \
		$$python --version; git clone --quiet . "$$clone"; \
		$(MAKE) -C "$$clone" demo PYTHON=$$python ARGS=; $(MAKE) -C "$$clone" test test-slow; rm -rf "$$clone"; done

guide: $(STAMP) ## follow the pages of deploy/ on three hosts with a systemd each (needs root and systemd-nspawn; ARGS=bucket for one)
	@$(PYTHON) -m tests.services.provision versitygw toxiproxy
	@unshare --mount --pid --fork --kill-child --mount-proc $(BIN)/python -m tests.guide $(ARGS)

soak: $(STAMP) ## run fresh simulated histories on every core (SECONDS=600)
	@$(BIN)/python -m tests.sim.run --soak $(or $(SECONDS),60)

mutants: $(STAMP) ## plant each listed defect and see that a test notices (ARGS='raft' for one area, ARGS='seal' by name)
	@$(BIN)/python -m tests.mutants.run $(ARGS)

check: $(STAMP) ## format, lint, types, import contracts, tidy
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	@$(MAKE) --no-print-directory --jobs=2 --output-sync types house

types: $(STAMP)
	$(BIN)/mypy

house: $(STAMP)
	$(PYTEST) -q tests/house

format: $(STAMP) ## rewrite the sources in the house format
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

docs: $(STAMP) ## write the pages of settings and metrics from the code, and make the site in build/site
	$(BIN)/python -m docs.reference
	$(BIN)/sphinx-build --quiet --fail-on-warning --keep-going -c docs -d build/site-cache . build/site
	cp build/site/README.html build/site/index.html

release: $(STAMP) ## build the wheel and the notes of the version in pyproject.toml, in dist/ (TAG=v1.2.3 must be that version)
	@rm -rf dist build/lib build/bdist.*
	$(BIN)/uv build --quiet --wheel --no-build-isolation --python $(BIN)/python -o dist .
	@rm -rf build/lib build/bdist.*
	@test "$(or $(TAG),v$(VERSION))" = "v$(VERSION)" || { echo "the tag is $(TAG), and pyproject.toml says $(VERSION)"; exit 1; }
	@sed -n '/^## \[$(VERSION)\]/,/^## \[/{/^## \[/!p}' CHANGELOG.md > dist/notes.md
	@test -s dist/notes.md || { echo "CHANGELOG.md has no part [$(VERSION)]: name it so, instead of [Unreleased]"; exit 1; }

protos: $(STAMP) ## generate the Python modules of the messages, in groundwork/protos
	$(BIN)/python -m grpc_tools.protoc -Iprotos --plugin=protoc-gen-mypy=$(BIN)/protoc-gen-mypy --plugin=protoc-gen-mypy_grpc=$(BIN)/protoc-gen-mypy_grpc \
		--python_out=groundwork/protos --grpc_python_out=groundwork/protos --mypy_out=groundwork/protos --mypy_grpc_out=groundwork/protos \
		$$(cd protos && find * -name '*.proto' | sort)
	@# protoc names modules after the sources, and a package `metasrv` is there already.
	sed -i -E "s/^(from |.*DESCRIPTOR, ')(datanode|etcd|flight|metasrv|prometheus|raft|sitestore)\.v1([. ])/\1groundwork.protos.\2.v1\3/" $$(find groundwork/protos -name '*_pb2*.py*')

lock: $(VENV)/bin/uv ## pin every dependency with its hashes
	$(BIN)/uv pip compile --quiet --generate-hashes --no-emit-index-url --no-header --universal --python-version 3.11 $(UPGRADE) -o requirements/all.lock --all-extras --group dev pyproject.toml
	printf 'setuptools\nwheel\n' | $(BIN)/uv pip compile --quiet --generate-hashes --no-emit-index-url --no-header --universal --python-version 3.11 -c requirements/all.lock -o requirements/build.lock -
	printf 'uv\n' | $(BIN)/uv pip compile --quiet --generate-hashes --no-emit-index-url --no-header --universal --python-version 3.11 $(UPGRADE) -o requirements/uv.lock -

clean: ## remove the virtual environment and the caches
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis *.egg-info

"""How a program loads the libraries that it needs, and what it says where they are not installed.

`pip install metasrv` brings what the metadata service needs. Each other program has an extra of the package.
"""

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from groundwork.runtime.config import exit_with

# Libraries load these where they are installed, for what no service uses: coloured tracebacks, encryption by pysyncobj,
# restarts at each change of a source, and the object stores that Arrow knows.
_UNUSED = ("rich", "cryptography", "watchfiles", "pyarrow._s3fs", "pyarrow._gcsfs", "pyarrow._azurefs", "pyarrow._hdfs")
TOKIO_THREADS_MAX = 8  # of DataFusion, and of the client of S3

# Arrow looks at this when it is loaded. jemalloc gives back to the machine what nobody has used for a second; the usual
# allocator keeps it for the thread that had it. The wheel for ARM has no jemalloc, so it uses the C library there.
os.environ.setdefault("ARROW_DEFAULT_MEMORY_POOL", "jemalloc" if os.uname().machine == "x86_64" else "system")
ARROW_ALLOCATOR = "narenas:1,muzzy_decay_ms:0"  # what one thread frees meanwhile, the next one uses
os.environ.setdefault("JE_ARROW_MALLOC_CONF", ARROW_ALLOCATOR)
# DataFusion has an allocator of its own, which would keep what is free for a second.
os.environ.setdefault("MIMALLOC_PURGE_DELAY", "20")
os.environ.setdefault("MIMALLOC_ARENA_EAGER_COMMIT", "0")  # memory counts when it is used, not when it is set aside
# These two would begin a thread for each processor of the host, and a container may allow fewer tasks than that.
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # numpy loads it, and nothing here multiplies matrices
if len(os.sched_getaffinity(0)) > TOKIO_THREADS_MAX:
    os.environ.setdefault("TOKIO_WORKER_THREADS", str(TOKIO_THREADS_MAX))


def warn_of_old_processor() -> None:
    """Call it before Arrow is loaded. It refuses nothing, since the libraries may have been built for this host."""
    with suppress(OSError), Path("/proc/cpuinfo").open("rb") as lines:
        flags = next((line.split() for line in lines if line.startswith(b"flags")), [])
        if b"sse2" in flags and b"sse4_2" not in flags:
            sys.stderr.write(
                "warning: this processor is below x86-64-v2, so this program may end with `Illegal instruction`. "
                "In a virtual machine, choose the processor type `x86-64-v2` or `host`\n"
            )


@contextmanager
def brought_by(extra: str) -> Iterator[None]:
    """End the program with one line that names this extra, where an import inside the block finds no such package."""
    try:
        yield
    except ModuleNotFoundError as error:
        exit_with(f"this needs {error.name}, which is not installed: pip install 'metasrv[{extra}]' brings it")


@contextmanager
def quick_imports() -> Iterator[None]:
    """Import what a service needs and no more, without collecting garbage meanwhile: a quarter of a start's time."""
    unused = [name for name in _UNUSED if name not in sys.modules]
    sys.modules.update(dict.fromkeys(unused))  # type: ignore[arg-type]  # None: there is no such module
    collects = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        for name in unused:
            del sys.modules[name]
        if collects:
            gc.enable()

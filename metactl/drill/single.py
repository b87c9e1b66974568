"""A standalone as a process of its own, which a drill kills and starts again under the same address."""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from groundwork.runtime import child
from groundwork.runtime.disk import exists
from metactl.drill.waiting import DrillFailed, until
from metactl.local.ports import OF_A_STANDALONE, PORT_MAX, PORT_MIN, PortHolder
from metactl.requests import metrics_page

PAGES = (101, 102)  # of its metasrv and its datanode, behind --port
METACTL = Path(sys.executable).parent / "metactl"


class Single:
    """At most one at a time; its log, and all that it leaves on a local disk, is in `folder`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._ports = PortHolder()
        self.port = next(
            p for p in range(PORT_MIN, PORT_MAX, 128) if self._ports.hold([p + behind for behind in OF_A_STANDALONE])
        )
        self._context = folder / "context.json"
        self._environment = {**os.environ, "METACTL_CONTEXT": str(self._context), "TMPDIR": str(folder)}
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def address(self) -> str:
        """Where clients find it."""
        return f"127.0.0.1:{self.port}"

    def pages(self) -> list[str]:
        """What it says at /metrics."""
        return [metrics_page(f"127.0.0.1:{self.port + further}") for further in PAGES]

    def start(self, *options: str) -> None:
        """Start it, and wait until it takes writes."""
        self._context.unlink(missing_ok=True)
        with (self.folder / "log").open("ab") as log:
            beside = (sys.executable, "-I", "-S", str(child.__file__), str(os.getpid()))
            process = self._process = subprocess.Popen(
                [*beside, str(METACTL), "standalone", *options],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self._environment, start_new_session=True,
            )  # fmt: skip

        def ready() -> bool:
            if process.poll() is not None:
                raise DrillFailed(f"the standalone ended: {(self.folder / 'log').read_text(errors='replace')[-500:]}")
            return exists(self._context)

        until("the standalone is ready", ready)

    def command(self, *arguments: str) -> None:
        """A command of metactl for it. Raises DrillFailed with what it said."""
        done = subprocess.run([METACTL, *arguments], env=self._environment, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, check=False)  # fmt: skip
        if done.returncode != 0:
            raise DrillFailed(f"metactl {' '.join(arguments)}: {done.stderr}")

    @contextlib.contextmanager
    def beside(self, *arguments: str) -> Iterator[None]:
        """A command of metactl that runs as long as the block, and is killed at its end."""
        with subprocess.Popen(
            [sys.executable, "-I", "-S", str(child.__file__), str(os.getpid()), str(METACTL), *arguments],
            env=self._environment, stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
        ) as process:  # fmt: skip
            try:
                yield
            finally:
                process.kill()

    def kill(self) -> None:
        """As if its machine lost power."""
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):  # it was killed before
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()

    def close(self) -> None:
        """End it, and give its ports back."""
        self.kill()
        self._ports.close()

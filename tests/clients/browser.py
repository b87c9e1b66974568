"""Debian's Chromium without a window, driven by its DevTools protocol over two pipes."""

import base64
import json
import os
import select
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

ANSWER_S = 30.0
AS_ROOT = ["--no-sandbox"] if os.geteuid() == 0 else []  # else it does not start
DOCS = Path(__file__).parents[2] / "docs"  # the pictures there are made by the tests
HEADLINE = "(document.querySelector('h1')?.innerText ?? '')"
# Each text with its relative luminance and that of what is behind it, as WCAG 2 defines it. A canvas mixes the layers.
LUMINANCES = """(() => {
    const pen = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
    const behind = (one) => one ? [...behind(one.parentElement), getComputedStyle(one).backgroundColor] : ["white"];
    const luminance = (layers) => {
        for (const colour of layers) { pen.fillStyle = colour; pen.fillRect(0, 0, 1, 1); }
        const [red, green, blue] = [...pen.getImageData(0, 0, 1, 1).data].map((byte) => byte / 255)
            .map((part) => part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4);
        return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
    };
    const texts = [...document.querySelectorAll("body *")]
        .filter((one) => one.checkVisibility() && [...one.childNodes].some((child) => child.data?.trim()))
        .map((one) => [one.innerText,
            luminance([...behind(one), getComputedStyle(one).color]), luminance(behind(one))]);
    return texts.length && [luminance(behind(document.body)), texts];
})()"""
CONTRAST_MIN = 4.5  # WCAG 2, level AA


class Browser:
    """One page of it. What went wrong in the page is in `complaints`."""

    def __init__(self, to: int, back: int) -> None:
        self._to, self._back, self._read = to, back, b""
        self._count, self._session = 0, ""
        self.complaints: list[str] = []
        target = self._call("Target.createTarget", url="about:blank")["targetId"]
        self._session = self._call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log"):
            self._call(f"{domain}.enable")

    def open(self, address: str, width: int = 1280, height: int = 900, dark: bool = False) -> None:
        """Go there, with a window of that size."""
        self._call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < 600
        )
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self._call("Emulation.setEmulatedMedia", features=[scheme])
        self._call("Page.navigate", url=address)

    def run(self, script: str) -> Any:
        """What a piece of JavaScript says."""
        found = self._call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in found, found["exceptionDetails"]
        return found["result"].get("value")

    def wait(self, script: str, seconds: float = ANSWER_S) -> Any:
        """What it says once that is true."""
        until = time.monotonic() + seconds
        while not (found := self.run(script)):
            assert time.monotonic() < until, f"not within {seconds} s: {script}\n{self.text()}\n{self.complaints}"
            time.sleep(0.05)
        return found

    def text(self) -> str:
        """What somebody reads there."""
        return str(self.run("document.body?.innerText ?? ''"))

    def check_colours(self, dark: bool) -> None:
        """The page is dark, or light, and each text stands out from what is behind it."""
        ground, texts = self.wait(LUMINANCES)
        assert ground < 0.1 if dark else ground > 0.5, f"the page has a luminance of {ground:.2f}"
        contrasts = [(text, (max(both) + 0.05) / (min(both) + 0.05)) for text, *both in texts]
        faint = {text: contrast for text, contrast in contrasts if contrast < CONTRAST_MIN}
        assert not faint, faint

    def press(self, key: str) -> None:
        """Press and let go of a key: Tab, Enter, Escape."""
        codes = {"Tab": 9, "Enter": 13, "Escape": 27}
        more = {"text": "\r"} if key == "Enter" else {}
        for kind in ("keyDown", "keyUp"):
            self._call("Input.dispatchKeyEvent", type=kind, key=key, windowsVirtualKeyCode=codes[key], **more)

    def type(self, text: str) -> None:
        """Type it where the keyboard is."""
        self._call("Input.insertText", text=text)

    def picture(self, path: Path, whole: bool = False) -> None:
        """What somebody sees, as .png or .webp."""
        kind = path.suffix[1:]
        more = {"quality": 70} if kind == "webp" else {}
        taken = self._call("Page.captureScreenshot", format=kind, captureBeyondViewport=whole, **more)
        path.write_bytes(base64.b64decode(taken["data"]))

    def _call(self, method: str, **params: Any) -> dict[str, Any]:
        self._count += 1
        asked = {"id": self._count, "method": method, "params": params}
        os.write(self._to, json.dumps(asked | ({"sessionId": self._session} if self._session else {})).encode() + b"\0")
        while (said := self._next()).get("id") != self._count:
            if said.get("method") in ("Runtime.exceptionThrown", "Log.entryAdded"):
                self.complaints.append(json.dumps(said["params"]))
        assert "error" not in said, said
        return dict(said["result"])

    def _next(self) -> dict[str, Any]:
        while b"\0" not in self._read:
            assert select.select([self._back], [], [], ANSWER_S)[0], "the browser does not answer"
            part = os.read(self._back, 1 << 20)
            assert part, "the browser ended"
            self._read += part
        one, _, self._read = self._read.partition(b"\0")
        return dict(json.loads(one))


@contextmanager
def browser(folder: Path) -> Iterator[Browser]:
    """A browser with a profile of its own in that folder."""
    program = shutil.which("chromium")
    assert program, "there is no chromium on PATH: install Debian's"
    (theirs, to), (back, answers) = os.pipe(), os.pipe()
    options = [
        "--headless=new", "--remote-debugging-pipe", *AS_ROOT, "--disable-gpu", "--no-first-run",
        "--disable-background-networking", "--disable-component-update", "--disable-dev-shm-usage",
        f"--user-data-dir={folder / 'profile'}",
    ]  # fmt: skip
    command = f"exec {shlex.join([program, *options])} 3<&{theirs} 4>&{answers}"
    with (folder / "browser.log").open("wb") as log:
        process = subprocess.Popen(["bash", "-c", command], pass_fds=(theirs, answers), stdout=log, stderr=log)
    os.close(theirs)
    os.close(answers)
    try:
        yield Browser(to, back)
    finally:
        process.terminate()
        process.wait()
        os.close(to)
        os.close(back)

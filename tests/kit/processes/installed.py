"""The installed commands as subprocesses, without fork, so that it works on Windows.

On Linux, the processes run without what macOS lacks (`kit.like_macos`).
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import httpx

ZEROSTATE = shutil.which("zerostate", path=sysconfig.get_path("scripts"))
TIMEOUT_S = 300
UP = ("up", "--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0", "--keep", "36500d")

ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith(("OTEL_", "ZEROSTATE_"))
}
if sys.platform == "linux":
    ENVIRONMENT["PYTHONPATH"] = str(Path(__file__).resolve().parents[1] / "like_macos")

# Windows sends Ctrl-C to every process of a console, so a third process joins the stack's.
PRESS_CTRL_C = """
import ctypes, sys
kernel = ctypes.WinDLL("kernel32")
kernel.FreeConsole()
assert kernel.AttachConsole(int(sys.argv[1]))
kernel.SetConsoleCtrlHandler(None, True)
assert kernel.GenerateConsoleCtrlEvent(0, 0)
"""


def run(*command, code=0, **variables):
    result = subprocess.run(
        command,
        env=ENVIRONMENT | variables,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        timeout=TIMEOUT_S,
        check=False,
    )
    output = result.stdout + result.stderr
    assert result.returncode == code, f"exit code {result.returncode}: {output}"
    assert "Traceback" not in result.stderr
    return output


class Stack(ExitStack):
    """``zerostate up`` on free ports; killed on exit. `options` override those of `UP`."""

    def __init__(self, data_dir, *options):
        super().__init__()
        # Windows' zerostate.exe runs Python as a child, which would briefly outlive it.
        program = "from zerostate.cli import entry_point; entry_point()"
        self.process = subprocess.Popen(
            [
                sys.executable,
                "-c",
                program,
                *UP,
                "--json-logs",
                "--data",
                data_dir,
                *options,
            ],
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            # A console of its own, without a window.
            creationflags=getattr(subprocess, "CREATE_NO_WINDOW", 0),
        )

    def __enter__(self):
        with ExitStack() as cleanup:
            cleanup.enter_context(self.process)
            reader = cleanup.enter_context(ThreadPoolExecutor(1))
            cleanup.callback(self.process.kill)
            self.urls = reader.submit(self._read_until_ready).result(TIMEOUT_S)
            self.log = reader.submit(self.process.stderr.read)
            self.push(cleanup.pop_all())
        return self

    def _read_until_ready(self):
        lines = []
        for line in self.process.stderr:
            if b'"otlp_grpc"' in line:
                return json.loads(line)
            lines.append(line.decode(errors="replace"))
        raise AssertionError("the stack did not start:\n" + "".join(lines))

    def get(self, path, **query):
        response = httpx.get(self.urls["ui"] + path, params=query, timeout=TIMEOUT_S)
        return response.raise_for_status().json()

    def press_ctrl_c(self):
        if sys.platform == "win32":
            run(sys.executable, "-c", PRESS_CTRL_C, str(self.process.pid))
        else:
            self.process.send_signal(signal.SIGINT)
        assert self.process.wait(TIMEOUT_S) == 0
        assert b"Traceback" not in self.log.result()

"""The tracing stack as a subprocess, for tests that restart or kill it."""

import json
import signal
from collections.abc import Mapping
from pathlib import Path
from typing import ClassVar, Self

import httpx

from kit.processes.forked import ForkedProcess, Main
from zerostate.stack.__main__ import main as stack_main

START_TIMEOUT_S = 30.0
FREE_PORTS = ("--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0")


class StackProcess:
    """``python -m zerostate.stack`` on free ports; killed on exit."""

    running: ClassVar[set["StackProcess"]] = set()
    """The open stacks, whose logs may explain a failed test."""

    def __init__(
        self,
        data_dir: Path,
        *arguments: str,
        env: Mapping[str, str] | None = None,
        main: Main = stack_main,
    ) -> None:
        words = ("--data", data_dir, *FREE_PORTS, "--ready-json", *arguments)
        self.process = ForkedProcess(main, *words, env=env)
        self.ready: dict[str, str] = {}
        # A read may wait for an evaluation for longer than the default of 5 s.
        self._client = httpx.Client(timeout=START_TIMEOUT_S)

    def __enter__(self) -> Self:
        line = self.process.stdout.readline()
        if not line:
            _, errors = self.process.communicate(START_TIMEOUT_S)
            code = self.process.returncode
            self.__exit__()
            raise AssertionError(
                f"the stack exited during start-up: {code}, {errors!r}"
            )
        self.ready = json.loads(line)
        self.running.add(self)
        return self

    def __exit__(self, *_error: object) -> None:
        self.running.discard(self)
        self._client.close()
        self.process.__exit__()

    def get(self, path: str, **params: str) -> dict:
        response = self._client.get(self.ready["ui"] + path, params=params)
        response.raise_for_status()
        return response.json()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(START_TIMEOUT_S)

    def end(self, number: signal.Signals = signal.SIGTERM) -> tuple[int, str]:
        self.process.send_signal(number)
        _, errors = self.process.communicate(START_TIMEOUT_S)
        return self.process.returncode, errors


def run_stack(data_dir: Path, *arguments: str) -> tuple[int, str]:
    """Run a stack that should fail to start; return its exit code and stderr."""
    with ForkedProcess(stack_main, "--data", data_dir, *arguments) as process:
        _, errors = process.communicate(START_TIMEOUT_S)
        return process.returncode, errors

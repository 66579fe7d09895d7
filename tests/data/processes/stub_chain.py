"""Stub chain for demo tests: reports readiness and waits for a signal."""

import signal


def main() -> None:
    print('{"event": "ready", "url": "http://127.0.0.1:0"}', flush=True)  # noqa: T201  # readiness line
    signal.pause()

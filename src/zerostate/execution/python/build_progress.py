"""Reports on the steps of an image's build that keep the user waiting."""

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, final

FIRST_REPORT_S: Final = 3.0
"""Duration from which a step is reported, so that short builds stay quiet."""

REPORT_INTERVAL_S: Final = 10.0

_log: Final = logging.getLogger(__name__)


@final
class BuildProgress:
    """A periodic log of the innermost running step and its duration."""

    def __init__(self) -> None:
        self._steps: list[threading.Event] = []

    @contextmanager
    def step(self, activity: str) -> Iterator[None]:
        ended = threading.Event()
        self._steps.append(ended)
        # The step blocks its own thread in native code.
        reporter = threading.Thread(target=self._report, args=(activity, ended))
        reporter.start()
        try:
            yield
        finally:
            ended.set()
            reporter.join()
            self._steps.remove(ended)

    def _report(self, activity: str, ended: threading.Event) -> None:
        started_s, delay_s = time.monotonic(), FIRST_REPORT_S
        while not ended.wait(delay_s):
            delay_s = REPORT_INTERVAL_S
            if self._steps[-1] is ended:
                elapsed_s = time.monotonic() - started_s
                _log.warning("preparing the script: %s (%.0f s)", activity, elapsed_s)

"""An entry point like `python -m zerostate.stack`, for a stack that meters its stages.

A stage is a consumer of the change feed, the publishing of views, or sealing. It is charged
for the CPU time of its coroutine, and of the work that it submits to threads. Each second,
the totals are written to the JSON file that the variable `METER_FILE` names.
"""

import json
import os
import sys
import threading
import time
import types
from collections import Counter
from collections.abc import Callable, Coroutine, Generator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any

from zerostate.stack.__main__ import main
from zerostate.stack.server.process_setup import prepare_process

_stage = ContextVar("stage", default="")
_used_s = Counter[str]()
_submit = ThreadPoolExecutor.submit


@contextmanager
def _charging(stage: str) -> Iterator[None]:
    start_s = time.thread_time()
    try:
        yield
    finally:
        _used_s[stage] += time.thread_time() - start_s


def _metered_submit(
    executor: ThreadPoolExecutor, work: Callable[..., Any], /, *args: Any, **kwargs: Any
) -> Future[Any]:
    stage = _stage.get()

    def run() -> Any:
        is_sealing = threading.current_thread().name.startswith("zerostate-seal")
        with _charging("sealing" if is_sealing else stage):
            return work(*args, **kwargs)

    return _submit(executor, run)


@types.coroutine
def _steps(coroutine: Coroutine[Any, Any, Any], stage: str) -> Generator[Any]:
    resume, value = coroutine.send, None
    while True:
        try:
            with _charging(stage):
                awaited = resume(value)
        except StopIteration as end:
            return end.value
        try:
            resume, value = coroutine.send, (yield awaited)
        except BaseException as error:  # noqa: BLE001  # passed on to the coroutine
            resume, value = coroutine.throw, error


def _meter(owner: type, name: str, stage_of: Callable[[Any], str]) -> None:
    """Meter a method that runs as a task of its own."""
    method = getattr(owner, name)

    async def metered(self: Any) -> None:
        _stage.set(stage_of(self))
        await _steps(method(self), stage_of(self))

    setattr(owner, name, metered)


def _report(file: Path) -> None:
    while True:
        temporary = file.with_suffix(".new")
        temporary.write_text(json.dumps(_used_s.copy()))
        temporary.replace(file)
        time.sleep(1)


if __name__ == "__main__":
    # As in the product, this must precede the import of Arrow.
    prepare_process()
    from zerostate.stack.derived.consumer import Consumer
    from zerostate.stack.derived.scheduler import Scheduler

    ThreadPoolExecutor.submit = _metered_submit
    _meter(Consumer, "_attempt", lambda consumer: consumer.name)
    _meter(Scheduler, "_publish", lambda _: "publishing")
    meter_file = Path(os.environ["METER_FILE"])
    threading.Thread(target=_report, args=[meter_file], daemon=True).start()
    sys.exit(main())

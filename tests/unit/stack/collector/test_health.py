import asyncio
from shutil import disk_usage

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span
from zerostate.errors import StoreUnavailableError
from zerostate.stack.collector import WatchedWriter, health_route, readiness_route
from zerostate.stack.collector.health import FAILURE_COUNTS_S, MIN_FREE_BYTES
from zerostate.testing.clocks import FakeClock

_BATCH = batch(of_service("a", span(1, 1)))


class _Disk:
    """Takes batches while it has room; full or not, it may be broken."""

    def __init__(self):
        self.free_bytes = MIN_FREE_BYTES
        self.broken = False

    async def write(self, batch):
        if self.broken:
            raise StoreUnavailableError("cannot write the log: Input/output error")


@pytest.fixture
def disk():
    return _Disk()


@pytest.fixture
def clock():
    return FakeClock()


@pytest.fixture
def writer(disk, clock):
    return WatchedWriter(disk, lambda: disk.free_bytes, clock)


def _ask(writer):
    answer = AppClient(Starlette(routes=[health_route(writer.problem)])).get("/healthz")
    return answer.status_code, answer.json().get("problem")


def _ask_readiness(writer):
    page = Starlette(routes=[readiness_route(writer.problem)])
    answer = AppClient(page).get("/readyz")
    return answer.status_code, answer.json()


def _write(writer):
    asyncio.run(writer.write(_BATCH))


def test_a_full_disk_is_reported_before_anything_is_lost(disk, writer):
    _write(writer)
    assert _ask(writer) == (200, None)
    disk.free_bytes -= 1
    assert _ask(writer) == (503, "the disk is full")
    reasons = ["the disk is full"]
    assert _ask_readiness(writer) == (503, {"status": "not ready", "reasons": reasons})
    disk.free_bytes += 1
    assert _ask(writer) == (200, None)
    assert _ask_readiness(writer) == (200, {"status": "ok"})


def test_a_directory_that_was_removed_is_reported(disk, tmp_path):
    gone = tmp_path / "gone"
    writer = WatchedWriter(disk, lambda: disk_usage(gone).free)
    assert _ask(writer) == (
        503,
        f"{gone}: No such file or directory; start the stack again",
    )


def test_a_failed_write_is_reported_until_one_succeeds(disk, writer):
    disk.broken = True
    with pytest.raises(StoreUnavailableError):
        _write(writer)
    assert _ask(writer) == (503, "cannot write the log: Input/output error")
    disk.broken = False
    _write(writer)
    assert _ask(writer) == (200, None)


def test_a_failed_write_is_forgotten_when_nobody_sends_any_more(disk, writer, clock):
    disk.broken = True
    with pytest.raises(StoreUnavailableError):
        _write(writer)
    clock.advance(FAILURE_COUNTS_S + 1)
    assert _ask(writer) == (200, None)

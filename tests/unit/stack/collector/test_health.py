import asyncio
from shutil import disk_usage

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span
from zerostate.errors import StoreUnavailableError
from zerostate.stack.collector import WatchedWriter, health_route, readiness_route
from zerostate.stack.collector.health import FAILURE_TTL_S, MAX_STALL_S, MIN_FREE_BYTES
from zerostate.stack.store.contract import WriteStalledError
from zerostate.testing.clocks import FakeClock

_BATCH = batch(of_service("a", span(1, 1)))


class _Disk:
    """Fake store with adjustable free space and a switch for write failures."""

    def __init__(self):
        self.free_bytes = MIN_FREE_BYTES
        self.broken = False
        self.is_stalled = False

    async def write(self, batch):
        if self.is_stalled:
            raise WriteStalledError("write stalled")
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


def _get_health(writer):
    response = AppClient(Starlette(routes=[health_route(writer.problem)])).get(
        "/healthz"
    )
    return response.status_code, response.json().get("problem")


def _get_readiness(writer):
    app = Starlette(routes=[readiness_route(writer.problem)])
    response = AppClient(app).get("/readyz")
    return response.status_code, response.json()


def _write(writer):
    asyncio.run(writer.write(_BATCH))


def test_full_disk_is_reported_before_writes_fail(disk, writer):
    _write(writer)
    assert _get_health(writer) == (200, None)
    disk.free_bytes -= 1
    assert _get_health(writer) == (503, "the disk is full")
    reasons = ["the disk is full"]
    assert _get_readiness(writer) == (503, {"status": "not ready", "reasons": reasons})
    disk.free_bytes += 1
    assert _get_health(writer) == (200, None)
    assert _get_readiness(writer) == (200, {"status": "ok"})


def test_removed_data_directory_is_reported(disk, tmp_path):
    gone = tmp_path / "gone"
    writer = WatchedWriter(disk, lambda: disk_usage(gone).free)
    assert _get_health(writer) == (
        503,
        f"{gone}: No such file or directory; restart the stack",
    )


def test_failed_write_is_reported_until_next_success(disk, writer):
    disk.broken = True
    with pytest.raises(StoreUnavailableError):
        _write(writer)
    assert _get_health(writer) == (503, "cannot write the log: Input/output error")
    disk.broken = False
    _write(writer)
    assert _get_health(writer) == (200, None)


def test_failed_write_expires_without_further_writes(disk, writer, clock):
    disk.broken = True
    with pytest.raises(StoreUnavailableError):
        _write(writer)
    clock.advance(FAILURE_TTL_S + 1)
    assert _get_health(writer) == (200, None)


def test_only_a_lasting_stall_fails_the_health_check(disk, clock, writer):
    stalls = []
    writer.on_stall = lambda: stalls.append(1)

    def health_after_stall():
        disk.is_stalled = True
        with pytest.raises(WriteStalledError):
            _write(writer)
        disk.is_stalled = False
        return _get_health(writer)

    assert health_after_stall() == (200, None)
    _write(writer)
    clock.advance(MAX_STALL_S)
    assert health_after_stall() == (200, None)
    clock.advance(MAX_STALL_S)
    assert health_after_stall() == (503, "write stalled")
    clock.advance(3_600)
    assert health_after_stall() == (200, None)
    assert len(stalls) == 4

"""`DeliveryWorker` with a spool, driven step by step with a fake clock."""

from pathlib import Path

import pytest

from kit.export.bench import DOWN, Bench
from kit.export.fakes import FakeTarget
from zerostate.telemetry.export import RetryConfig, SpoolConfig
from zerostate.telemetry.export.batch import PermanentFailure
from zerostate.units import NS_PER_S


@pytest.fixture
def spooled(tmp_path: Path) -> dict[str, object]:
    return {
        "spool": SpoolConfig(directory=str(tmp_path), max_bytes=1 << 20),
        "retry": RetryConfig(initial_s=1, max_s=1, max_elapsed_s=0.5),
    }


def test_undeliverable_batches_are_spooled_and_sent_later(spooled) -> None:
    target = FakeTarget.returning(*[DOWN] * 5)
    bench = Bench(target, **spooled, max_pending_bytes=20, max_request_bytes=20)
    bench.offer(1, 2)
    bench.offer(3)  # memory is full
    bench.work()  # retries for 1 and 2 are exhausted

    assert (bench.at.spooled, bench.at.queued, bench.at.dropped) == (3, 0, {})
    while (wait_s := bench.work()) is not None:
        bench.clock.advance(wait_s)
    assert sorted(target.received) == [1, 2, 3]
    assert (bench.at.exported, bench.at.spooled) == (3, 0)
    bench.delivery.close()


def test_delivery_alternates_between_memory_and_spool(spooled) -> None:
    target = FakeTarget.returning(DOWN, DOWN)
    bench = Bench(target, **spooled)
    bench.offer(1)
    bench.step()
    bench.clock.advance(1)
    bench.offer(2)
    bench.step()  # both are on disk
    bench.clock.advance(1)
    for span in (3, 4, 5):
        bench.offer(span)

    bench.work()

    assert target.received == [3, 1, 4, 2, 5]
    bench.delivery.close()


def test_restart_delivers_spooled_batches(spooled) -> None:
    first = Bench(FakeTarget.returning(*[DOWN] * 5), **spooled)
    first.offer(1, 2)
    first.offer(3)
    first.delivery.abandon()
    assert first.at.spooled == 3
    first.delivery.close()

    target = FakeTarget()
    second = Bench(target, **spooled)
    assert second.delivery.has_backlog
    assert second.at.recovered.found == 3
    second.work()

    assert target.received == [1, 2, 3]
    recovered = second.at.recovered
    assert (recovered.exported, recovered.waiting, recovered.dropped) == (3, 0, {})
    assert (second.at.exported, second.at.spooled) == (0, 0)
    second.delivery.close()


def test_corrupt_batch_is_counted_and_skipped(spooled, tmp_path: Path) -> None:
    bench = Bench(FakeTarget.returning(DOWN, DOWN), **spooled)
    bench.offer(1, 2)
    bench.step()
    bench.clock.advance(1)
    bench.offer(3)
    bench.step()
    bench.clock.advance(1)
    min(tmp_path.glob("otlp/000/*.otlp")).write_bytes(b"rotten")

    bench.work()

    assert (bench.at.exported, bench.at.dropped) == (1, {"spool_corrupt": 2})
    bench.delivery.close()


def test_full_spool_evicts_and_counts_oldest_batch(tmp_path: Path) -> None:
    spool = SpoolConfig(directory=str(tmp_path), max_bytes=80)
    bench = Bench(
        FakeTarget.returning(*[DOWN] * 9),
        spool=spool,
        max_request_bytes=20,
        max_pending_bytes=20,
    )
    bench.offer(1, 2)  # in memory
    for span in (3, 5, 7, 9):
        bench.offer(span)  # 26 bytes each on disk

    assert (bench.at.spooled, bench.at.dropped) == (3, {"spool_full": 1})
    assert bench.ledger.snapshot().imbalance() == {}
    bench.delivery.close()


def test_permanently_rejected_batch_is_deleted_from_spool(
    spooled, tmp_path: Path
) -> None:
    bench = Bench(FakeTarget.returning(DOWN, PermanentFailure("400")), **spooled)
    bench.offer(1)
    bench.step()
    bench.clock.advance(1)

    bench.work()

    assert bench.at.dropped == {"refused": 1}
    assert list(tmp_path.glob("otlp/000/*.otlp")) == []
    bench.delivery.close()


def test_abandon_returns_loaded_batch_to_spool(spooled) -> None:
    bench = Bench(FakeTarget.returning(*[DOWN] * 9), **spooled)
    bench.offer(1)
    bench.work()
    bench.clock.advance(1)
    bench.work()  # tried from disk, and failed

    bench.delivery.abandon()

    assert (bench.at.spooled, bench.at.inflight, bench.at.dropped) == (1, 0, {})
    bench.delivery.close()


def test_spool_write_error_counts_as_drop(spooled, tmp_path: Path, caplog) -> None:
    bench = Bench(FakeTarget.returning(DOWN), **spooled)
    bench.delivery.close()
    for slot in tmp_path.glob("otlp/*"):
        for file in slot.iterdir():
            file.unlink()
        slot.rmdir()
    bench.offer(1)

    bench.work()

    assert bench.at.dropped == {"gave_up": 1}
    assert "spool" in caplog.text


def test_deleted_batch_is_counted_and_skipped(spooled, tmp_path: Path) -> None:
    target = FakeTarget.returning(DOWN)
    bench = Bench(target, **spooled, max_pending_bytes=10, max_request_bytes=10)
    bench.offer(0)  # fills memory, so the others are spooled
    for span in (1, 2, 3):
        bench.offer(span)
    sorted(tmp_path.glob("otlp/000/*.otlp"))[1].unlink()

    while (wait_s := bench.work()) is not None:
        bench.clock.advance(wait_s)

    assert sorted(target.received) == [0, 1, 3]
    assert bench.at.dropped == {"spool_corrupt": 1}
    assert bench.at.spooled == 0
    bench.delivery.close()


def test_drain_counts_deleted_files_as_dropped(spooled, tmp_path: Path) -> None:
    target = FakeTarget()
    bench = Bench(target, **spooled, max_pending_bytes=10, max_request_bytes=10)
    bench.offer(0)
    for span in (1, 2):
        bench.offer(span)
    min(tmp_path.glob("otlp/000/*.otlp")).unlink()

    bench.delivery.drain(bench.clock.monotonic_ns() + NS_PER_S)
    bench.work()

    assert target.received == [0]
    assert (bench.at.spooled, bench.at.dropped) == (1, {"spool_corrupt": 1})
    bench.delivery.close()


def test_abandon_counts_loaded_batch_with_deleted_file(spooled, tmp_path: Path) -> None:
    bench = Bench(FakeTarget.returning(*[DOWN] * 9), **spooled)
    bench.offer(1)
    bench.work()
    bench.clock.advance(1)
    bench.work()  # tried from disk, and failed
    next(tmp_path.glob("otlp/000/*.otlp")).unlink()

    bench.delivery.abandon()

    assert (bench.at.spooled, bench.at.dropped) == (0, {"spool_corrupt": 1})
    assert bench.ledger.snapshot().imbalance() == {}
    bench.delivery.close()

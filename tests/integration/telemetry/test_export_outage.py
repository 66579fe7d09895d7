"""Span accounting while a receiver goes down under load and recovers."""

import sys
from dataclasses import dataclass
from pathlib import Path
from threading import Event
from time import monotonic

import pytest

from kit.export.fakes import LOGGER, Limits
from kit.export.receiver import Receiver
from zerostate._base.platform.memory import used_bytes
from zerostate.telemetry.export import (
    DestinationConfig,
    Encoded,
    ExportPipeline,
    HttpTarget,
    SpanLedger,
    SpoolConfig,
)

SPANS_PER_S = 5000
BYTES_PER_SPAN = 218
"""Encoded size of a typical span."""
TICK_S = 0.01
PAYLOAD = b"x" * (BYTES_PER_SPAN - 10)
MAX_PENDING_BYTES = 8 * 1024 * 1024
MAX_GROWTH_BYTES = 100 * 1024 * 1024
"""Two destinations' 8 MiB limits, plus the receiver's stored requests and slack."""


def encode(spans) -> Encoded:
    return Encoded(b"".join(b"%010d%b" % (span, PAYLOAD) for span in spans))


@dataclass
class Load:
    """Load generator that ends spans at a constant rate on the calling thread."""

    pipeline: ExportPipeline
    ledger: SpanLedger
    generated: int = 0

    def run(self, seconds: float) -> None:
        pause = Event()
        started, first = monotonic(), self.generated
        while (passed_s := monotonic() - started) < seconds:
            due = first + int(passed_s * SPANS_PER_S)
            while self.generated < due:
                self.ledger.started()
                self.ledger.ended()
                self.pipeline.put(self.generated)
                self.generated += 1
            assert self.ledger.snapshot().imbalance() == {}
            pause.wait(TICK_S)


def spans_at(receivers: list[Receiver], path: str) -> list[int]:
    return [
        int(request.body[at : at + 10])
        for receiver in receivers
        for request in receiver.requests
        if request.path == path
        for at in range(0, len(request.body), BYTES_PER_SPAN)
    ]


def peak_bytes() -> int:
    if sys.platform != "linux":
        return used_bytes()  # the peak is not available
    import resource

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


@pytest.mark.parametrize(
    "outage_s",
    [10, pytest.param(60, marks=[pytest.mark.slow, pytest.mark.timeout(300)])],
)
def test_every_span_is_accounted_for_during_outage(
    outage_s: float, tmp_path: Path
) -> None:
    before = peak_bytes()
    with Receiver() as receiver:
        base = f"http://127.0.0.1:{receiver.port}"
        ledger = SpanLedger()
        configs = [
            DestinationConfig(
                name="memory",
                target=HttpTarget(url=base + "/memory"),
                max_pending_bytes=MAX_PENDING_BYTES,
            ),
            DestinationConfig(
                name="spool",
                target=HttpTarget(url=base + "/spool"),
                max_pending_bytes=MAX_PENDING_BYTES,
                spool=SpoolConfig(directory=str(tmp_path)),
            ),
        ]
        pipeline = ExportPipeline(encode, configs, Limits(delay_s=0.5), ledger, LOGGER)
        load = Load(pipeline, ledger)
        load.run(1)
    load.run(outage_s)
    at = ledger.snapshot().destinations
    assert at["spool"].spooled > 0
    assert sum(at["memory"].dropped.values()) > 0
    assert all(d.pending_bytes <= MAX_PENDING_BYTES for d in at.values())

    with Receiver(port=receiver.port) as back:
        pipeline.force_flush(1)
        load.run(1)
        pipeline.force_flush(30)
        deadline = monotonic() + 60
        while ledger.snapshot().destinations["spool"].spooled:
            assert monotonic() < deadline
            pipeline.force_flush(0.1)
            Event().wait(TICK_S)
        started = monotonic()
        assert pipeline.shutdown(5)
        assert monotonic() - started < 5
        in_memory = spans_at([receiver, back], "/memory")
        on_disk = spans_at([receiver, back], "/spool")

    snapshot = ledger.snapshot()
    assert snapshot.ended == load.generated
    assert snapshot.imbalance() == {}
    at = snapshot.destinations
    assert set(at["memory"].dropped) <= {"bytes_full", "queue_full"}
    assert at["memory"].exported == len(set(in_memory))
    # Spans dropped before encoding are lost for both; the spool saved the rest.
    assert set(at["spool"].dropped) <= {"queue_full"}
    assert at["spool"].exported == len(set(on_disk))
    after = peak_bytes()
    if outage_s == 10:  # the in-process receiver retains every request
        assert after - before < MAX_GROWTH_BYTES

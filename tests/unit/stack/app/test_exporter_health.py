from types import SimpleNamespace

import pytest

from zerostate.stack.app.exporter_health import (
    LOSS_TTL_S,
    exporter_warnings,
    loss_warnings,
)
from zerostate.stack.pipelines.dropped_spans import DroppedSpans
from zerostate.stack.pipelines.exporters.queued import _Outcomes
from zerostate.stack.pipelines.log_batch import ITEM_NAMES
from zerostate.stack.pipelines.stats import ExporterStats
from zerostate.testing import FakeClock


@pytest.mark.parametrize("signal", ["traces", "logs", "metrics"])
def test_exporter_is_named_until_its_last_loss_expires(signal):
    clock = FakeClock()
    exporter = ExporterStats("otlp/vendor", DroppedSpans(), signal, clock)
    _Outcomes(exporter).succeeded(5, 0, "")
    assert loss_warnings([exporter]) == {}

    _Outcomes(exporter).succeeded(5, 2, "a secret of the destination")
    clock.advance(LOSS_TTL_S - 1)
    assert list(loss_warnings([exporter]).values()) == [
        f"the exporter otlp/vendor drops {ITEM_NAMES[signal]} (rejected)"
    ]

    clock.advance(1)
    assert loss_warnings([exporter]) == {}


def test_exporters_of_all_signals_are_reported():
    def losing(signal):
        exporter = ExporterStats("otlp", DroppedSpans(), signal)
        exporter.count_lost("queue_full", 1)
        return {"otlp": exporter}

    pipelines = SimpleNamespace(
        exporters=losing("traces"),
        log_exporters=losing("logs"),
        metric_exporters=losing("metrics"),
    )

    assert list(exporter_warnings(pipelines)) == [
        f"exporter otlp {signal}" for signal in ("traces", "logs", "metrics")
    ]

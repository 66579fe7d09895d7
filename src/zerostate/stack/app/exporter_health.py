"""The exporters that drop data, as ``/healthz`` and notifications report them."""

from collections.abc import Iterable
from typing import Final

from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.log_batch import ITEM_NAMES
from zerostate.stack.pipelines.stats import ExporterStats
from zerostate.units import NS_PER_S

LOSS_TTL_S: Final = 60
"""How long a loss is reported. Probes and the stack's own alert must see even a single one."""


def exporter_warnings(pipelines: Pipelines) -> dict[str, str]:
    signals = pipelines.exporters, pipelines.log_exporters, pipelines.metric_exporters
    return loss_warnings(each for exporters in signals for each in exporters.values())


def loss_warnings(exporters: Iterable[ExporterStats]) -> dict[str, str]:
    # A destination's own error may quote data, and ``/healthz`` needs no token.
    return {
        f"exporter {each.id} {each.signal}": f"the exporter {each.id} drops"
        f" {ITEM_NAMES[each.signal]} ({', '.join(reasons)})"
        for each in exporters
        if (reasons := _recent_reasons(each))
    }


def _recent_reasons(exporter: ExporterStats) -> list[str]:
    since_ns = exporter.clock.monotonic_ns() - LOSS_TTL_S * NS_PER_S
    return sorted(
        name for name, at_ns in exporter.dropped_ns.items() if at_ns > since_ns
    )

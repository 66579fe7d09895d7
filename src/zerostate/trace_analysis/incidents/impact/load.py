"""The test of whether requests, messages or tasks became more frequent when a fault began."""

from typing import Final

from zerostate.trace_analysis.incidents.measure.spans import Array
from zerostate.trace_analysis.incidents.measure.statistics import rate_evidence
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_EVIDENCE

_MIN_RATIO: Final = 1.5
"""The load of a service varies by less than this from one minute to the next."""


@rule
def risen_rates(
    rows: Array, start_s: float, end_s: float, min_evidence: float = MIN_EVIDENCE
) -> tuple[float, float] | None:
    """Return the rates per second during a fault and before it, or None unless there is a rise.

    `rows` are in time order, and begin before the fault. A few sessions can double the requests
    of a rare route by chance, so the rise needs `min_evidence`.
    """
    is_before = rows["start_s"] < start_s - 1
    before, during = rows[is_before], rows[~is_before & (rows["start_s"] <= end_s)]
    if not (len(before) and len(during)):
        return None
    usual = before["weight"].sum() / max(start_s - 1 - before["start_s"][0], 1)
    rate = during["weight"].sum() / max(end_s - start_s + 1, 1)
    lengths_s = end_s - start_s + 1, start_s - before["start_s"][0]
    is_certain = rate_evidence((len(during), len(before)), lengths_s) >= min_evidence
    return (rate, usual) if is_certain and rate >= _MIN_RATIO * usual else None

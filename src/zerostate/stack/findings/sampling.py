"""The traces of a minute that are analysed for findings, chosen from its requests.

The sample has one trace per 400 spans and at most 16, and the slowest requests.
"""

import math
from collections.abc import Iterator, Mapping
from typing import Final

import numpy as np

from zerostate.trace_analysis.findings.detectors import SLOW_QUERY_NS
from zerostate.trace_analysis.incidents.measure.charges import Charges, Signal
from zerostate.trace_analysis.reading.columns.arrays import largest_of
from zerostate.trace_analysis.reading.columns.spans import Array, span_keys
from zerostate.units import NS_PER_S

SPANS_PER_TRACE: Final = 400
"""One trace is chosen for this many spans, so the smallest store with tallies has about 250."""

_MAX_TRACES: Final = 16
"""A span takes several times as long to analyse as to ingest. An hour still has about 1,000."""

_SLOWEST_RATIO: Final = 0.25

CHOICE: Final = np.dtype([("trace_id", "V16"), ("weight", "f4")])
"""A trace and the inverse of its probability, or 0 if it was chosen for being slow."""


def choices(charges: Charges, counts: Mapping[int, int]) -> Iterator[tuple[int, Array]]:
    """Yield each minute that has requests, with its rows of `CHOICE`."""
    requests = charges.rows[charges.has_signal(Signal.OWN)]
    requests = requests.take(np.argsort(requests["request_start_s"]))
    numbers = (requests["request_start_s"] // 60).astype(np.int64)
    minutes, firsts = np.unique(numbers, return_index=True)
    for minute, own in zip(
        minutes.tolist(), np.split(requests, firsts)[1:], strict=True
    ):
        size = min(counts.get(minute, 0) / SPANS_PER_TRACE, _MAX_TRACES)
        yield minute, _choose(own, size)


def _choose(requests: Array, size: float) -> Array:
    """Draw about `size` traces, equally many for each operation, and add the slowest."""
    keys = span_keys(requests["trace_high"], requests["trace_low"], np.uint64(0))
    hashes, examples, traces = np.unique(keys, return_index=True, return_inverse=True)
    _, operations, sizes = np.unique(
        requests["series"], return_inverse=True, return_counts=True
    )
    shares = np.zeros(len(hashes))
    np.maximum.at(shares, traces, 1 / sizes[operations])
    probabilities = np.minimum(shares * size / shares.sum(), 1)
    is_drawn = hashes / 2**64 < probabilities
    lightest = np.full(len(hashes), np.inf)
    np.minimum.at(lightest, traces, requests["weight"])
    weights = np.zeros(len(hashes))
    weights[is_drawn] = lightest[is_drawn] / probabilities[is_drawn]

    times_s = np.where(requests["is_open_ended"], 0, requests["request_time_s"])
    slowest = largest_of(operations, times_s)
    slowest = slowest[times_s[slowest] >= SLOW_QUERY_NS / NS_PER_S]
    slowest = slowest[np.argsort(-times_s[slowest])][: math.ceil(size * _SLOWEST_RATIO)]

    chosen = np.union1d(np.flatnonzero(is_drawn), traces[slowest])
    rows, own = np.zeros(len(chosen), CHOICE), requests.take(examples[chosen])
    ids = np.column_stack([own["trace_high"], own["trace_low"]]).astype(">u8")
    rows["trace_id"], rows["weight"] = (
        np.frombuffer(ids.tobytes(), "V16"),
        weights[chosen],
    )
    return rows

"""Incidents depend on the telemetry, and not on how it arrived or when it was evaluated."""

import asyncio
import random
from collections import defaultdict
from dataclasses import replace

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kit.stack.incidents import watched, without_ids
from kit.stack.spans import T0_NS, batch
from kit.stack.traffic import during, traffic

_LENGTH_S = 1_900
"""Longer than the lookback of the finest steps, so that a late batch is replayed partly."""

_FAULTS = [
    {"query": 400},
    {"query": 25_000},
    {"query_fails": True},
    {"own": 300, "version": "2"},
    {"is_down": True},
    {"connect": 900},
    {"queries": 6},
    {"wait": 40_000},
    {"is_consumed": False},
    {"is_sent": False},
]

_faults = st.lists(
    st.tuples(
        st.integers(200, _LENGTH_S - 100),
        st.sampled_from([40, 150, 900]),
        st.sampled_from(_FAULTS),
    ),
    min_size=1,
    max_size=3,
)


def _exports(spans, interval_s):
    """Return the batches that exporters would send, by the time at which they do."""
    groups = defaultdict(list)
    for group in spans.resource_spans:
        [scoped] = group.scope_spans
        by_time = defaultdict(list)
        for each in scoped.spans:
            by_time[
                ((each.end_ns - T0_NS) // 10**9 // interval_s + 1) * interval_s
            ].append(each)
        for at_s, own in by_time.items():
            groups[at_s].append(
                replace(group, scope_spans=(replace(scoped, spans=tuple(own)),))
            )
    return [(at_s, batch(*own)) for at_s, own in sorted(groups.items())]


async def _run(exports, end_s, *, is_live=False, restarts=(), ids=()):
    """Return the incidents, and check that the ids of another run lead to them."""
    async with watched() as stack:
        for at, (at_s, spans) in enumerate(exports):
            await stack.store.write(spans)
            if at in restarts:
                stack.restart()
            await stack.body(at_s if is_live else end_s)
        found = await stack.incidents(end_s)
        if ids:
            assert [await stack.listing.incident(each) for each in ids] == found
        return found


# An example evaluates half an hour of traffic four times.
@pytest.mark.timeout(1800)
@settings(max_examples=max(3, settings().max_examples // 10), deadline=None)
@given(_faults, st.integers(0, 2**16), st.booleans())
# The chart's last messages are consumed after the minute in which the chart ends.
@example([(217, 40, {"query": 400}), (217, 900, {"wait": 40_000})], 357, False)
def test_live_imported_shuffled_and_restarted_runs_agree(faults, seed, is_linked):
    rng = random.Random(seed)
    spans = traffic(
        during(0, _LENGTH_S, is_linked=is_linked),
        *(during(at_s, at_s + length_s, **fields) for at_s, length_s, fields in faults),
        length_s=_LENGTH_S,
        rate=0.4,
        seed=seed,
    )
    live, shuffled = _exports(spans, rng.choice([37, 71])), _exports(spans, 170)
    rng.shuffle(shuffled)
    end_s = _LENGTH_S + 200
    restarts = set(rng.sample(range(len(live)), 6))

    imported = asyncio.run(_run([(end_s, spans)], end_s))

    ids = [each["id"] for each in imported]
    for exports, options in (
        (live, {"is_live": True}),
        (shuffled, {"restarts": {3, 7}}),
        (live, {"is_live": True, "restarts": restarts}),
    ):
        found = asyncio.run(_run(exports, end_s, ids=ids, **options))
        assert without_ids(found) == without_ids(imported)

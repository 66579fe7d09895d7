"""Differential tests of ``compare()`` with attributes as rows, against the reference."""

import asyncio
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kit.stack.memory_store import MemoryStore
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import SpanKind, ValueMap
from zerostate.stack.store import DurableStore, SeriesQuery
from zerostate.stack.store.evaluation.series import MAX_LABEL_CHARS
from zerostate.stack.store.queries import comparison
from zerostate.stack.store.queries.backend import TooManySpansError
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.read import segment_spans
from zerostate.stack.traceql import parse

KEYS = ["k", "K", "k/l", "k.l", "$k", "$$k", 'q"q', "it's", "é~", "a\\b", "*", ""]
VALUES = [
    *("a", "b", "", "5", "true", '"', "\\", "\n", "é" * (MAX_LABEL_CHARS + 1)),
    *(5, -1, 0, 2.5, 5.0, 1e300, float("nan"), float("inf"), True, False, None),
    *(("a", 5), (), (None, 6.5), b"x", ValueMap((("k", 1),))),
]
COMMON = tuple((f"common{number}", number) for number in range(33))
"""Enough attributes to fill the dedicated columns, so that the rest share one."""

SEGMENT_SPANS = 4

attributes = st.dictionaries(
    st.sampled_from(KEYS), st.sampled_from(VALUES), max_size=4
).map(lambda values: tuple(values.items()))


@st.composite
def batches(draw):
    """Draw segments, so that a key has a dedicated column in only some of them."""
    return [
        batch(
            of_service(
                "a",
                *(
                    span(
                        *(trace, number),
                        parent=number - 1,
                        start_ms=draw(st.integers(0, 9)),
                        error=draw(st.booleans()),
                        attributes=filling + draw(attributes),
                    )
                    for number in range(1, SEGMENT_SPANS + 1)
                ),
            )
        )
        for trace, filling in enumerate(
            draw(st.lists(st.sampled_from([(), COMMON]), min_size=1, max_size=3)), 1
        )
    ]


@pytest.fixture(scope="module", autouse=True)
def in_sql():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(comparison, "MAX_FEW_SPANS", 0)
        yield


def compared(requests, spans="{ }", steps=1, arguments="100", **options):
    """Return the series of the embedded store and of the reference."""
    query = SeriesQuery(
        metrics=parse(f"{spans} | compare({{ status = error }}, {arguments})").root,
        start_ns=T0_NS,
        end_ns=T0_NS + 10 * MS_NS,
        step_ns=10 * MS_NS // steps,
        **options,
    )

    async def series_of(store):
        for request in requests:
            await store.write(request)
        page = await store.reader.series(query)
        assert not page.is_partial
        return {series.labels: series.values for series in page.series}

    async def run(directory):
        bounds = StoreBounds(generation_spans=SEGMENT_SPANS)
        store = DurableStore.open(Path(directory), bounds)
        try:
            return await series_of(store), await series_of(MemoryStore())
        finally:
            await store.aclose()

    with TemporaryDirectory() as directory:
        return asyncio.run(run(directory))


def compared_as_rows(requests, spans="{ }", steps=1, max_values=10**6, **options):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(comparison, "_MIN_RARE_ATTRIBUTES", 1)
        patch.setattr(comparison, "_RARE_SHARE", float("inf"))
        patch.setattr(comparison, "_MAX_BATCH_VALUES", max_values)
        return compared(requests, spans, steps, **options)


# An example opens a store and runs dozens of statements.
@settings(max_examples=min(100, settings().max_examples))
@given(
    requests=batches(),
    spans=st.sampled_from(["{ }", "{ } > { }", "{ nestedSetParent > 0 } > { }"]),
    steps=st.sampled_from([1, 2]),
)
def test_attributes_as_rows_match_reference(requests, spans, steps):
    actual, expected = compared_as_rows(requests, spans, steps)

    assert actual == expected


@pytest.mark.parametrize("filling", [(), COMMON], ids=["dedicated", "overflow"])
@pytest.mark.parametrize("spans", ["{ }", "{ } | count() > 0"])
def test_every_key_and_value_matches_reference(filling, spans):
    # One key for each value, because the number of dedicated columns is limited.
    pairs = [(KEYS[index % len(KEYS)], value) for index, value in enumerate(VALUES)]
    stored = [
        span(1, number, attributes=(*filling, pair))
        for number, pair in enumerate(pairs, 1)
    ]

    actual, expected = compared_as_rows(
        [batch(of_service("a", *stored))], spans, max_values=1
    )

    assert actual == expected


@pytest.mark.parametrize("filling", [(), COMMON], ids=["dedicated", "overflow"])
def test_first_of_duplicate_keys_counts(filling):
    stored = [
        span(1, 1, attributes=(*filling, ("k", "first"), ("k", "second"))),
        *(span(1, number, attributes=filling) for number in (2, 3)),
    ]

    actual, expected = compared_as_rows([batch(of_service("a", *stored))])

    assert actual == expected
    assert ("span.k", "second") not in {value for _, value in actual}


@pytest.mark.parametrize("values", [("s", 1), (1, 2.5), ("s", True)])
def test_duplicate_key_with_several_types_prefers_text_and_then_integers(values):
    stored = span(1, 1, attributes=tuple(("k", value) for value in values))

    actual, expected = compared_as_rows([batch(of_service("a", stored))])

    assert actual == expected


@pytest.mark.parametrize("filling", [(), COMMON], ids=["dedicated", "overflow"])
def test_long_values_with_the_same_start_share_a_label(filling):
    start = "x" * MAX_LABEL_CHARS
    stored = [
        *(span(1, n, attributes=(*filling, ("k", f"{start}{n}"))) for n in (1, 2)),
        span(1, 3, attributes=filling),
    ]

    actual, expected = compared_as_rows([batch(of_service("a", *stored))])

    assert actual == expected


@pytest.mark.parametrize("spans", ["{ }", "{ } | count() > 0"])
def test_weights_limit_and_time_range_apply_to_rows(spans):
    stored = [
        replace(
            span(1, n, start_ms=n, error=True, attributes=(("k", value),)),
            trace_state="ot=th:8",
        )
        for n, value in enumerate("aaabbbc", 1)
    ]
    arguments = f"1, {T0_NS + 3 * MS_NS}, {T0_NS + 8 * MS_NS}"

    actual, _ = compared_as_rows(
        [batch(of_service("a", *stored))], spans, arguments=arguments, extrapolate=True
    )

    counts = {
        (group, value): points
        for ((_, group), (name, value)), points in actual.items()
        if name == "span.k"
    }
    assert counts == {
        ("baseline", "a"): (4,),
        ("baseline_total", None): (4,),
        ("selection", "b"): (6,),
        ("selection_total", None): (10,),
    }


@pytest.mark.parametrize("values", ["xy", "yx"])
def test_last_finished_copy_of_a_span_counts_after_a_structural_query(values):
    def sent(duration_ms, value):
        child = span(
            1, 2, parent=1, duration_ms=duration_ms, attributes=(("k", value),)
        )
        # Other spans fill the segment, which separates the copies.
        others = (span(ord(value), number) for number in (1, 2, 3))
        return batch(of_service("a", span(1, 1), child, *others))

    actual, expected = compared_as_rows(
        [sent(5, values[0]), sent(5, values[1]), sent(0, "r")], "{ } > { }"
    )

    assert actual == expected


def test_spans_that_share_an_id_keep_their_own_attributes():
    stored = [
        span(1, 1, kind=kind, attributes=(("k", kind.name),))
        for kind in (SpanKind.CLIENT, SpanKind.SERVER)
    ]

    actual, expected = compared_as_rows(
        [batch(of_service("a", *stored))], "{ } | count() > 0"
    )

    assert actual == expected


def test_rows_that_exceed_the_memory_limit_are_read_as_fields(monkeypatch):
    def out_of_memory(*_):
        raise TooManySpansError("query exceeded the memory limit")

    monkeypatch.setattr(segment_spans.SegmentSpans, "attribute_rows", out_of_memory)
    stored = [span(1, n, attributes=((f"k{n}", n),)) for n in (1, 2, 3)]

    actual, expected = compared_as_rows([batch(of_service("a", *stored))])

    assert actual == expected


def test_server_span_is_no_root_if_its_client_is_in_another_segment():
    def sent(start_ms, kind):
        shared = span(1, 1, start_ms=start_ms, kind=kind, attributes=(("k", "v"),))
        others = (span(1, number, start_ms=start_ms) for number in (2, 3, 4))
        return batch(of_service("a", shared, *others))

    actual, expected = compared_as_rows(
        [sent(-5, SpanKind.CLIENT), sent(1, SpanKind.SERVER)],
        "{ nestedSetParent > 0 } | count() > 0",
    )

    assert actual == expected
    assert ("span.k", "v") in {value for _, value in actual}


def test_keys_are_not_counted_if_there_are_few(monkeypatch):
    monkeypatch.setattr(segment_spans, "count_keys", lambda *_: pytest.fail("scanned"))

    actual, expected = compared(
        [batch(of_service("a", span(1, 1, attributes=(("k", 1),))))]
    )

    assert actual == expected


@pytest.mark.parametrize("spans", ["{ }", "{ } | count() > 0"])
def test_number_of_scans_does_not_grow_with_rare_keys(monkeypatch, spans):
    scanned, scan = [], Engine._relation

    def counting_scan(engine, *arguments):
        scanned.append(arguments[-1])
        return scan(engine, *arguments)

    def scans(keys):
        stored = [
            span(1, number, attributes=((f"key{number % keys}", number % 7),))
            for number in range(1, 401)
        ]
        scanned.clear()
        actual, expected = compared([batch(of_service("a", *stored))], spans)
        assert actual == expected
        return len(scanned)

    monkeypatch.setattr(Engine, "_relation", counting_scan)

    assert scans(keys=40) == scans(keys=400)


@pytest.mark.parametrize("compare", [compared, compared_as_rows])
@pytest.mark.parametrize("value", ["v", 1, 2.5, True, ("v",)])
def test_key_with_a_nul_character_is_compared(compare, value):
    stored = [span(1, n, attributes=(("a\0b", value), ("a", n))) for n in range(1, 6)]

    actual, expected = compare([batch(of_service("a", *stored))])

    assert actual == expected

"""Both backends give the same reasons, although ClickHouse stores attributes as strings."""

from contextlib import closing
from math import inf

import pytest

from kit.stack.incidents import Clock
from kit.stack.reasons import FAULT, TIMES, logged, metric, requests, slow, thrown
from kit.stack.recording import http
from kit.stack.spans import T0_NS
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.otlp import Event, ValueMap
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.traceql import parse
from zerostate.stack.triage.store import TriageStore
from zerostate.trace_analysis.timing import profiles

_AFFECTED = FAULT[::2]


def _diagnose(with_store, spans, condition="", logs=b"", metrics=b""):
    """Return the reasons of the only incident, and the number of spans with a condition."""

    async def scenario(store):
        await store.write(spans.batch())
        await store.logs.write_protobuf(logs)
        await store.metrics.write_protobuf(metrics)
        reader, times_ns = store.reader, (T0_NS, T0_NS + 400 * 10**9)
        sources = Sources(
            samples=reader.samples,
            analysis=reader.analysis,
            triage=TriageStore(None),
            logs=store.logs,
            metrics=store.metrics,
        )
        evaluator = Evaluator(DerivedData(sources, Clock(2_000)))
        with closing(evaluator.data):
            assert await evaluator.catch_up(inf), evaluator.health.problem
            body = await IncidentListing(evaluator).incidents(times_ns)
        [incident] = body["incidents"]
        selected = SpanRange(parse(f"{{ {condition} }}").root.condition, *times_ns)
        matches = await reader.analysis.sampled_spans(selected, len(TIMES))
        return incident["reasons"], len(matches)

    return with_store(scenario)


def _with_values(affected, healthy):
    def fields(at):
        values = affected if at in _AFFECTED else healthy
        return {"facts": {"a": values[at % len(values)]}} | slow(at in _AFFECTED)

    return requests(fields)


@pytest.mark.parametrize(
    ("affected", "healthy", "text", "test"),
    [
        ([500, 900, 700], [1, 2, 3], "≥ 500", ">= 500"),
        ([7.5, 9.0, 8.25], [0.5, 1.0, 1e-7], "≥ 7.5", ">= 7.5"),
        ([3.0], [2.0], "= 3", "= 3"),
        (["42"], ["7"], "= 42", "= 42"),
        (["007"], ["7"], "= 007", '= "007"'),
        ([True], [False], "= true", "= true"),
        ([("beta",)], [("stable",)], "= beta", '= "beta"'),
    ],
    ids=["integer", "double", "integral", "digits", "padded", "boolean", "header"],
)
def test_attribute_is_a_reason(with_store, affected, healthy, text, test):
    condition = f'span."a" {test}'

    [reason], count = _diagnose(with_store, _with_values(affected, healthy), condition)

    assert reason["text"] == f"The affected requests have a {text}"
    assert reason["query"]["text"].endswith(f"{condition} }}")
    assert count == len(_AFFECTED)


@pytest.mark.parametrize("convert", [int, str])
def test_codes_are_no_sizes(with_store, convert):
    affected, healthy = (
        [convert(first + n * 37 % 100) for n in range(41)] for first in (90_000, 10_000)
    )

    reasons, _ = _diagnose(with_store, _with_values(affected, healthy))

    assert reasons == []


@pytest.mark.parametrize("value", [(1, 2), ValueMap((("b", 1),))], ids=["array", "map"])
def test_composite_attribute_is_no_reason(with_store, value):
    reasons, _ = _diagnose(with_store, _with_values([value], ["other"]))

    assert reasons == []


def test_metrics_stack_samples_and_logs_are_reasons(with_store):
    frame = profiles.Frame("view", "app.py", 7, is_application=True, source="work()")

    def fields(at):
        time_s = 5 if at in FAULT else 1
        stacks = {(frame,): profiles.Times(time_s * 10**9)}
        values = profiles.encode_profile(profiles.Profile(stacks, 10, has_cpu=False))
        event = Event(name=profiles.PROFILE_EVENT, attributes=tuple(values.items()))
        return {"events": [event], "time_s": time_s}

    reasons, _ = _diagnose(
        with_store,
        requests(fields),
        logs=logged("queue is full", FAULT),
        metrics=metric("jvm.thread.count", 20, 200),
    )

    assert {each["kind"]: each["evidence"] for each in reasons} == {
        "threads": "count 200, instead of 20",
        "line": "about 5 s per request instead of 1 s",
        "log": "40 records, and 0 before",
    }


def test_exception_of_rejected_requests_is_a_reason(with_store):
    raised = {"facts": http(404), "error": "", "events": [thrown("Http404", "0")]}
    spans = requests(lambda at: raised if at in FAULT else {"facts": http(200)})

    [reason], _ = _diagnose(with_store, spans)

    assert reason["text"] == "The root exception is Http404: 0"

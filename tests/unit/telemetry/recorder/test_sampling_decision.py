"""The recorder's sampling fast paths agree with the sampler."""

import itertools

import pytest
from opentelemetry import trace
from opentelemetry.trace import (
    Link,
    NonRecordingSpan,
    SpanContext,
    SpanKind,
    TraceFlags,
    TraceState,
)

from zerostate.telemetry.export.snapshot import DropReason
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.sampling import (
    AlwaysOff,
    AlwaysOn,
    ConsistentProbability,
    Decision,
    ParentBased,
)

SAMPLERS = [
    AlwaysOn(),
    AlwaysOff(),
    ParentBased(AlwaysOn()),
    ParentBased(AlwaysOff()),
    ParentBased(ConsistentProbability(1)),
    ParentBased(AlwaysOn(), remote_parent_sampled=AlwaysOff()),
    ParentBased(AlwaysOff(), local_parent_not_sampled=AlwaysOn()),
    ParentBased(AlwaysOn(), local_parent_sampled=AlwaysOff()),
    ConsistentProbability(1),
    ConsistentProbability(0),
    ParentBased(ConsistentProbability(0.5)),
]
STATES = [None, "v=1", "ot=th:8", "ot=th:8;rv:ffffffffffffff"]
PARENTS = [
    SpanContext(
        1 << 100 | 5,
        6,
        is_remote,
        TraceFlags(flags),
        TraceState.from_header([state]) if state else None,
    )
    for is_remote, flags, state in itertools.product((True, False), (0, 1, 3), STATES)
]
LINKS = [(), (Link(PARENTS[-1], {}),)]


@pytest.mark.parametrize("below", [0, 1])
def test_root_span_is_sampled_from_the_threshold(make_recording, monkeypatch, below):
    trace_id = (1 << 100 | 1 << 55) - below
    monkeypatch.setattr(
        "zerostate.telemetry.recorder.tracer.random_bits",
        lambda bits: trace_id if bits == 128 else 1,
    )
    tracer = make_recording(sampler=ParentBased(ConsistentProbability(0.5))).tracer

    context = tracer.start_span("n").get_span_context()

    assert context.trace_id == trace_id
    assert context.trace_flags == (2 if below else 3)
    assert context.trace_state.get("ot") == (None if below else "th:8")


@pytest.mark.parametrize("sampler", SAMPLERS, ids=repr)
def test_span_matches_sampler_decision(make_recording, sampler):
    tracer = make_recording(sampler=sampler).tracer
    for parent, links in itertools.product((None, *PARENTS), LINKS):
        context = trace.Context()
        if parent is not None:
            context = trace.set_span_in_context(NonRecordingSpan(parent), context)

        span = tracer.start_span("n", context, links=links)

        own = span.get_span_context()
        decision = sampler.decide(
            parent=parent,
            trace_id=own.trace_id,
            name="n",
            kind=SpanKind.INTERNAL,
            attributes=None,
            links=links,
        )
        assert span.is_recording() == decision.record, (parent, links)
        assert own.trace_flags.sampled == decision.sampled, (parent, links)
        inherited = parent.trace_state if parent else TraceState()
        wanted = inherited if decision.trace_state is None else decision.trace_state
        assert own.trace_state == wanted, (parent, links)
        assert own.is_valid


@pytest.mark.parametrize("sampler", SAMPLERS, ids=repr)
def test_child_of_recorded_span_matches_sampler_decision(make_recording, sampler):
    tracer = make_recording(sampler=sampler).tracer
    above_all = make_recording(sampler=ParentBased(AlwaysOn())).tracer
    for state in STATES:
        trace_state = TraceState.from_header([state]) if state else None
        above = NonRecordingSpan(SpanContext(5, 6, True, TraceFlags(3), trace_state))
        parent = above_all.start_span(
            "parent", trace.set_span_in_context(above, trace.Context())
        )

        span = tracer.start_span(
            "n", trace.set_span_in_context(parent, trace.Context())
        )

        decision = sampler.decide(
            parent=parent.context,
            trace_id=5,
            name="n",
            kind=SpanKind.INTERNAL,
            attributes=None,
            links=(),
        )
        own = span.get_span_context()
        assert own.trace_id == 5
        assert span.is_recording() == decision.record, state
        wanted = decision.trace_state
        assert own.trace_state == (
            parent.context.trace_state if wanted is None else wanted
        ), state


class Fixed:
    def __init__(self, decision):
        self.decision = decision
        self.queries = []

    def decide(self, **query):
        self.queries.append(query)
        if isinstance(self.decision, Exception):
            raise self.decision
        return self.decision


def test_sampler_receives_start_arguments_and_adds_attributes(make_recording):
    state = TraceState([("k", "v")])
    sampler = Fixed(Decision(True, True, state, {"added": 1, "both": "sampler"}))
    recording = make_recording(sampler=sampler)

    link = Link(PARENTS[0])
    span = recording.tracer.start_span(
        "n",
        kind=SpanKind.CLIENT,
        attributes={"given": 2, "both": "given"},
        links=[link],
    )

    (query,) = sampler.queries
    assert query == {
        "parent": None,
        "trace_id": span.context.trace_id,
        "name": "n",
        "kind": SpanKind.CLIENT,
        "attributes": {"given": 2, "both": "given"},
        "links": [link],
    }
    assert dict(span.attributes) == {"given": 2, "both": "sampler", "added": 1}
    assert span.context.trace_state == state


def test_record_only_span_is_counted_and_not_exported(make_recording):
    recording = make_recording(sampler=Fixed(Decision(True, False)))
    account = recording.ledger.account("d", "t", ("", 0))

    recording.tracer.start_span("n").end()

    assert recording.spans == []
    assert account is not None
    snapshot = recording.ledger.snapshot()
    assert (snapshot.started, snapshot.ended) == (1, 1)
    assert snapshot.destinations["d"].dropped == {DropReason.NOT_SAMPLED: 1}
    assert snapshot.imbalance() == {}


def test_sampler_exception_drops_span_and_logs_once(make_recording, caplog):
    recording = make_recording(sampler=Fixed(RuntimeError("broken")))

    spans = [recording.tracer.start_span("n") for _ in range(3)]

    assert not any(span.is_recording() for span in spans)
    assert len(caplog.records) == 1
    assert recording.ledger.snapshot().sampled_out == 3


@pytest.mark.parametrize(
    "decision",
    [
        None,
        True,
        (True, True),
        (True, True, None, None),
        Decision(True, True, "k=v"),
        Decision("yes", True),
        Decision(True, None),
    ],
    ids=repr,
)
def test_invalid_decision_drops_span_and_is_counted(make_recording, caplog, decision):
    recording = make_recording(sampler=Fixed(decision))

    with (
        recording.tracer.start_as_current_span("outer") as outer,
        recording.tracer.start_as_current_span("inner") as inner,
    ):
        pass

    assert not outer.is_recording()
    assert inner.get_span_context().trace_id == outer.get_span_context().trace_id
    assert recording.provider.misuse == {"sampler answer": 2}
    assert len(caplog.records) == 1
    assert recording.ledger.snapshot().sampled_out == 2


def test_invalid_decision_attributes_count_as_dropped(make_recording):
    recording = make_recording(sampler=Fixed(Decision(True, True, None, 5)))

    with recording.tracer.start_as_current_span("n") as span:
        pass

    assert (dict(span.attributes), span.dropped_attributes) == ({}, 1)


def test_parent_that_raises_is_ignored_and_counted(recording, caplog):
    class Broken(NonRecordingSpan):
        def get_span_context(self):
            raise RuntimeError

    context = trace.set_span_in_context(Broken(None), trace.Context())

    span = recording.tracer.start_span("n", context)

    assert span.parent is None
    assert recording.provider.misuse == {"parent": 1}
    assert len(caplog.records) == 1


def test_unsampled_span_propagates_context(make_recording):
    recording = make_recording(sampler=ParentBased(AlwaysOff()))

    with recording.tracer.start_as_current_span("outer") as outer:
        with recording.tracer.start_as_current_span("inner") as inner:
            inner.set_attribute("a", 1)
            inner.record_exception(ValueError())

    first, second = outer.get_span_context(), inner.get_span_context()
    assert not isinstance(inner, RecordedSpan)
    assert first.is_valid
    assert first is outer.get_span_context()
    assert second.trace_id == first.trace_id
    assert second.span_id != first.span_id
    assert first.trace_flags == second.trace_flags == 2
    assert "UnrecordedSpan" in repr(inner)
    assert recording.spans == []
    snapshot = recording.ledger.snapshot()
    assert (snapshot.started, snapshot.sampled_out) == (0, 2)

import asyncio
import os
import sqlite3
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from random import Random

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kit.stack.otlp_strategies import requests
from kit.stack.pipelines import request, spans_of
from kit.stack.stores import file_size_limit
from kit.stack.tail_sampling import ERRORS, Sampling, span, trace_id
from zerostate.errors import StoreUnavailableError
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import (
    Event,
    Link,
    Resource,
    ResourceSpans,
    SpanKind,
    Status,
    StatusCode,
    encode_protobuf,
)
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.decode_cache import PredecodedRequest
from zerostate.stack.pipelines.orphaned_files import orphan_warnings
from zerostate.stack.pipelines.processors.tail_sampling import processor
from zerostate.stack.pipelines.processors.tail_sampling.failed_work import (
    traces_with_failed_work,
)
from zerostate.stack.pipelines.processors.tail_sampling.split_request import (
    extract_traces,
)
from zerostate.stack.pipelines.span_batch import SpanBatch

ERROR = Status("", StatusCode.ERROR)
Make = Callable[..., Sampling]
Consume = Callable[[SpanBatch], Awaitable[None]]

VERSION_1 = """
create table request(id integer primary key autoincrement, body blob not null);
create table decision(
    id integer primary key, last_request int not null, traces blob not null,
    is_kept blob not null
);
create table progress(decision int not null, handed_on int not null);
insert into progress values(0, 0);
pragma user_version=1;
"""
"""Spool format 1, which did not store columns."""


@pytest.fixture
def sampling(tmp_path: Path) -> Iterator[Make]:
    """Return a processor factory. Each new one recovers the same spool, as after a crash."""
    with asyncio.Runner() as runner:

        def make(policies: str = ERRORS, more: str = "") -> Sampling:
            settings = f"{{policies: [{policies}]{more}}}"
            return Sampling(runner, tmp_path / "spool.db", settings)

        yield make


def test_trace_is_sampled_as_a_unit(sampling: Make) -> None:
    harness = sampling()
    harness.send(span(1), span(2), span(1), span(3))
    harness.send(span(2), span(1, status=ERROR))
    assert harness.decide(29) == set()
    assert harness.account.queued == 6
    assert harness.decide(2) == {1}
    assert len(harness.sink.spans()) == 3
    assert harness.account.sampled_out == {"tail_sampling": 3}
    assert (harness.account.queued, harness.account.passed) == (0, 3)


def test_late_spans_follow_cached_decision(sampling: Make) -> None:
    harness = sampling()
    harness.send(span(1, status=ERROR), span(2))
    harness.decide()
    harness.send(span(1), span(2, status=ERROR), span(3))
    assert harness.decide(0) == {1}
    assert len(harness.sink.spans()) == 2
    assert harness.account.queued == 1


def test_pending_traces_and_decisions_survive_crash(sampling: Make) -> None:
    killed = sampling()
    killed.send(span(1, status=ERROR), span(2))
    killed.decide()
    killed.send(span(3), span(4))
    harness = sampling()
    assert harness.account.queued == 2
    harness.send(span(1), span(2, status=ERROR), span(3, status=ERROR))
    assert harness.decide() == {1, 3}
    assert len(harness.sink.spans()) == 3
    assert harness.account.sampled_out == {"tail_sampling": 2}


def test_unfinished_decision_is_forwarded_after_crash(sampling: Make) -> None:
    killed = sampling()
    killed.send(span(1, status=ERROR), span(2), span(3))
    killed.sink.is_full = True
    assert killed.decide() == set()
    harness = sampling()
    assert harness.account.queued == 3
    assert harness.decide(0) == {1}
    assert harness.account.sampled_out == {"tail_sampling": 2}
    again = sampling()
    assert again.decide() == set()


def test_retried_request_is_not_spooled_twice(sampling: Make) -> None:
    body = request(span(1, status=ERROR))
    sampling().send_request(body)
    harness = sampling()
    harness.send_request(body)
    harness.send_request(body)
    harness.decide()
    assert len(harness.sink.spans()) == 1


def test_forwarding_is_retried_while_next_consumer_fails(sampling: Make) -> None:
    harness = sampling()
    harness.send(span(1, status=ERROR), span(2))
    harness.sink.is_full = True
    harness.decide()
    assert harness.account.queued == 1
    harness.send(span(3, status=ERROR))
    harness.sink.is_full = False
    assert harness.decide(0) == {1}
    assert harness.decide() == {1, 3}


def test_full_disk_delays_decisions_without_data_loss(sampling: Make) -> None:
    harness = sampling()
    to_one = (Link(trace_id(1), os.urandom(8)),)
    harness.send(span(1), span(2, links=to_one, status=ERROR), span(3))
    with file_size_limit(0):
        with pytest.raises(StoreUnavailableError):
            harness.send(span(4))
        assert harness.decide() == set()
        assert harness.account.queued == 3
    assert harness.decide(0) == {1, 2}
    assert harness.account.sampled_out == {"tail_sampling": 1}


def test_failed_checkpoint_does_not_duplicate_spans(
    sampling: Make,
) -> None:
    harness = sampling()
    harness.send(span(1, status=ERROR))
    with ExitStack() as disk:
        harness.sink.then = lambda: disk.enter_context(file_size_limit(0))
        assert harness.decide() == {1}
        harness.decide(0)
    harness.decide(0)
    assert len(harness.sink.spans()) == 1
    assert (harness.account.queued, harness.account.passed) == (0, 1)


QUARTER = "{name: some, type: probabilistic, probabilistic: {sampling_percentage: 25}}"
RANDOM_TRACES = [Random(seed).getrandbits(120) for seed in range(200)]


@pytest.mark.parametrize("more", ["", ", sample_on_first_match: true"])
def test_probabilistic_policy_weights_traces_that_no_other_policy_keeps(
    sampling: Make, more: str
) -> None:
    harness = sampling(f"{QUARTER}, {ERRORS}", more)
    harness.send(*(span(n, status=ERROR) for n in RANDOM_TRACES[:40]))
    harness.send(
        *(span(n, trace_state="ot=th:8" * (n % 2)) for n in RANDOM_TRACES[40:])
    )
    harness.decide()
    assert {
        (kept.status == ERROR, kept.trace_state) for kept in harness.sink.spans()
    } == {(True, ""), (False, "ot=th:c"), (False, "ot=th:e")}


def test_late_spans_keep_their_weight_after_restart(sampling: Make) -> None:
    killed = sampling(QUARTER)
    killed.send(*(span(n) for n in RANDOM_TRACES))
    kept = min(killed.decide())
    harness = sampling(QUARTER)
    harness.send(span(kept))
    harness.decide(0)
    assert [late.trace_state for late in harness.sink.spans()] == ["ot=th:c"]


def test_linked_traces_share_the_probability_of_their_group(sampling: Make) -> None:
    harness = sampling(QUARTER)
    for n in RANDOM_TRACES[:40]:
        harness.send(span(n), span(n + 1000, links=(Link(trace_id(n), os.urandom(8)),)))
    harness.decide()
    # Either of two traces is sampled with probability 7/16.
    assert {kept.trace_state for kept in harness.sink.spans()} == {"ot=th:9"}


def test_linked_traces_are_sampled_together(sampling: Make) -> None:
    harness = sampling()
    to_one, to_two = ((Link(trace_id(number), os.urandom(8)),) for number in (1, 2))
    harness.send(span(1), span(9))
    harness.clock.advance(20)
    harness.send(span(2, links=to_one), span(3, links=to_two, status=ERROR))
    assert harness.decide(15) == set()
    assert harness.decide(20) == {1, 2, 3}
    harness.send(span(4, links=to_one))
    assert harness.decide() == {1, 2, 3, 4}


def test_oldest_traces_are_decided_early_above_num_traces(
    sampling: Make, caplog: pytest.LogCaptureFixture
) -> None:
    harness = sampling(more=", num_traces: 2")
    harness.send(span(1, status=ERROR))
    harness.clock.advance(1)
    harness.send(span(2, status=ERROR), span(3, status=ERROR))
    assert harness.decide(0) == {1}
    assert [record.message.partition(",")[0] for record in caplog.records] == [
        "tail_sampling: more than 2 traces are pending"
    ]


def test_block_on_overflow_rejects_with_retryable_error(sampling: Make) -> None:
    harness = sampling(more=", num_traces: 1, block_on_overflow: true")
    harness.send(span(1), span(2))
    with pytest.raises(StoreUnavailableError, match="num_traces is 1"):
        harness.send(span(3))
    harness.decide()
    harness.send(span(3))


def test_format_1_spool_is_migrated(sampling: Make, tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "spool.db")) as db:
        db.executescript(VERSION_1)
        for body in (request(span(1), span(2)), request(span(1, status=ERROR))):
            db.execute("insert into request(body) values(?)", (body,))
        db.commit()
    harness = sampling()
    assert harness.account.queued == 3
    harness.send(span(1))
    assert harness.decide() == {1}
    assert len(harness.sink.spans()) == 3


def test_fully_sampled_requests_reuse_decoded_columns(sampling: Make) -> None:
    harness = sampling("{name: all, type: always_sample}")
    batches: list[SpanBatch] = []
    harness.sink.consume = partial(_record, batches, harness.sink.consume)
    for number in (1, 2):
        harness.send(span(number), span(9))
    harness.decide()
    [spans] = batches
    read = spans.encode_with_columns()
    assert isinstance(read, PredecodedRequest)
    assert len(read.columns) == 4
    [again], _ = decode_requests([bytes(read)])
    assert again.starts().tolist() == read.columns.starts().tolist()


async def _record(batches: list[SpanBatch], consume: Consume, spans: SpanBatch) -> None:
    batches.append(spans)
    await consume(spans)


def test_orphaned_spool_produces_warning(sampling: Make, tmp_path) -> None:
    sampling().send(span(1), span(2))
    path = tmp_path / "spool.db"
    [problem] = orphan_warnings(tmp_path, ())
    assert problem.startswith(f"{path} holds 1 requests for “spool”")
    assert list(orphan_warnings(tmp_path, {path})) == []


@given(requests, st.randoms(use_true_random=False))
def test_extracted_traces_match_batch_selection(
    model: tuple[ResourceSpans, ...], random: Random
) -> None:
    body = encode_protobuf(model)
    spans, _ = SpanBatch.decode(body)
    ids = spans.trace_ids() if spans else []
    traces = {candidate for candidate in ids if random.random() < 0.5}
    extracted, count = extract_traces(body, traces)
    is_selected = np.array([candidate in traces for candidate in ids], bool)
    assert count == is_selected.sum()
    if spans and count:
        assert spans_of(extracted) == spans_of(spans.where(is_selected).encode())


def test_tasks_failing_verification_are_sampled(sampling: Make) -> None:
    peer = Resource(((attr.PEER_ID, "id-alice"),))
    forged = Event(
        1, attr.EVENT_RECEIPT_ISSUED, ((attr.RECEIPT_ENVELOPE, b"no receipt"),)
    )
    harness = sampling()
    harness.send(
        span(1, events=(forged,)),
        span(1),
        span(2, name="payment.verify", attributes=((attr.PAYMENT_VERIFIED, True),)),
        span(3, name="payment.verify", attributes=((attr.PAYMENT_VERIFIED, False),)),
        span(4),
        resource=peer,
    )
    assert harness.decide() == {1, 3}
    assert len(harness.sink.spans()) == 3


def test_job_is_kept_with_its_late_spans(sampling: Make) -> None:
    peer = Resource(((attr.PEER_ID, "id-alice"),))
    of_job = ((attr.JOB_ID, "job-1"),)
    harness = sampling()
    harness.send(span(1, name="task.run", attributes=of_job), span(2), resource=peer)
    assert harness.decide() == {1}

    harness.send(span(1, name="job.run", attributes=of_job), resource=peer)
    harness.decide()

    assert [each.trace_state for each in harness.sink.spans()] == ["", ""]


def test_drop_policy_applies_to_jobs(sampling: Make) -> None:
    peer = Resource(((attr.PEER_ID, "id-alice"),))
    everything = "{name: all, type: always_sample}"
    harness = sampling(
        f"{{name: no, type: drop, drop: {{drop_sub_policy: [{everything}]}}}}"
    )

    harness.send(span(1, attributes=((attr.JOB_ID, "job-1"),)), resource=peer)

    assert harness.decide() == set()


FAILED_WORK = "{name: failures, type: failed_work}"


def _request(trace: int, attributes: dict[str, object], **fields: object):
    return span(
        trace, kind=SpanKind.SERVER, attributes=tuple(attributes.items()), **fields
    )


def test_failed_work_keeps_requests_by_their_outcome(sampling: Make) -> None:
    harness = sampling(FAILED_WORK)
    spring = {"method": "GET", "uri": "/a", "outcome": "SERVER_ERROR", "status": "500"}
    graphql, handled = _request(4, {}), _request(5, {})
    harness.send(
        _request(1, spring),
        _request(2, {"http.response.status_code": 200}),
        _request(3, {"http.response.status_code": 404}, status=ERROR),
        graphql,
        handled,
        span(5, parent_span_id=handled.span_id, kind=SpanKind.CLIENT, status=ERROR),
    )
    operation = (("graphql.operation.type", "query"),)
    harness.send(
        span(4, parent_span_id=graphql.span_id, attributes=operation, status=ERROR)
    )

    assert harness.decide() == {1, 4}


def test_failed_work_ignores_the_spans_of_traces_that_are_not_due(
    sampling: Make,
) -> None:
    harness = sampling(FAILED_WORK)
    harness.send(_request(1, {}))
    harness.decide(after_s=20)
    harness.send(span(1), _request(2, {}, status=ERROR))

    assert harness.decide(after_s=11) == set()
    assert harness.decide(after_s=20) == {2}


def test_trace_that_falls_due_during_a_round_is_examined_in_the_next(
    sampling: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = sampling(FAILED_WORK)
    harness.send(_request(1, {}, status=ERROR))

    def slowly(batches):
        harness.clock.advance(2)
        return traces_with_failed_work(batches)

    monkeypatch.setattr(processor, "traces_with_failed_work", slowly)

    assert harness.decide(after_s=29) == set()
    assert harness.decide(after_s=0) == {1}

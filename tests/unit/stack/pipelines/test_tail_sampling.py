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
from kit.stack.stores import files_at_most
from kit.stack.tail_sampling import ERRORS, Sampling, span, trace_id
from zerostate.errors import StoreUnavailableError
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import (
    Event,
    Link,
    Resource,
    ResourceSpans,
    Status,
    StatusCode,
    encode_protobuf,
)
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.decode_cache import ReadRequest
from zerostate.stack.pipelines.orphaned_files import left_over
from zerostate.stack.pipelines.processors.tail_sampling.split_request import cut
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
"""What a spool was until it also had the columns of its requests."""


@pytest.fixture
def sampling(tmp_path: Path) -> Iterator[Make]:
    """Makes the processor; the next one finds what that of a killed process left behind."""
    with asyncio.Runner() as runner:

        def make(policies: str = ERRORS, more: str = "") -> Sampling:
            settings = f"{{policies: [{policies}]{more}}}"
            return Sampling(runner, tmp_path / "spool.db", settings)

        yield make


def test_a_trace_is_kept_whole_or_not_at_all(sampling: Make) -> None:
    tested = sampling()
    tested.send(span(1), span(2), span(1), span(3))
    tested.send(span(2), span(1, status=ERROR))
    assert tested.decide(29) == set()
    assert tested.account.queued == 6
    assert tested.decide(2) == {1}
    assert len(tested.sink.spans()) == 3
    assert tested.account.sampled_out == {"tail_sampling": 3}
    assert (tested.account.queued, tested.account.passed) == (0, 3)


def test_a_decision_holds_for_late_spans(sampling: Make) -> None:
    tested = sampling()
    tested.send(span(1, status=ERROR), span(2))
    tested.decide()
    tested.send(span(1), span(2, status=ERROR), span(3))
    assert tested.decide(0) == {1}
    assert len(tested.sink.spans()) == 2
    assert tested.account.queued == 1


def test_it_goes_on_where_a_killed_process_ended(sampling: Make) -> None:
    killed = sampling()
    killed.send(span(1, status=ERROR), span(2))
    killed.decide()
    killed.send(span(3), span(4))
    tested = sampling()
    assert tested.account.queued == 2
    tested.send(span(1), span(2, status=ERROR), span(3, status=ERROR))
    assert tested.decide() == {1, 3}
    assert len(tested.sink.spans()) == 3
    assert tested.account.sampled_out == {"tail_sampling": 2}


def test_what_was_decided_is_handed_on_after_a_crash(sampling: Make) -> None:
    killed = sampling()
    killed.send(span(1, status=ERROR), span(2), span(3))
    killed.sink.is_full = True
    assert killed.decide() == set()
    tested = sampling()
    assert tested.account.queued == 3
    assert tested.decide(0) == {1}
    assert tested.account.sampled_out == {"tail_sampling": 2}
    again = sampling()
    assert again.decide() == set()


def test_a_request_that_comes_again_is_not_held_again(sampling: Make) -> None:
    body = request(span(1, status=ERROR))
    sampling().send_request(body)
    tested = sampling()
    tested.send_request(body)
    tested.send_request(body)
    tested.decide()
    assert len(tested.sink.spans()) == 1


def test_it_tries_again_while_nobody_takes_the_spans(sampling: Make) -> None:
    tested = sampling()
    tested.send(span(1, status=ERROR), span(2))
    tested.sink.is_full = True
    tested.decide()
    assert tested.account.queued == 1
    tested.send(span(3, status=ERROR))
    tested.sink.is_full = False
    assert tested.decide(0) == {1}
    assert tested.decide() == {1, 3}


def test_a_full_disk_costs_nothing_but_time(sampling: Make) -> None:
    tested = sampling()
    to_one = (Link(trace_id(1), os.urandom(8)),)
    tested.send(span(1), span(2, links=to_one, status=ERROR), span(3))
    with files_at_most(0):
        with pytest.raises(StoreUnavailableError):
            tested.send(span(4))
        assert tested.decide() == set()
        assert tested.account.queued == 3
    assert tested.decide(0) == {1, 2}
    assert tested.account.sampled_out == {"tail_sampling": 1}


def test_spans_are_handed_on_once_though_it_cannot_be_written_down(
    sampling: Make,
) -> None:
    tested = sampling()
    tested.send(span(1, status=ERROR))
    with ExitStack() as disk:
        tested.sink.then = lambda: disk.enter_context(files_at_most(0))
        assert tested.decide() == {1}
        tested.decide(0)
    tested.decide(0)
    assert len(tested.sink.spans()) == 1
    assert (tested.account.queued, tested.account.passed) == (0, 1)


def test_linked_traces_are_kept_together(sampling: Make) -> None:
    tested = sampling()
    to_one, to_two = ((Link(trace_id(number), os.urandom(8)),) for number in (1, 2))
    tested.send(span(1), span(9))
    tested.clock.advance(20)
    tested.send(span(2, links=to_one), span(3, links=to_two, status=ERROR))
    assert tested.decide(15) == set()
    assert tested.decide(20) == {1, 2, 3}
    tested.send(span(4, links=to_one))
    assert tested.decide() == {1, 2, 3, 4}


def test_the_oldest_are_decided_early_when_there_are_too_many(
    sampling: Make, caplog: pytest.LogCaptureFixture
) -> None:
    tested = sampling(more=", num_traces: 2")
    tested.send(span(1, status=ERROR))
    tested.clock.advance(1)
    tested.send(span(2, status=ERROR), span(3, status=ERROR))
    assert tested.decide(0) == {1}
    assert [one.message.partition(",")[0] for one in caplog.records] == [
        "tail_sampling: more than 2 traces wait"
    ]


def test_senders_wait_when_told_to_block(sampling: Make) -> None:
    tested = sampling(more=", num_traces: 1, block_on_overflow: true")
    tested.send(span(1), span(2))
    with pytest.raises(StoreUnavailableError, match="num_traces is 1"):
        tested.send(span(3))
    tested.decide()
    tested.send(span(3))


def test_what_an_earlier_version_held_is_decided_about(
    sampling: Make, tmp_path: Path
) -> None:
    with closing(sqlite3.connect(tmp_path / "spool.db")) as db:
        db.executescript(VERSION_1)
        for one in (request(span(1), span(2)), request(span(1, status=ERROR))):
            db.execute("insert into request(body) values(?)", (one,))
        db.commit()
    tested = sampling()
    assert tested.account.queued == 3
    tested.send(span(1))
    assert tested.decide() == {1}
    assert len(tested.sink.spans()) == 3


def test_nobody_has_to_read_spans_again_that_are_all_kept(sampling: Make) -> None:
    tested = sampling("{name: all, type: always_sample}")
    taken: list[SpanBatch] = []
    tested.sink.consume = partial(_take, taken, tested.sink.consume)
    for number in (1, 2):
        tested.send(span(number), span(9))
    tested.decide()
    [spans] = taken
    read = spans.encode_read()
    assert isinstance(read, ReadRequest)
    assert len(read.columns) == 4
    [again], _ = decode_requests([bytes(read)])
    assert again.starts().tolist() == read.columns.starts().tolist()


async def _take(taken: list[SpanBatch], consume: Consume, spans: SpanBatch) -> None:
    taken.append(spans)
    await consume(spans)


def test_one_hears_of_spans_whose_processor_is_gone(sampling: Make, tmp_path) -> None:
    sampling().send(span(1), span(2))
    path = tmp_path / "spool.db"
    [problem] = left_over(tmp_path, ())
    assert problem.startswith(f"{path} holds 1 requests for “spool”")
    assert list(left_over(tmp_path, {path})) == []


@given(requests, st.randoms(use_true_random=False))
def test_spans_are_cut_out_as_they_came(
    model: tuple[ResourceSpans, ...], random: Random
) -> None:
    body = encode_protobuf(model)
    spans, _ = SpanBatch.decode(body)
    ids = spans.trace_ids() if spans else []
    traces = {one for one in ids if random.random() < 0.5}
    found, count = cut(body, traces)
    is_cut = np.array([one in traces for one in ids], bool)
    assert count == is_cut.sum()
    if spans and count:
        assert spans_of(found) == spans_of(spans.where(is_cut).encode())


def test_tasks_that_fail_verification_are_kept(sampling: Make) -> None:
    peer = Resource(((attr.PEER_ID, "id-alice"),))
    forged = Event(
        1, attr.EVENT_RECEIPT_ISSUED, ((attr.RECEIPT_ENVELOPE, b"no receipt"),)
    )
    tested = sampling()
    tested.send(
        span(1, events=(forged,)),
        span(1),
        span(2, name="payment.verify", attributes=((attr.PAYMENT_VERIFIED, True),)),
        span(3, name="payment.verify", attributes=((attr.PAYMENT_VERIFIED, False),)),
        span(4),
        resource=peer,
    )
    assert tested.decide() == {1, 3}
    assert len(tested.sink.spans()) == 3

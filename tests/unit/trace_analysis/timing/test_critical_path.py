"""Critical paths of small example traces."""

import pytest

from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.critical_path import critical_path, time_on_path
from zerostate.units import NS_PER_MS


def _spans(diagram):
    """Read lines of ``name<parent start-end [clock] [kind]``, in milliseconds."""
    spans = []
    for line in diagram.strip().splitlines():
        names, times, *more = line.split()
        name, _, parent = names.partition("<")
        start, end = (int(ms) * NS_PER_MS for ms in times.split("-"))
        clock = next((word for word in more if word not in ("consumer", "client")), "x")
        spans.append(
            TimedSpan(
                name,
                parent or None,
                start,
                end,
                clock,
                "consumer" in more,
                is_client="client" in more,
            )
        )
    return spans


def _path(diagram):
    spans = _spans(diagram)
    return " ".join(
        f"{spans[segment.span].span_id}:"
        f"{segment.start_ns // NS_PER_MS}-{segment.end_ns // NS_PER_MS}"
        for segment in critical_path(spans)
    )


_CASES = {
    "single span": ("a 5-9", "a:5-9"),
    "no spans": ("", ""),
    "sequential children": (
        """a 0-100
        b<a 10-40
        c<a 40-90""",
        "a:0-10 b:10-40 c:40-90 a:90-100",
    ),
    "slower of two concurrent children": (
        """a 0-100
        b<a 10-40
        c<a 10-90""",
        "a:0-10 c:10-90 a:90-100",
    ),
    "child overlapping the last child is skipped": (
        """main 0-500
        foo1<main 0-100
        foo2<main 0-250
        foo3<main 200-500""",
        "foo1:0-100 main:100-200 foo3:200-500",
    ),
    "server that ends just after its client": (
        """a 0-100
        call<a 10-50 client
        server<call 12-60
        handler<server 14-61
        db<handler 20-45
        next<a 51-90""",
        (
            "a:0-10 call:10-12 server:12-14 handler:14-20 db:20-45 handler:45-50 "
            "a:50-51 next:51-90 a:90-100"
        ),
    ),
    "server that continues long after its response": (
        """a 0-200
        call<a 10-50 client
        server<call 12-150
        next<a 51-190""",
        "a:0-10 call:10-50 a:50-51 next:51-190 a:190-200",
    ),
    "consumer and background task that end just after their parent": (
        """a 0-100
        send<a 10-50 client
        receive<send 12-52 consumer
        b<a 50-70
        task<b 55-75
        next<a 70-90""",
        "a:0-10 send:10-50 b:50-70 next:70-90 a:90-100",
    ),
    "a grandchild": (
        """a 0-100
        b<a 10-90
        c<b 20-80""",
        "a:0-10 b:10-20 c:20-80 b:80-90 a:90-100",
    ),
    "a task that its parent started and its grandparent awaited": (
        """a 0-100
        b<a 10-30
        task<b 20-90""",
        "a:0-10 b:10-20 task:20-90 a:90-100",
    ),
    "unawaited task concurrent with its parent's sibling": (
        """a 0-100
        b<a 0-30
        task<b 20-60
        c<a 30-100""",
        "b:0-30 c:30-100",
    ),
    "work that continues after the response": (
        """request 0-50
        job<request 40-500""",
        "request:0-40 job:40-500",
    ),
    "a message that waited in a queue": (
        """send 0-5
        receive<send 30-80 y consumer""",
        "send:0-5 receive:30-80",
    ),
    "a message awaited by an ancestor": (
        """a 0-100
        send<a 10-15
        receive<send 30-80 y consumer""",
        "a:0-10 send:10-15 a:15-30 receive:30-80 a:80-100",
    ),
    "sequential roots": (
        """a 0-40
        b 50-90""",
        "a:0-40 b:50-90",
    ),
    "overlapping roots": (
        """a 0-60
        b 50-90""",
        "a:0-50 b:50-90",
    ),
    "spans whose parent is missing": (
        """a<lost 0-40
        b<lost 50-90
        c<b 60-70""",
        "a:0-40 b:50-60 c:60-70 b:70-90",
    ),
    "a root and a span whose parent is missing within it": (
        """a 0-100
        b<lost 20-100""",
        "a:0-100",
    ),
    "a clock that is behind": (
        """a 1000-1100 x
        call<a 1010-1090 x
        serve<call 20-80 y
        query<serve 20-80 y""",
        "a:1000-1010 call:1010-1020 query:1020-1080 call:1080-1090 a:1090-1100",
    ),
    "a callback across two clocks": (
        """a 1000-1100 x
        serve<a 0-80 y
        back<serve 1030-1050 x""",
        "a:1000-1010 serve:1010-1030 back:1030-1050 serve:1050-1090 a:1090-1100",
    ),
    "a child that starts before its parent, on the same clock": (
        """a 10-100
        queued<a 0-30""",
        "queued:10-30 a:30-100",
    ),
    "a span that ends before it starts": (
        """a 0-100
        b<a 50-20""",
        "a:0-100",
    ),
    "parent cycles": (
        """a 0-100
        b<c 0-50
        c<b 0-50
        d<d 0-50""",
        "a:0-100",
    ),
    "duplicate span id": (
        """a 0-100
        b<a 0-50
        b<a 60-100""",
        "b:0-50 a:50-100",
    ),
}


@pytest.mark.parametrize(("diagram", "path"), _CASES.values(), ids=_CASES)
def test_critical_path_matches_expected(diagram, path):
    assert _path(diagram) == path


def test_segment_reports_clock_offset():
    spans = _spans("a 1000-1100 x\nb<a 10-90 y")
    [_, segment, _] = critical_path(spans)

    assert segment.start_ns - segment.clock_offset_ns == 10 * NS_PER_MS
    assert segment.end_ns - segment.clock_offset_ns == 90 * NS_PER_MS


def test_time_on_path_sums_segments_per_span():
    spans = _spans("a 0-100\nb<a 10-40")

    assert time_on_path(critical_path(spans)) == {0: 70 * NS_PER_MS, 1: 30 * NS_PER_MS}


def test_long_message_chain_is_processed_in_linear_time():
    count = 20_000
    chain = [TimedSpan(0, None, 0, 10 * count, "x")]
    chain += [TimedSpan(n, n - 1, 10 * n, 10 * n + 5, "x") for n in range(1, count)]
    path = critical_path(chain)

    assert len(path) == 2 * count - 1
    assert time_on_path(path).total() == 10 * count


def _task_path_ms(*rows):
    spans = [
        TimedSpan(name, parent, start * NS_PER_MS, end * NS_PER_MS, "", name=name)
        for name, parent, start, end in rows
    ]
    on_path = time_on_path(critical_path(spans))
    return {spans[index].name: ns // NS_PER_MS for index, ns in on_path.items()}


def test_path_of_a_paid_task_shows_the_execution_rather_than_the_wait():
    assert _task_path_ms(
        ("task.run", None, 0, 700),
        ("guild.send_message", "task.run", 0, 30),
        ("handler", "guild.send_message", 10, 620),
        ("execution.task", "handler", 40, 500),
        ("task.result", "task.run", 30, 550),
        ("payment.flow", "task.run", 550, 700),
    ) == {
        "guild.send_message": 10,
        "handler": 80,
        "execution.task": 460,
        "payment.flow": 150,
    }


@pytest.mark.parametrize("parent", ["handler", "task.run"])
def test_path_of_a_task_shows_transfers_and_execution_in_both_shapes(parent):
    assert _task_path_ms(
        ("task.run", None, 0, 550),
        ("guild.send_message", "task.run", 0, 30),
        ("handler", "guild.send_message", 10, 560),
        ("task.transfer.input", "handler", 10, 40),
        ("execution.task", parent, 40, 500),
        ("task.transfer.output", "handler", 500, 560),
        ("task.result", "task.run", 30, 550),
    ) == {
        "guild.send_message": 10,
        "task.transfer.input": 30,
        "execution.task": 460,
        "task.transfer.output": 50,
    }


def test_path_of_a_queued_task_shows_the_queue_until_the_accepted_offer():
    assert _task_path_ms(
        ("task.run", None, 0, 600),
        ("task.queue", "task.run", 0, 430),
        ("rejected offer", "task.run", 100, 120),
        ("guild.send_message", "task.run", 400, 429),
        ("handler", "guild.send_message", 410, 520),
        ("task.result", "task.run", 430, 500),
        ("payment.flow", "task.run", 500, 600),
    ) == {
        "task.queue": 400,
        "guild.send_message": 10,
        "handler": 90,
        "payment.flow": 100,
    }


def test_path_of_a_task_that_no_executor_accepted_shows_the_whole_queue():
    assert _task_path_ms(
        ("task.run", None, 0, 600),
        ("task.queue", "task.run", 0, 600),
        ("guild.send_message", "task.run", 100, 120),
    ) == {"task.queue": 600}


def test_path_includes_the_wait_for_a_body_but_not_for_a_disconnect():
    spans = [
        TimedSpan("request", None, 0, 100, "x"),
        TimedSpan("body", "request", 0, 20, "x", name="POST / http receive"),
        TimedSpan("listener", "request", 21, 99, "x", name="POST / http receive"),
        TimedSpan("call", "request", 25, 95, "x"),
    ]

    assert time_on_path(critical_path(spans)) == {0: 10, 1: 20, 3: 70}

"""Counts of sampled spans are marked as estimates."""

from dataclasses import replace
from urllib.parse import urlencode

from playwright.sync_api import Page, expect

from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.peers import check, deliver, peer, publish
from kit.stack.spans import span
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import Status, StatusCode


def sampled(kept):
    return replace(kept, trace_state="ot=th:c")


def test_tasks_network_and_charts_mark_estimates(
    page: Page, own_stack: StackProcess
) -> None:
    ui = own_stack.ready["ui"]
    runs = [
        span(n, 1, "task.run", attributes=((attr.TASK_ID, f"t{n}"),)) for n in (7, 8)
    ]
    failed = replace(check(2, "bob"), status=Status(code=StatusCode.ERROR))
    send(
        own_stack, peer("alice", runs[0], *map(sampled, (runs[1], failed, publish(1))))
    )
    send(own_stack, peer("bob", sampled(deliver(2, "alice", latency_ms=5))))

    page.goto(f"{ui}/tasks")
    expect(page.get_by_text("A sample of 2 of ~5 tasks")).to_be_visible()

    page.goto(f"{ui}/network")
    expect(page.get_by_text("~4 health checks failed")).to_be_visible()
    expect(page.get_by_text("Messages are sampled")).to_be_visible()

    query = '{ name = "task.run" } | count_over_time()'
    page.goto(f"{ui}/search?{urlencode({'traceql': query})}")
    expect(page.get_by_role("region", name="Series")).to_contain_text("~5")
    expect(page.get_by_text("Values marked ~")).to_be_visible()

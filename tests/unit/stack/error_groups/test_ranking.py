"""The default order of error groups."""

from kit.stack.recording import MYSQL, Recording
from unit.stack.error_groups.test_grouping import add_request, groups_in
from unit.stack.error_groups.test_triage import with_stack
from zerostate.stack.otlp import SpanKind

__all__ = ["with_stack"]


def test_groups_rank_by_the_requests_that_they_fail(with_stack):
    async def scenario(stack):
        spans = Recording()
        statuses = {"fatal": [500, 500], "mixed": [500, 200, 200], "handled": [200]}
        for message, own in statuses.items():
            for status in own:
                add_request(spans, [(MYSQL, message)], status=status)
        await groups_in(stack, spans)
        await stack.decide("handled", "resolved")
        spans.add("shop call", 3, kind=SpanKind.CLIENT, facts=MYSQL, error="handled")

        groups = await groups_in(stack, spans)

        assert [each["message"] for each in groups] == list(statuses)
        assert groups[-1]["status"] == "regressed"

    with_stack(scenario)


def test_group_quotes_its_most_frequent_message(with_stack):
    async def scenario(stack):
        spans = Recording()
        for at, message in enumerate(["refused", "refused", "reset"]):
            parent = spans.add("shop GET /", at / 2, error="HTTP 500")
            call = {"parent": parent, "kind": SpanKind.CLIENT, "error": message}
            spans.add("shop GET", at / 2, facts={"url.full": "http://bank/"}, **call)

        [group] = await groups_in(stack, spans)

        assert (group["count"], group["message"]) == (3, "refused")

    with_stack(scenario)


def test_placeholder_for_an_unknown_error_type_is_not_a_message(with_stack):
    async def scenario(stack):
        spans = Recording()
        spans.add("shop GET /", 1, error="", facts={"error.type": "_OTHER"})

        [group] = await groups_in(stack, spans)

        assert group["message"] == ""

    with_stack(scenario)

"""Questions about database statements and the service graph."""

from collections.abc import AsyncIterator

from conformance.questions.answer import Answer
from conformance.recorded import Recorded
from conformance.scenario import EMAIL, ITEM, ORDERS, RATES, TABLE_ROWS
from conformance.setups import SERVICE
from conformance.views import Views

ITEM_STATEMENT = "SELECT name FROM items WHERE id = ?"
ORDERS_STATEMENT = "SELECT id, item_id FROM orders"
QUEUE_EDGES = ("publish", "consume", "messaging")
NO_STATEMENTS = ("queries", "statements")


async def queries(recorded: Recorded, views: Views) -> AsyncIterator[Answer]:
    rows = (await views.get("queries"))["queries"]
    seen = sorted((row["statement"], row["calls"]) for row in rows)
    truth = sorted(_statements(recorded).items())
    # A gap explains missing statements, but not invented ones.
    yield Answer(
        "queries/statements",
        seen,
        truth,
        NO_STATEMENTS if not rows else ("statements",),
    )

    findings = (await views.get("findings"))["findings"]
    loops = [
        (finding["subject"], finding["operation"].lower().endswith("orders"))
        for finding in findings
        if finding["kind"] == "n_plus_one_query"
    ]
    yield Answer(
        "queries/N+1 in orders", loops, [(ITEM_STATEMENT, True)], NO_STATEMENTS
    )


async def service_graph(recorded: Recorded, views: Views) -> AsyncIterator[Answer]:
    edges = (await views.get("service-graph"))["calls"]

    def figures(client: str, *connections: str) -> list[tuple[int, int]]:
        return [
            (edge["calls"], edge["errors"])
            for edge in edges
            if edge["client"] == client and edge["connection"] in connections
        ]

    statements = sum(_statements(recorded).values())
    yield Answer(
        "graph/database", figures(SERVICE, "database"), [(statements, 0)], ("queries",)
    )
    timeouts = recorded.count(RATES)
    yield Answer(
        "graph/rates", figures(SERVICE, "external"), [(timeouts, timeouts)], ("calls",)
    )
    # Which of these edges exist depends on which sides are traced.
    messages = {edge["calls"] for edge in edges if edge["connection"] in QUEUE_EDGES}
    yield Answer(
        "graph/queue", sorted(messages), [recorded.count(EMAIL)], ("consumers", "calls")
    )
    if recorded.setup.proxy:
        seen = figures(recorded.setup.name, "request", "external")
        truth = [(recorded.count(), recorded.count(outcome="failed"))]
        yield Answer("graph/proxy", seen, truth)


def _statements(recorded: Recorded) -> dict[str, int]:
    listings = recorded.count(ORDERS)
    return {
        ITEM_STATEMENT: recorded.count(ITEM) + listings * TABLE_ROWS,
        ORDERS_STATEMENT: listings,
    }

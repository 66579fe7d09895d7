"""Questions about the incident of the database's outage."""

import re
from collections.abc import AsyncIterator

from conformance.questions.answer import Answer
from conformance.recorded import Recorded
from conformance.views import Views

DATABASE = re.compile(r"postgres|:55\d\d\b", re.IGNORECASE)
"""The database's system, or the port of a relay to it."""


async def incidents(recorded: Recorded, views: Views) -> AsyncIterator[Answer]:
    listed = (await views.get("incidents"))["incidents"]
    # No gap excuses an outage that is shown as healthy.
    yield Answer("outage/incidents", len(listed), 1)

    failed = sum(
        request.outcome == "failed"
        for request in recorded.requests
        if request.time_s >= recorded.phases["healthy"].start_s
    )
    counts = [incident["failedRequests"] for incident in listed]
    yield Answer("outage/failed requests", counts, [failed], ("server_spans",))

    names = [cause["name"] for incident in listed for cause in incident["causes"][:1]]
    causes = ["the database" if DATABASE.search(name) else name for name in names]
    yield Answer("outage/cause", causes, ["the database"], ("queries", "addresses"))

"""The client's reports to the span of a running job."""

import asyncio
from types import SimpleNamespace

from zerostate.jobs.span import JobSpan


def test_failure_during_an_update_is_reported_in_the_next():
    calls = []

    async def call(method, params, **_options):
        calls.append((method, params["failed"]))
        if len(calls) == 1:
            span.count_failure()
            span.count_failure()

    async def run():
        span.count_failure()
        await span.end(cost=0)

    span = JobSpan(SimpleNamespace(call=call), {"job_id": "job"})
    asyncio.run(run())

    assert calls == [("job_update", 1), ("job_update", 3)]

"""The states of error groups, their impact, and the list's filters."""

import asyncio
import json

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.incidents import analyses_of
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from kit.stack.temp_store import async_temporary_store
from zerostate.cli.query import QueryClient
from zerostate.cli.stack.error_groups import error_lines, fetch_errors
from zerostate.stack.access.audit import AuditLog
from zerostate.stack.api.routes import query_routes
from zerostate.stack.error_groups import group_ids
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.triage.store import TRIAGE_FILE
from zerostate.stack.ui import AccessGuard
from zerostate.testing.clocks import FakeClock


def exception(kind, message="", stacktrace=""):
    values = {"type": kind, "message": message, "stacktrace": stacktrace}
    attributes = tuple((f"exception.{name}", value) for name, value in values.items())
    return (Event(T0_NS, "exception", attributes),)


class Stack:
    """A store whose API can be restarted, and whose clock advances with each failure."""

    def __init__(self, store, directory):
        self.store, self.directory = store, directory
        self.clock = FakeClock()
        self.clock.advance((T0_NS - self.clock.wall_ns()) / 1e9)
        self.traces, self.listing = 0, None
        self.restart()

    def restart(self, retention=None):
        if self.listing:
            self.listing.evaluator.data.close()
        self.analyses = analyses_of(self.store, self.clock, self.directory, retention)
        self.listing = self.analyses.incidents
        reader = self.store.reader
        self.triage = self.analyses.errors
        app = Starlette(routes=query_routes(reader, self.clock, analyses=self.analyses))
        guard = AccessGuard(
            app, host="127.0.0.1", audit=AuditLog(self.directory / "audit")
        )
        self.http = httpx.AsyncClient(
            transport=httpx.ASGITransport(guard), base_url="http://127.0.0.1"
        )

    async def fail(
        self, kind, message="", stacktrace="", route="GET /cart", **resource
    ):
        """Store a request that fails with an exception of a kind, or succeeds without one."""
        self.traces += 1
        start_ms = (self.clock.wall_ns() - T0_NS) // MS_NS + 1000
        events = exception(kind, message, stacktrace)
        failed = span(
            self.traces,
            1,
            route,
            start_ms=start_ms,
            kind=SpanKind.SERVER,
            error=bool(kind),
            events=events if kind else (),
        )
        keys = {"version": "service.version", "environment": "deployment.environment"}
        pairs = tuple((keys[name], value) for name, value in resource.items())
        await self.store.write(batch(of_service("shop", failed, resource=pairs)))
        self.clock.advance(2)

    async def groups(self, **params):
        response = await self.http.get("/api/zs/errors", params=params)
        return response.raise_for_status().json()["groups"]

    async def statuses(self, **params):
        return {g["title"].split()[0]: g["status"] for g in await self.groups(**params)}

    async def decide(self, kind, status):
        (group,) = await self.groups(words=kind)
        path = f"/api/zs/triage/errors/{group['id'][:6]}"
        response = await self.http.post(path, params={"status": status})
        assert response.json() == {"id": group["id"], "status": status}
        return group["id"]


@pytest.fixture
def with_stack(tmp_path):
    async def run(scenario):
        async with async_temporary_store() as store:
            await scenario(Stack(store, tmp_path))

    return lambda scenario: asyncio.run(run(scenario))


@pytest.mark.threat("reader-changes")
def test_resolved_group_regresses_and_ignored_group_does_not(with_stack, tmp_path):
    async def scenario(stack):
        for kind in ("KeyError", "OSError", "TypeError"):
            await stack.fail(kind, "ann@example.com")
        key = await stack.decide("KeyError", "resolved")
        await stack.decide("OSError", "ignored")
        stack.restart()
        assert await stack.statuses(status="unresolved") == {"TypeError": "open"}
        client = QueryClient(stack.http, "")
        response = await fetch_errors(client, {"status": "unresolved"})
        assert "2 groups with another status" in list(error_lines(response, "all"))[-1]
        for kind in ("KeyError", "OSError", "TypeError", "TypeError"):
            await stack.fail(kind, "bob@example.com")
        assert list((await stack.statuses()).items()) == [
            ("KeyError", "regressed"),
            ("TypeError", "open"),
            ("OSError", "ignored"),
        ]
        stack.restart()
        # The mark does not depend on the time range.
        before = {"start": T0_NS, "end": T0_NS + 2000 * MS_NS}
        assert await stack.statuses(**before) == {"KeyError": "regressed"}
        await stack.decide("OSError", "open")
        assert (await stack.statuses())["OSError"] == "open"
        audit = (tmp_path / "audit/triage.jsonl").read_text().splitlines()
        assert [json.loads(line)["state"] for line in audit] == [
            "resolved",
            "ignored",
            "open",
        ]
        assert json.loads(audit[0])["group"] == key
        stored = (tmp_path / TRIAGE_FILE).read_text()
        assert not any(
            text in stored for text in ("example", "KeyError", "shop", "cart")
        )

    with_stack(scenario)


def test_state_follows_its_occurrences_when_the_grouping_changes(
    with_stack, monkeypatch
):
    async def scenario(stack):
        await stack.fail("KeyError", "order 1")
        await stack.fail("OSError", "order 2")
        ids = {
            await stack.decide("KeyError", "ignored"),
            await stack.decide("OSError", "resolved"),
        }
        monkeypatch.setattr(group_ids, "_details", lambda _, root: (root.type,))
        # The occurrences from before the change are out of range.
        stack.clock.advance(7200)
        stack.restart()
        for kind in ("KeyError", "OSError", "TypeError"):
            await stack.fail(kind, "order 345")
        assert ids.isdisjoint(group["id"] for group in await stack.groups())
        assert await stack.statuses() == {
            "KeyError": "ignored",
            "OSError": "regressed",
            "TypeError": "open",
        }

    with_stack(scenario)


def test_list_is_filtered_and_sorted_and_names_endpoints(with_stack):
    async def scenario(stack):
        frames = '  File "/app/tax.py", line 1, in rate\n'
        for route in ("GET /cart/1", "GET /cart/2", "POST /pay"):
            await stack.fail("KeyError", route, frames, route)
        await stack.fail("OSError", route="GET /file")
        assert list(await stack.statuses(sort="count")) == ["KeyError", "OSError"]
        assert list(await stack.statuses(sort="first-seen")) == ["OSError", "KeyError"]
        assert list(await stack.statuses(sort="last-seen")) == ["OSError", "KeyError"]
        assert await stack.groups(words="tax.py /file") == []
        (group,) = await stack.groups(words="TAX.py /pay")
        assert [(each["name"], each["count"]) for each in group["endpoints"]] == [
            ("GET /cart/?", 2),
            ("POST /pay", 1),
        ]
        assert (await stack.groups(group=group["id"]))[0]["stackTrace"] == frames
        for path, params, message in (
            ("errors", {"sort": "size"}, "expected one of impact"),
            ("triage/errors/ffff", {"status": "resolved"}, "no error group 'ffff'"),
            ("triage/errors/ffff", {"status": "regressed"}, "invalid status"),
        ):
            method = "GET" if path == "errors" else "POST"
            response = await stack.http.request(
                method, f"/api/zs/{path}", params=params
            )
            assert (response.status_code, message in response.text) == (400, True)

    with_stack(scenario)


def test_go_errors_that_share_a_recording_place_are_separate(with_stack):
    async def scenario(stack):
        place = "goroutine 5 [running]:\nexample.com/shop/web.report({0x9d})\n\t/app/errors.go:21 +0x9c\n"
        for message in (
            "order 1: deadlock",
            "order 2: deadlock",
            "user 3: key expired",
        ):
            await stack.fail("*fmt.wrapError", message, place)
        groups = await stack.groups()
        assert [(g["title"], g["count"]) for g in groups] == [
            ("Error in shop", 2),
            ("Error in shop", 1),
        ]
        assert groups[0]["frames"] == ["example.com/shop/web.report (errors.go:21)"]

    with_stack(scenario)


@pytest.mark.parametrize(
    ("kind", "start_ms", "job_fails", "impact"),
    [
        (SpanKind.CONSUMER, 5, True, "job"),
        (SpanKind.CONSUMER, 5, False, "handled"),
        (SpanKind.INTERNAL, 500, True, "job"),
        (SpanKind.INTERNAL, 5, True, "handled"),
    ],
)
def test_failure_after_a_successful_request(
    with_stack, kind, start_ms, job_fails, impact
):
    async def scenario(stack):
        spans = (
            span(1, 1, "POST /loans", kind=SpanKind.SERVER, duration_ms=20),
            span(1, 2, "send", parent=1, kind=kind, start_ms=start_ms, error=job_fails),
            span(1, 3, "query", parent=2, start_ms=start_ms, error=True),
        )
        await stack.store.write(batch(of_service("shop", *spans)))
        stack.clock.advance(10)
        assert [group["impact"] for group in await stack.groups()] == [impact]

    with_stack(scenario)

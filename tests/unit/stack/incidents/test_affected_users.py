"""The users and tenants that an incident affected, in responses and notifications."""

import asyncio
import csv
import io
import json

import pytest
from starlette.applications import Starlette

from kit.stack.incidents import erase, stored, watched
from kit.stack.notifier import notifier
from kit.stack.recording import Recording
from kit.stack.response_schemas import checked_client
from kit.stack.temp_store import query_client
from zerostate.cli.stack.incidents import incident_lines
from zerostate.stack.api.native.affected_users import AffectedUsersApi
from zerostate.stack.incidents import affected_users
from zerostate.stack.otlp import SpanKind
from zerostate.stack.selection import incident_queries
from zerostate.stack.store.queries import trace_values
from zerostate.trace_analysis.incidents.grouping import affected
from zerostate.trace_analysis.reading.identities import Identified, identities_by_trace

FAULT_S = range(300, 360)


def shop(ids, *, inner=lambda _: {}, fails=FAULT_S.__contains__, weight=1, end_s=500):
    """Return a request per second. `ids` and `inner` give the attributes of its two spans."""
    spans = Recording()
    for at_s in range(end_s):
        error = "broken" if fails(at_s) else None
        entry = spans.add(
            "web GET /", at_s, 0.02, error=error and "", facts=ids(at_s), weight=weight
        )
        spans.add(
            "web mysql",
            at_s + 0.001,
            parent=entry,
            kind=SpanKind.CLIENT,
            facts={"db.system": "mysql", **inner(at_s)},
            error=error,
        )
    return spans.batch()


def customers(at_s):
    """Return ids in which one user makes half of the requests, and the users change over time."""
    user = "heavy" if at_s % 2 else f"user-{at_s // 20}"
    return {"user.id": user, "tenant.id": 1 + at_s % 3}


async def incident_of(stack):
    [incident] = await stack.incidents(520)
    await stack.listing.add_affected([incident])
    return incident


def affected_of(spans):
    async def scenario():
        async with watched(spans) as stack:
            return (await incident_of(stack)).get("affected")

    return asyncio.run(scenario())


def traces_of(user, spans):
    [[scoped]] = (each.scope_spans for each in spans.resource_spans)
    return [e.trace_id for e in scoped.spans if ("user.id", user) in e.attributes]


def ranking(group):
    return [(each["id"], each["affected"]) for each in group["mostAffected"]]


def test_only_harmed_requests_count_and_each_counts_once():
    found = affected_of(shop(customers, inner=customers))

    assert found["summary"] == "It affected 4 users and 3 tenants."
    others = [(f"user-{number}", 10) for number in (15, 16, 17)]
    assert ranking(found["users"]) == [("heavy", 30), *others]
    assert ranking(found["tenants"]) == [("1", 20), ("2", 20), ("3", 20)]
    assert found["users"]["mostAffected"][0]["failed"] == 30


def test_id_on_an_inner_span_identifies_the_request():
    found = affected_of(shop(lambda _: {}, inner=customers))

    assert found["summary"] == "It affected 4 users and 3 tenants."


@pytest.mark.parametrize(
    "value", ["", "Anonymous", "[redacted]", "****", 0, True, ("a", "b"), "x" * 200]
)
def test_request_with_a_placeholder_makes_the_count_a_lower_bound(value):
    found = affected_of(shop(lambda at_s: {"enduser.id": value if at_s % 2 else "a"}))

    assert found["summary"] == "It affected at least 1 user."
    assert ranking(found["users"]) == [("a", 30)]


def test_user_with_two_spellings_counts_once():
    spellings = [{"user.id": 7}, {"user.id": "7"}, {"user.email": "a@example.com"}]

    found = affected_of(shop(lambda at_s: spellings[at_s % 3]))

    assert found["summary"] == "It affected at least 1 user."
    assert ranking(found["users"]) == [("7", 40)]


def test_trace_with_several_users_in_one_service_names_none():
    spans = shop(lambda _: {"user.id": "a"}, inner=lambda _: {"user.id": "b"})
    assert affected_of(spans) is None


def test_sampled_traces_give_a_lower_bound():
    found = affected_of(shop(customers, weight=4))

    assert found["summary"] == "It affected at least 4 users and at least 3 tenants."


@pytest.fixture
def _few_ids(monkeypatch):
    """Let the incidents of `shop` have too many requests for a list of ids."""
    for module in (affected, affected_users, incident_queries):
        monkeypatch.setattr(module, "MAX_TRACES", 5)


@pytest.mark.usefixtures("_few_ids")
def test_requests_beyond_the_stored_ids_count():
    users = affected_of(shop(customers))["users"]

    assert (users["precision"], users["identifiedRequests"]) == ("exact", 60)
    assert ranking(users) == [("heavy", 30), *((f"user-{n}", 10) for n in (15, 16, 17))]


def test_partly_examined_incident_gives_a_lower_bound(monkeypatch):
    monkeypatch.setattr(trace_values, "MAX_VALUE_ROWS", 10)

    assert affected_of(shop(customers))["users"]["precision"] == "lower_bound"


def _searched(spans, found, key):
    params = {
        "q": found["users"]["mostAffected"][0][key],
        "start": found["startUnixSeconds"],
        "end": found["endUnixSeconds"],
        "limit": 200,
    }
    return query_client(spans).get("/tempo/api/search", params=params).json()["traces"]


@pytest.mark.usefixtures("_few_ids")
@pytest.mark.parametrize("user", [4711, "4711", 2**60 + 1, 'a"\\ } b'])
def test_query_finds_the_affected_traces_of_a_user_on_an_inner_span(user):
    spans = shop(
        lambda _: {}, inner=lambda at_s: {"user.id": "" if at_s % 10 else user}
    )

    found = affected_of(spans)

    assert ranking(found["users"]) == [(str(user), 6)]
    assert len(_searched(spans, found, "traces")) == 6


def test_user_has_separate_queries_for_affected_and_for_failed_requests():
    spans = Recording()
    for at_s in range(500):
        error = "timeout" if 330 <= at_s < 350 else None
        time_s = 3 if at_s in FAULT_S else 0.02
        spans.add("web GET /", at_s, time_s, error=error, facts={"user.id": "a"})

    found = affected_of(spans.batch())

    counts = [
        len(_searched(spans.batch(), found, e)) for e in ("traces", "failedTraces")
    ]
    assert counts == [60, 20]


def _listed(ids, path, **params):
    async def scenario():
        async with watched(shop(ids)) as stack:
            [incident] = await stack.incidents(520)
            app = Starlette(routes=AffectedUsersApi(stack.listing).routes())
            async with checked_client(app) as http:
                url = f"/api/zs/incidents/{incident['id']}/affected/{path}"
                return await http.get(url, params=params)

    return asyncio.run(scenario())


def test_page_continues_the_ranking():
    page = _listed(customers, "users", offset=2).json()

    assert (page["count"], ranking(page)) == (4, [("user-16", 10), ("user-17", 10)])


@pytest.mark.parametrize("group", ["tenants", "others"])
def test_group_without_ids_is_not_found(group):
    assert _listed(lambda _: {"user.id": "a"}, group).status_code == 404


def test_download_has_every_user_as_text():
    names = ["=1+1", " @SUM(A1)", 'a;"b"\n=c', "Zoë", *(f"u{n:02}" for n in range(56))]

    response = _listed(lambda at_s: {"user.id": names[at_s % 60]}, "users/csv")

    head, *rows = csv.reader(io.StringIO(response.content.decode("utf-8-sig")))
    assert head == ["user.id", "affected", "failed"]
    expected = ["'=1+1", "' @SUM(A1)", *names[2:]]
    assert sorted(rows) == sorted([each, "1", "1"] for each in expected)


def test_download_that_would_lack_users_is_refused(monkeypatch):
    monkeypatch.setattr(trace_values, "MAX_VALUE_ROWS", 30)

    assert _listed(customers, "users/csv").status_code == 400


def test_store_without_ids_is_not_searched(monkeypatch):
    async def scenario():
        async with watched(shop(lambda _: {})) as stack:
            [incident] = await stack.incidents(520)
            monkeypatch.delattr(type(stack.store.reader.analysis), "trace_values")
            await stack.listing.add_affected([incident])
            assert "affected" not in incident

    asyncio.run(scenario())


def test_ids_are_not_stored_and_vanish_with_their_spans():
    spans = shop(customers)

    async def scenario():
        async with watched(spans) as stack:
            incident = await incident_of(stack)
            text = "\n".join(
                incident_lines(await stack.body() | {"incidents": [incident]})
            )
            assert "most requests by user.id: heavy (30 affected, 30 failed)" in text
            assert b"heavy" not in stored(stack)

            await erase(stack, traces_of("heavy", spans))

            incident = await incident_of(stack)
            assert incident["affected"]["users"]["count"] == 3
            assert "heavy" not in json.dumps(incident)

    asyncio.run(scenario())


def of_heavy_user(at_s):
    return at_s >= 300 and at_s % 2


def reported(tmp_path, ids, target="slack"):
    """Return the summary and the notifications of an incident in which every other request fails."""

    async def scenario():
        async with notifier(tmp_path, f"{target}: http://127.0.0.1:1/hook\n") as stack:
            await stack.store.write(shop(ids, fails=of_heavy_user, end_s=420))
            stack.clock.now_s = 400
            await stack.tick()
            await stack.tick()
            [incident] = (await stack.listing.incidents((0, 2**63)))["incidents"]
            return incident["summary"], json.dumps(stack.messages)

    return asyncio.run(scenario())


@pytest.mark.parametrize("target", ["webhook", "slack"])
def test_notification_has_counts_and_no_id_even_if_one_is_the_reason(tmp_path, target):
    def ids(at_s):
        return {"user.id": "heavy" if at_s % 2 else "light", "tenant.id": "acme"}

    summary, sent = reported(tmp_path, ids, target)

    assert "user.id = heavy" in summary
    assert "It affected 1 user and 1 tenant." in sent
    assert "user.id = [redacted]" in sent
    assert "heavy" not in sent
    assert "acme" not in sent


def test_notification_masks_a_tenant_that_is_the_reason(tmp_path):
    summary, sent = reported(
        tmp_path, lambda at_s: {"tenant.id": 86420975 if at_s % 2 else 5}, "webhook"
    )

    assert "tenant.id = 86420975" in summary
    assert "tenant.id = [redacted]" in sent
    assert "86420975" not in sent


def test_reason_names_the_identifying_attribute_instead_of_its_copy(tmp_path):
    def ids(at_s):
        user = "heavy" if at_s % 2 else "light"
        return {"user.id": user, "http.request.header.x-user-id": user}

    summary, _ = reported(tmp_path, ids)

    assert "have user.id = heavy" in summary


@pytest.mark.parametrize(
    ("key", "value"), [("app.username", "heavy@x"), ("url.query", "u=Heavy%40x&p=1")]
)
def test_notification_masks_another_attribute_that_contains_an_id(tmp_path, key, value):
    def ids(at_s):
        # The user also makes healthy requests, so the id itself explains less.
        user = "heavy@x" if at_s % 4 else "light@x"
        return {"user.id": user, key: value if at_s % 2 else "other"}

    summary, sent = reported(tmp_path, ids, "webhook")

    assert f"{key} = {value}" in summary
    assert f"{key} = [redacted]" in sent
    assert "heavy" not in sent.lower()


def test_notification_keeps_a_value_that_has_a_short_id_by_chance(tmp_path):
    def ids(at_s):
        return {"user.id": 7, "app.plan": "pro2007" if at_s % 2 else "free"}

    assert "app.plan = pro2007" in reported(tmp_path, ids)[1]


def test_deletion_removes_an_id_that_a_reason_has_stored():
    spans = shop(
        lambda at_s: {"user.id": "heavy" if at_s % 2 else "light"}, fails=of_heavy_user
    )

    async def scenario():
        async with watched(spans) as stack:
            await stack.incidents(520)
            await stack.incidents(2_000)
            assert b"heavy" in stored(stack)

            await erase(stack, traces_of("heavy", spans))
            await stack.incidents(2_100)

            assert b"heavy" not in stored(stack)

    asyncio.run(scenario())


def test_slow_request_is_affected_but_has_not_failed():
    spans = Recording()
    for at_s in range(500):
        spans.add(
            "web GET /", at_s, 0.9 if at_s in FAULT_S else 0.02, facts={"user.id": "a"}
        )

    [user] = affected_of(spans.batch())["users"]["mostAffected"]

    assert (user["affected"], user["failed"]) == (len(FAULT_S), 0)


def test_first_service_of_a_trace_names_its_user():
    spans = [
        Identified(1, 20, "billing", {"user.id": "service-account"}),
        Identified(1, 10, "web", {"user.id": "a"}),
    ]

    assert identities_by_trace(spans, ["user.id"]) == ("user.id", {1: "a"})

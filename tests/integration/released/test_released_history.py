"""The current stack keeps the history of a release that has outlived its spans.

Nothing can be detected again from this data, so ids, causes and figures must stay the same.
"""

import json
import sqlite3
from contextlib import closing
from functools import partial

import pytest

from architecture.repository import ROOT
from kit.export.receiver import Receiver
from kit.processes.namespaces import wait_until
from kit.public_surface import import_tool
from kit.released import RELEASES, wait_for_alert
from kit.stack.deletion import files_with
from zerostate.cli.main import main

pytestmark = pytest.mark.e2e

MONTH_S = 30 * 86_400

FACTS = (
    *("startTimeUnixNano", "effect", "causes", "mechanism", "reasons", "operations"),
    *("affectedRequests", "failedRequests", "path", "example", "series"),
)


@pytest.fixture(
    params=[path for path in RELEASES if (path / "history").exists()],
    ids=lambda release: release.name,
)
def release(request):
    return request.param


@pytest.fixture
def recorded(released):
    return json.loads((released.directory / "history.json").read_text())


@pytest.fixture
def traffic(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "tools/release")
    return import_tool("released_traffic")


def facts_by_id(incidents):
    return {each["id"]: {name: each[name] for name in FACTS} for each in incidents}


def test_incidents_and_acknowledgement_remain_across_restarts(released, recorded):
    expected = facts_by_id(recorded["incidents"])
    (acknowledged,) = (e for e in recorded["incidents"] if "acknowledgement" in e)
    window = {"start": recorded["start_unix_s"], "end": recorded["stopped_unix_s"]}
    assert len(expected) == 3

    for downtime_s in (0, MONTH_S):
        now_s = recorded["stopped_unix_s"] + downtime_s
        with released.incident_stack(now_s, data="history") as stack:
            assert not stack.get("/api/services")["data"]
            listed = stack.get("/api/zs/incidents", **window)["incidents"]
            linked = {key: stack.get(f"/api/zs/incidents/{key}") for key in expected}
            for key, facts in expected.items():
                body = stack.get(f"/api/zs/incidents/{key}", traces="true")
                assert body["operations"] == facts["operations"]
                assert body.get("spansExpired", False) == bool(facts["operations"])

        assert facts_by_id(listed) == facts_by_id(linked.values()) == expected
        if not downtime_s:
            found = linked[acknowledged["id"]]
            assert found["acknowledgement"] == acknowledged["acknowledgement"]


def test_recurring_errors_keep_their_first_occurrence(released, recorded, traffic):
    def first_seen(groups):
        return {e["id"]: (e["firstSeenUnixNano"], e["firstVersion"]) for e in groups}

    now_s = recorded["stopped_unix_s"] + MONTH_S
    start_s = now_s - traffic.TRAFFIC_S
    with released.incident_stack(now_s, data="history") as stack:
        url = stack.ready["otlp_http"]
        traffic.send_slow_database(url, start_s, ["card expired", "shelf is empty"])
        for service in ("till", "florist"):
            traffic.send_deployment(url, start_s, service)
        groups = stack.get("/api/zs/errors", start=start_s, end=now_s)["groups"]

    assert len(groups) == 4
    assert first_seen(groups) == first_seen(recorded["error_groups"])


def test_regrouped_errors_keep_links_and_states_without_their_spans(
    released, recorded, traffic
):
    former_ids = released.change_error_ids("history")
    decided = [each for each in recorded["error_groups"] if each["status"] != "open"]
    assert {each["status"] for each in decided} == {"resolved", "ignored"}

    now_s = recorded["stopped_unix_s"] + MONTH_S
    start_s = now_s - traffic.TRAFFIC_S
    with released.incident_stack(now_s, data="history") as stack:
        url = stack.ready["otlp_http"]
        traffic.send_slow_database(url, start_s, ["card expired", "shelf is empty"])
        for service in ("till", "florist"):
            traffic.send_deployment(url, start_s, service)
        for old in decided:
            link = {"group": former_ids[old["id"]], "start": start_s, "end": now_s}
            [new] = stack.get("/api/zs/errors", **link)["groups"]
            assert new["status"] == old["status"].replace("resolved", "regressed")
            assert new["firstSeenUnixNano"] == old["firstSeenUnixNano"]


def test_queued_notification_is_delivered_once_and_no_other_is_repeated(
    released, recorded, traffic
):
    stopped_s, rules = recorded["stopped_unix_s"], released.directory / "alerts.yaml"
    start_stack = partial(released.incident_stack, data="history")

    with Receiver() as webhook:
        # The group's interval makes the stack look at its fast clock every second.
        rules.write_text(
            f"webhook: {webhook.url}\nnotify: [incidents]\n"
            "groups: [{name: tick, interval: 1s, rules: []}]\n"
        )
        with start_stack(stopped_s, "--alerts", rules) as stack:
            wait_for_alert(webhook, "firing", "florist")
            wait_until(lambda: not stack.get("/api/zs/alerts")["webhook"]["waiting"])
        with start_stack(stopped_s + traffic.TRAFFIC_S, "--alerts", rules) as stack:
            # Once the bakery is reported, the stack has had the time to report all others.
            traffic.send_deployment(stack.ready["otlp_http"], stopped_s, "bakery")
            alerts = wait_for_alert(webhook, "firing", "bakery")

    assert [(each["status"], each["labels"]["service"]) for each in alerts] == [
        ("firing", "florist"),
        ("firing", "bakery"),
    ]
    assert alerts[0]["labels"]["id"] in facts_by_id(recorded["incidents"])


def test_damaged_history_is_kept_and_reported_until_it_is_deleted(
    released, recorded, capsys
):
    data = released.directory / "history"
    window = {"start": recorded["start_unix_s"], "end": recorded["stopped_unix_s"]}
    with closing(sqlite3.connect(data / "incidents.db")) as db, db:
        db.execute("insert into facts values ('changes', 'unreadable', x'00')")
        errors = db.execute("select * from errors").fetchall()

    def back_up(name):
        return main(["backup", str(released.directory / name), "--data", str(data)])

    with released.incident_stack(recorded["stopped_unix_s"], data="history") as stack:
        listed = stack.get("/api/zs/incidents", **window)["incidents"]
        assert facts_by_id(listed) == facts_by_id(recorded["incidents"])
        stack.get("/api/zs/errors", **window)
        with closing(sqlite3.connect(data / "incidents.db")) as db:
            assert db.execute("select * from errors").fetchall() == errors
        assert "incidents.db.damaged-1" in stack.get("/healthz")["warnings"][0]
        assert back_up("incomplete") == 3

        (data / "alerts.db").unlink()  # This stack runs without --alerts.
        delete = ["trace", "delete", "{}", "--yes", "--url", stack.ready["ui"]]
        assert main([*delete, "--history", "--dry-run"]) == main(delete) == 3
        assert "damaged-1 is damaged; to remove it" in capsys.readouterr().err
        assert files_with(data, "price list")
        assert main([*delete, "--history"]) == main(delete) == 0

        for text in ("price list", "GET /books", "query is slow"):
            assert files_with(data, text) == []
        erased = stack.get("/api/zs/incidents", **window)["incidents"]
        assert facts_by_id(erased).keys() == facts_by_id(listed).keys()
        for each in erased:
            assert stack.get(f"/api/zs/incidents/{each['id']}/changes")["complete"]
        assert back_up("complete") == 0

"""The current stack keeps a release's incident links, notifications and triage state.

Summaries and titles are compared only from release 0.5.0 on.
"""

import json
import time
from collections import defaultdict

import httpx
import pytest

from architecture.repository import ROOT
from kit.export.receiver import Receiver
from kit.public_surface import import_tool
from kit.released import RELEASES, wait_for_alert

pytestmark = pytest.mark.e2e

TIMEOUT_S = 60
DAY_S = 86_400

IDLE_S = 400
"""After this time without spans, an incident has ended, but is still recent."""

INCIDENTS = "/api/zs/incidents"


@pytest.fixture(
    params=[path for path in RELEASES if (path / "incidents").exists()],
    ids=lambda release: release.name,
)
def release(request):
    return request.param


@pytest.fixture
def recorded(released):
    return json.loads((released.directory / "incidents.json").read_text())


def recorded_response(recorded, route):
    """Return the path and the body of the only recorded request to `route`."""
    (item,) = (
        (path, body)
        for path, body in recorded["responses"].items()
        if path.partition("?")[0] == route
    )
    return item


def poll(stack, path, holds=lambda _body: True):
    """Return the first successful response that `holds`; detection may take a while."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline_s:
        url = stack.ready["ui"] + path
        response = httpx.get(url, trust_env=False, timeout=TIMEOUT_S)
        if response.is_success and holds(response.json()):
            return response.json()
        time.sleep(0.05)  # another process has no event to wait for
    return pytest.fail(f"{path} still returns {response.status_code}: {response.text}")


def first_cause(incident):
    return incident["causes"][0]["kind"], incident["causes"][0]["name"]


def field_types(value, path=""):
    """Yield the path and the type of every value. All items of an array share a path."""
    yield path, type(value)
    if isinstance(value, dict):
        for key, each in value.items():
            yield from field_types(each, f"{path}.{key}")
    elif isinstance(value, list):
        for each in value:
            yield from field_types(each, f"{path}[]")


def changed_fields(before, after):
    """Return the fields of `before` that `after` lacks, leaves null or gives a new type."""
    old, new = defaultdict(set), defaultdict(set)
    for types, body in ((old, before), (new, after)):
        for path, kind in field_types(body):
            types[path].add(kind)
    null = {type(None)}
    return sorted(
        path
        for path, kinds in old.items()
        if not new[path]
        or (kinds != null and (new[path] == null or not new[path] <= kinds))
    )


@pytest.mark.parametrize(
    ("after", "changed"),
    [
        ({"a": [{"b": 2, "new": 1}], "c": "text"}, []),
        ({"a": [{"b": 2}]}, [".c"]),
        ({"a": [{"b": "2"}], "c": None}, [".a[].b"]),
        ({"a": [{"b": None}], "c": None}, [".a[].b"]),
        ({"a": [], "c": None}, [".a[]", ".a[].b"]),
    ],
)
def test_removed_or_retyped_field_is_detected(after, changed):
    assert changed_fields({"a": [{"b": 1}, {"b": None}], "c": None}, after) == changed


def test_incident_responses_keep_their_fields_and_types(released, recorded):
    path, listing = recorded_response(recorded, INCIDENTS)
    causes = set(map(first_cause, listing["incidents"]))
    links = [f"{INCIDENTS}/{each['id']}" for each in listing["incidents"]]

    def lists_all(body):
        return causes <= set(map(first_cause, body["incidents"]))

    with released.incident_stack(recorded["stopped_unix_s"]) as stack:
        # The changelog has the upgrade step for this field.
        del listing["screenedMinutes"]
        assert changed_fields(listing, poll(stack, path, lists_all)) == []
        for suffix in ("", "/changes"):
            before = [recorded["responses"][link + suffix] for link in links]
            after = [poll(stack, link + suffix) for link in links]
            assert changed_fields(before, after) == [], suffix


@pytest.mark.parametrize(
    "downtime_s", [0, 30 * DAY_S], ids=["at_once", "a_month_later"]
)
def test_incident_links_lead_to_the_same_first_cause(released, recorded, downtime_s):
    _, listing = recorded_response(recorded, INCIDENTS)
    expected = {each["id"]: first_cause(each) for each in listing["incidents"]}
    assert {each["labels"]["id"] for each in recorded["notifications"]} == set(expected)

    with released.incident_stack(recorded["stopped_unix_s"] + downtime_s) as stack:
        causes = {
            key: first_cause(poll(stack, f"{INCIDENTS}/{key}")) for key in expected
        }

    assert causes == expected


def test_error_groups_keep_their_status_and_silences_are_listed(released, recorded):
    def statuses(body):
        return {
            group["message"]: (group["status"], group.get("statusSinceUnixNano"))
            for group in body["groups"]
        }

    errors_path, errors = recorded_response(recorded, "/api/zs/errors")
    silences_path, silences = recorded_response(recorded, "/api/zs/triage/silences")

    with released.incident_stack(recorded["stopped_unix_s"]) as stack:
        assert statuses(poll(stack, errors_path)) == statuses(errors)
        (silence,) = stack.get(silences_path)["silences"]

    assert silence.items() >= silences["silences"][0].items()
    assert errors["statusCounts"] == {"open": 1, "resolved": 1, "ignored": 1}


@pytest.mark.parametrize(
    "release",
    [path for path in RELEASES if (path / "incidents/incidents.db.gz").exists()],
    ids=lambda release: release.name,
)
def test_regrouped_errors_keep_their_links_and_states(released, recorded):
    former_ids = released.change_error_ids("incidents")
    path, errors = recorded_response(recorded, "/api/zs/errors")

    with released.incident_stack(recorded["stopped_unix_s"]) as stack:
        groups = poll(stack, path)["groups"]

    assert {each["id"]: (each["status"], each["formerIds"]) for each in groups} == {
        each["id"]: (each["status"], [former_ids[each["id"]]])
        for each in errors["groups"]
    }


def test_reported_incident_is_resolved_without_being_reported_again(
    released, recorded, monkeypatch
):
    monkeypatch.syspath_prepend(ROOT / "tools/release")
    traffic = import_tool("released_traffic")
    latest = {each["labels"]["id"]: each for each in recorded["notifications"]}
    (firing,) = (each for each in latest.values() if each["status"] == "firing")
    stopped_s, rules = recorded["stopped_unix_s"], released.directory / "alerts.yaml"

    with Receiver() as webhook:
        # The group's interval makes the stack look at its fast clock every second.
        rules.write_text(
            f"webhook: {webhook.url}\nnotify: [incidents]\n"
            "groups: [{name: tick, interval: 1s, rules: []}]\n"
        )
        with released.incident_stack(stopped_s, "--alerts", rules) as stack:
            # The release silenced the kiosk. Once the bakery is reported, the stack has
            # had the time to report every other incident too.
            for service in ("kiosk", "bakery"):
                start_s = recorded["start_unix_s"]
                traffic.send_deployment(stack.ready["otlp_http"], start_s, service)
            alerts = wait_for_alert(webhook, "firing", "bakery")
            assert {each["labels"]["service"] for each in alerts} == {"bakery"}
        # Failures whose data stops are reported as ended only after a day.
        with released.incident_stack(stopped_s + DAY_S + IDLE_S, "--alerts", rules):
            alerts = wait_for_alert(webhook, "resolved", firing["labels"]["service"])

    (resolved,) = (each for each in alerts if each["labels"]["service"] != "bakery")
    for key in ("labels", "fingerprint", "startsAt"):
        assert resolved[key] == firing[key]


@pytest.mark.parametrize(
    "release",
    [
        each
        for each in RELEASES
        if each.name in {"7c9f78f5", "0173489f", "f3e2e934", "405fa10d8"}
    ],
    ids=lambda each: each.name,
)
def test_ended_incidents_keep_their_ids_and_texts(released, recorded):
    path, listing = recorded_response(recorded, INCIDENTS)

    def texts(body):
        ended = (each for each in body["incidents"] if each["status"] == "recovered")
        return {each["id"]: (each["title"], each["summary"]) for each in ended}

    with released.incident_stack(recorded["stopped_unix_s"]) as stack:
        after = poll(stack, path, lambda body: body["complete"])

    assert texts(after) == texts(listing) != {}

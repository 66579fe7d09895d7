"""Stored incidents in real stack processes: crashes, damage, deletion, retention and triage."""

import json
import os
import signal
import sqlite3
import subprocess
import time
from contextlib import closing
from itertools import count

import httpx
import pytest

from kit.clickhouse.process import ClickHouseProcess
from kit.processes import dying_evaluator
from kit.processes.installed import ENVIRONMENT, ZEROSTATE, Stack
from kit.processes.namespaces import wait_until
from kit.processes.stack import StackProcess
from kit.stack.deletion import MARKER, files_with
from kit.stack.incident_traffic import CAUSES, FAULTS, causes_of, export, incidents_at
from kit.stack.traffic import DATABASE, during
from zerostate.cli.main import main

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

_PARTS = ({"length_s": 420}, {"first_s": 420})
"""The second fault spans both exports."""


def _delete(query, url):
    """Delete in the environment of `Stack`, which keeps its token where macOS does."""
    command = ZEROSTATE, "trace", "delete", query, "--yes", "--url", url
    return subprocess.run(
        command, env=ENVIRONMENT, capture_output=True, text=True, check=False
    )


def _fill(data, *faults):
    """Return the incidents of a stack that has evaluated the faults and stopped."""
    with StackProcess(data) as stack:
        export(stack.ready["otlp_http"], *faults)
        incidents = incidents_at(stack.ready["ui"])
        assert stack.end() == (0, "")
    return incidents


def test_incidents_after_a_kill_at_any_write_equal_those_of_an_undisturbed_run(
    tmp_path,
):
    def evaluate(stack, parts):
        incidents = incidents_at(stack.ready["ui"])
        while parts:
            export(stack.ready["otlp_http"], *FAULTS, **parts[0])
            del parts[0]
            incidents = incidents_at(stack.ready["ui"])
        return incidents

    with StackProcess(tmp_path / "undisturbed") as stack:
        expected = evaluate(stack, list(_PARTS))
    assert causes_of(expected) == CAUSES

    for number in count(1):
        data, parts = tmp_path / str(number), list(_PARTS)
        env = {dying_evaluator.FATAL_WRITE_VARIABLE: str(number)}
        with StackProcess(data, env=env, main=dying_evaluator.main) as stack:
            try:
                evaluate(stack, parts)
                break
            except httpx.TransportError:
                assert stack.process.wait(30) == -signal.SIGKILL
        with StackProcess(data) as stack:
            assert evaluate(stack, parts) == expected, f"killed at write {number}"
    assert number > 10


@pytest.mark.parametrize(
    "damage",
    [
        lambda content: content[: len(content) // 2],
        lambda content: content[:50],
        lambda content: b"\xa5" * len(content),
        lambda content: content[:8192] + b"\xa5" * (len(content) - 8192),
    ],
    ids=["half", "part_of_header", "overwritten", "overwritten_after_schema"],
)
def test_damaged_database_is_skipped_by_backup_and_rebuilt(tmp_path, capsys, damage):
    data, copy = tmp_path / "data", tmp_path / "copy"
    expected, path = _fill(data, *FAULTS), data / "incidents.db"
    damaged = damage(path.read_bytes())
    path.write_bytes(damaged)

    assert main(["backup", str(copy), "--data", str(data)]) == 3
    assert "incidents.db: damaged; skipped" in capsys.readouterr().err
    assert list(copy.glob("incidents*")) == []
    assert main(["repair", "--data", str(data)]) == 0
    assert path.read_bytes() == damaged

    with Stack(data) as stack:
        assert incidents_at(stack.urls["ui"]) == expected
        assert stack.get("/healthz")["status"] == "degraded"
        kept = data / "incidents.db.damaged-1"
        # Opening a file updates the counters in SQLite's header.
        assert kept.read_bytes()[100:] == damaged[100:]
        kept.unlink()
        assert stack.get("/healthz")["status"] == "ok"
        stack.press_ctrl_c()
        assert b"rebuilding it" in stack.log.result()


@pytest.mark.parametrize("period_s", [(100, 130), (0, 200)], ids=["fault", "baseline"])
def test_deleted_text_is_in_no_file_and_other_incidents_remain(tmp_path, period_s):
    route = f"GET /{MARKER}"
    with Stack(tmp_path) as stack:
        url = stack.urls["ui"]
        marked = during(*period_s, route=route, version=MARKER)
        export(stack.urls["otlp_http"], *FAULTS, marked)
        assert MARKER in json.dumps(incidents_at(url))
        assert any(name.startswith("incidents.db") for name in files_with(tmp_path))

        query = f'{{ name = "{route}" }}'
        assert _delete(query, url).returncode == 0

        assert files_with(tmp_path) == []
        assert MARKER not in json.dumps(stack.get("/api/zs/incidents", since="1d"))
        assert CAUSES[0] in causes_of(incidents_at(url))


def _wait_until_spans_expire(stack):
    wait_until(lambda: not stack.get("/api/v3/services").get("services"), 300)


def test_keep_expires_incidents_and_their_text(tmp_path):
    assert _fill(tmp_path, *FAULTS, during(0, 600, route=MARKER))

    with Stack(tmp_path, "--keep", "1s") as stack:
        _wait_until_spans_expire(stack)
        wait_until(lambda: not incidents_at(stack.urls["ui"]))
        # An idle stack must not need a restart to remove expired text from its files.
        wait_until(lambda: not files_with(tmp_path), 150)


def test_keep_incidents_outlasts_spans_and_is_saved(tmp_path):
    data, copy = tmp_path / "data", tmp_path / "copy"
    expected = _fill(data, *FAULTS)

    with Stack(data, "--keep", "1s", "--keep-incidents", "1d") as stack:
        url = stack.urls["ui"]
        _wait_until_spans_expire(stack)

        def is_reported():
            incidents_at(url)
            return (
                "incidents.db holds incidents whose spans have expired"
                in _delete("{}", url).stderr
            )

        wait_until(is_reported)
        assert incidents_at(url) == expected
        assert stack.get(f"/api/zs/incidents/{expected[0]['id']}/changes")["complete"]
        assert main(["backup", str(copy), "--data", str(data)]) == 0

    with StackProcess(copy) as stack:
        assert incidents_at(stack.ready["ui"]) == expected
        assert stack.get("/api/zs/about")["settings"]["keepIncidentsSeconds"] == 86_400
    with StackProcess(copy, env={"ZEROSTATE_KEEP_INCIDENTS": "default"}) as stack:
        wait_until(lambda: not incidents_at(stack.ready["ui"]))


def test_read_only_stack_changes_no_byte_after_a_kill(tmp_path):
    with StackProcess(tmp_path) as stack:
        export(stack.ready["otlp_http"], *FAULTS)
        expected = incidents_at(stack.ready["ui"])
        stack.kill()
    assert (tmp_path / "incidents.db-wal").stat().st_size

    def contents():
        return {
            path: path.is_file() and path.read_bytes() for path in tmp_path.rglob("*")
        }

    before = contents()
    with Stack(tmp_path, "--read-only") as stack:
        assert incidents_at(stack.urls["ui"]) == expected
        stack.press_ctrl_c()
    assert contents() == before


def test_accepted_incident_ends_is_audited_and_stays_accepted(tmp_path, capsys):
    data, audit = tmp_path / "data", tmp_path / "audit"
    faults = during(100, 130, cache=2_500), during(400, 600, query_fails=True)
    env = {"ZEROSTATE_AUDIT_LOG": str(audit)}
    with StackProcess(data, env=env) as stack:
        url = stack.ready["ui"]
        export(stack.ready["otlp_http"], *faults, start_s=time.time() - 600)
        ongoing, ended = incidents_at(url)
        assert (causes_of([ongoing]), ongoing["status"]) == ([DATABASE], "ongoing")
        assert stack.get("/healthz")["ongoingIncidents"] == 1
        assert "\nzerostate_ongoing_incidents 1.0\n" in httpx.get(f"{url}/metrics").text

        now_s = int(time.time())
        view = {
            "start": f"{now_s - 3600}000000",
            "end": f"{now_s}000000",
            "maxAge": "60s",
        }
        assert stack.get("/api/zs/incidents", **view)["incidents"][0] == ongoing

        assert main(["incidents", ended["id"], "--url", url]) == 0
        shown = capsys.readouterr().out
        assert ended["id"] in shown
        assert ongoing["id"] not in shown
        assert main(["incidents", "0" * 16, "--url", url]) != 0
        assert "no incident has the id" in capsys.readouterr().err

        for key, message in (
            (ended["id"], "already ended"),
            ("0" * 16, "no such incident"),
            ("../x", "invalid incident id"),
        ):
            assert main(["incidents", "--accept", key, "--url", url]) != 0
            assert message in capsys.readouterr().err
        assert main(["incidents", "--accept", ongoing["id"], "--url", url]) == 0

        wait_until(lambda: incidents_at(url)[0]["status"] == "became_baseline")
        assert stack.get("/api/zs/incidents", **view)["incidents"] == incidents_at(url)
        assert stack.get("/healthz")["ongoingIncidents"] == 0
        stack.kill()
    (entry,) = map(json.loads, (audit / "triage.jsonl").read_text().splitlines())
    assert (entry["incident"], entry["state"]) == (ongoing["id"], "accepted")

    for path in data.glob("incidents.db*"):
        path.unlink()
    with StackProcess(data) as stack:
        statuses = [each["status"] for each in incidents_at(stack.ready["ui"])]
        assert statuses == ["became_baseline", "recovered"]


def test_acceptance_takes_effect_at_once(tmp_path):
    now_s = int(time.time())
    with StackProcess(tmp_path) as stack:
        fault = during(400, 600, query_fails=True)
        export(stack.ready["otlp_http"], fault, start_s=now_s - 600)
        [incident] = incidents_at(stack.ready["ui"])

        url = f"{stack.ready['ui']}/api/zs/triage/incidents/{incident['id']}/accept"
        accepted = httpx.post(url, timeout=60).raise_for_status().json()

        assert accepted["status"] == "became_baseline"


def test_accepting_needs_the_triage_permission(tmp_path, capsys):
    tokens = []
    for name, *flags in (("reader", "--read"), ("operator", "--read", "--triage")):
        assert (
            main(["token", "add", name, *flags, "--json", "--data", str(tmp_path)]) == 0
        )
        tokens.append(json.loads(capsys.readouterr().out)["token"])

    with StackProcess(tmp_path, env={"ZEROSTATE_REQUIRE_TOKENS": "1"}) as stack:
        url = f"{stack.ready['ui']}/api/zs/triage/incidents/{'0' * 16}/accept"
        responses = [
            httpx.post(url, headers={"Authorization": f"Bearer {each}"})
            for each in tokens
        ]

    assert [each.status_code for each in responses] == [403, 404]


def test_failing_evaluator_degrades_health_and_claims_nothing(tmp_path, capsys):
    with closing(sqlite3.connect(tmp_path / "incidents.db")) as db:
        db.execute("pragma user_version = 99")

    with StackProcess(tmp_path) as stack:
        url = stack.ready["ui"]
        assert main(["incidents", "--url", url]) == 0
        health, metrics = stack.get("/healthz"), httpx.get(f"{url}/metrics").text

    assert capsys.readouterr().out.startswith("Incidents cannot be evaluated")
    assert health["status"] == "degraded"
    assert "newer version" in health["warnings"][0]
    assert (
        health["incidentEvaluator"]["failures"]
        == health["incidentEvaluator"]["rounds"]
        > 0
    )
    assert "\nzerostate_incident_evaluator_failures_total 0.0\n" not in metrics
    assert "\nzerostate_incident_evaluator_failures_total " in metrics


def test_clickhouse_stacks_that_share_a_directory_agree(tmp_path, capsys):
    data = tmp_path / "data"
    with ClickHouseProcess(tmp_path / "clickhouse") as server:
        env = os.environ | {
            "ZEROSTATE_STORE": server.url("traces"),
            "ZEROSTATE_KEEP_INCIDENTS": "90d",
        }
        with (
            StackProcess(data, env=env) as first,
            StackProcess(data, env=env) as second,
        ):
            export(first.ready["otlp_http"], *FAULTS)
            urls = [each.ready["ui"] for each in (first, second)]
            wait_until(
                lambda: all(causes_of(incidents_at(url)) == CAUSES for url in urls)
            )
            assert incidents_at(urls[0]) == incidents_at(urls[1])
            assert (
                main(
                    ["trace", "delete", '{ name = "none" }', "--yes", "--url", urls[1]]
                )
                == 3
            )
            assert "belongs to another stack" in capsys.readouterr().err
            assert "another stack uses it" in second.end()[1]
            assert "another stack uses it" not in first.end()[1]

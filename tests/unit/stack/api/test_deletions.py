"""The deletion routes, and the commands that use them."""

import io
import json
from contextlib import asynccontextmanager

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.deletion import MARKER, QUERY, call
from kit.stack.spans import trace_id
from kit.stack.temp_store import open_store
from kit.stack.tokens import tokens_of
from zerostate.cli.main import main
from zerostate.cli.query import QueryClient
from zerostate.cli.trace import deletion as command
from zerostate.errors import ConfigError
from zerostate.stack.api.native import deletions
from zerostate.stack.api.native.deletions import DeletionsApi
from zerostate.stack.app.deletion_steps import unused_files
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.running import RunningSpans
from zerostate.stack.running.table import SpanReport
from zerostate.stack.ui import AccessGuard

TRACES, LOGS = "/api/zs/delete/preview/traces", "/api/zs/delete/preview/logs"


@pytest.fixture(scope="module")
def app():
    running = RunningSpans()
    for number, text in ((8, MARKER), (9, "bob")):
        key, payload = (trace_id(number), bytes(8)), call(number, text)[0].payload
        running.report(SpanReport(key, payload, "web", 1, 0, running.clock.wall_ns()))
    store = open_store(*call(1, "ann"), *call(2, MARKER), *call(3, MARKER, 60_000))
    return Starlette(routes=DeletionsApi(store, running, None, list).routes())


@pytest.mark.parametrize(
    ("body", "numbers"),
    [
        ({"query": QUERY}, {2, 3, 8}),
        ({"query": f"{QUERY} > {{ }}"}, {2, 3}),
        ({"query": "{ } | count() = 1"}, {8, 9}),
        ({"query": command.traceql_of(trace_id(1).hex())}, {1}),
        ({"query": QUERY, "end": "2001-01-01T00:00:00Z"}, set()),
    ],
)
def test_preview_covers_all_time_and_running_spans(app, body, numbers):
    preview = AppClient(app).post(TRACES, json=body).json()

    assert {int(key, 16) for key in preview["keys"]} == numbers
    assert {int(row["traceId"], 16) for row in preview["sample"]} == numbers
    assert (preview["count"], preview["truncated"]) == (len(numbers), False)


def test_preview_above_the_limit_is_marked(app, monkeypatch):
    monkeypatch.setattr(deletions, "MAX_KEYS", 2)

    preview = AppClient(app).post(TRACES, json={"query": QUERY}).json()

    assert (len(preview["keys"]), preview["truncated"]) == (2, True)


@pytest.mark.parametrize(
    ("path", "body", "message"),
    [
        (TRACES, {}, "'query' is required"),
        (TRACES, [], "must be a JSON object"),
        (TRACES, {"query": "{} | rate()"}, "got a metrics query"),
        (TRACES, {"query": "{} ->> {}"}, "link operators"),
        (TRACES, {"query": "{}", "service": "a"}, "'service' is not supported"),
        (f"{TRACES}?since=1h", {"query": "{}"}, "'since' is not supported"),
        (TRACES, {"query": "{}", "since": ""}, "must be a non-empty string"),
        (LOGS, {}, "specify words"),
        (LOGS, {"words": '""', "service": "a"}, "must not be empty"),
        (LOGS, {"words": "a", "exclude": '""'}, "must not be empty"),
        (LOGS, {"words": "a", "logger": ""}, "must be a non-empty string"),
        (LOGS, {"words": "a", "service": ""}, "must be a non-empty string"),
        ("/api/zs/delete", {}, "must list the keys"),
        ("/api/zs/delete", {"history": "no"}, "true or false"),
        ("/api/zs/delete", {"traces": ["ab"]}, "32 hex digits"),
        ("/api/zs/delete", {"traces": ["a" * 32]}, "--read-only"),
    ],
)
def test_request_that_could_delete_too_much_or_too_little_is_rejected(
    app, path, body, message
):
    response = AppClient(app).post(path, json=body)

    assert response.status_code == 400
    assert message in response.json()["error"]["message"]


@pytest.mark.threat("deletion")
def test_every_deletion_route_needs_the_delete_permission(app):
    guard = AccessGuard(app, host="0.0.0.0", tokens=tokens_of("s", "read", "write"))
    client, headers = AppClient(guard), {"Authorization": "Bearer s"}

    statuses = {client.post(r.path, headers=headers).status_code for r in app.routes}

    assert statuses == {403}


@pytest.fixture
def run_command(monkeypatch):
    """Run the command against a stack with two rounds of matches; return the deleted keys."""

    def run(typed=None, unsearched=(), **options):
        rounds, deleted = [["a" * 32], ["b" * 32]], []

        def respond(request):
            common = {"unsearched": list(unsearched)}
            if request.url.path == TRACES:
                fields = {"keys": rounds[0], "truncated": len(rounds) > 1, "sample": []}
                return httpx.Response(200, json=common | fields | {"count": 1})
            if request.method == "POST":
                deleted.extend(json.loads(request.content)["traces"])
            else:
                rounds.pop(0)
            status = {"id": "1", "complete": request.method == "GET", "problem": ""}
            return httpx.Response(200, json=common | status)

        @asynccontextmanager
        async def open_query(url, **_options):
            transport = httpx.MockTransport(respond)
            async with httpx.AsyncClient(transport=transport, base_url=url) as client:
                yield QueryClient(client, url)

        stdin = io.StringIO(typed)
        stdin.isatty = lambda: typed is not None
        monkeypatch.setattr("sys.stdin", stdin)
        monkeypatch.setattr(command, "open_query", open_query)
        options = dict.fromkeys(("is_confirmed", "is_dry_run", "as_json")) | options
        code = command.delete("traces", {}, url="http://127.0.0.1", **options)
        return code, [key[0] for key in deleted]

    return run


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"is_confirmed": True}, (0, ["a", "b"])),
        ({"is_confirmed": True, "is_dry_run": True}, (0, [])),
        ({"is_confirmed": True, "unsearched": ["x is damaged"]}, (3, ["a", "b"])),
        ({"typed": "y\nYes\n"}, (0, ["a", "b"])),
        ({"typed": "y\n\n"}, (1, ["a"])),
        ({"typed": ""}, (1, [])),
    ],
)
def test_command_deletes_only_confirmed_rounds(run_command, options, expected):
    assert run_command(**options) == expected


def test_command_without_a_terminal_requires_yes(run_command):
    with pytest.raises(ConfigError, match="--yes"):
        run_command()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--delete", "a", "--service", ""], "--service: an empty value"),
        (["--delete", "a", "--logger", ""], "--logger: an empty value"),
        (["--delete", "a", "--exclude", ""], "--exclude: an empty word"),
        (["--delete", "a", "-C", "1"], "--context cannot be combined"),
        (["--delete", "", "--service", "a"], "an empty word"),
        (["--delete", "a", "--limit", "100"], "cannot be combined"),
        (["--delete", "--tag", "a=1", "--tag", "a=2"], "only one --tag"),
        (["--tag", "a=1", "--tag", "a=2"], "'a' has several values"),
        (["--tag", "a=1", "--tag", "a=1"], "require --delete"),
        (["a"], "require --delete"),
    ],
)
def test_logs_command_rejects_filters_that_it_would_ignore(capsys, arguments, message):
    assert main(["logs", *arguments, "--yes", "--url", "http://127.0.0.1:1"]) == 2
    assert message in capsys.readouterr().err


def test_files_that_the_stack_does_not_open_are_reported(tmp_path):
    (tmp_path / "catalog.db").touch()
    assert not list(unused_files(StackConfig(data_dir=tmp_path), None))

    (tmp_path / "alerts.db").touch()
    store = StoreAddress.parse("clickhouse://127.0.0.1/otel")
    alerts, spans = unused_files(StackConfig(data_dir=tmp_path, store=store), None)

    assert "without --alerts" in alerts
    assert "before --store" in spans

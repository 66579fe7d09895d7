"""Saved destinations with a real receiver, the CLI and the stack's process."""

import asyncio
import io
import json
import stat
from contextlib import closing

import httpx
import pytest

from kit.clickhouse.process import ClickHouseProcess
from kit.closed_port import UNREACHABLE_ADDRESS
from kit.page.spans import send
from kit.processes.stack import StackProcess
from kit.stack.chat_server import REPLY, SECRET, chat_server
from kit.stack.spans import T0_NS, of_service, span
from zerostate.cli.main import main
from zerostate.clock import SystemClock
from zerostate.stack.alerts.addresses import checked_destination, pasted_destination
from zerostate.stack.alerts.saved_destinations import SavedDestinations
from zerostate.stack.alerts.state_store import AlertStateStore
from zerostate.stack.alerts.transports import webhook
from zerostate.stack.alerts.transports.trial import send_tests
from zerostate.stack.otlp import Event, SpanKind


@pytest.fixture
def chat():
    with chat_server() as server:
        yield server


def problem_of(url, kind="slack"):
    destination = pasted_destination(url, kind)
    [problem] = asyncio.run(send_tests([destination], "", SystemClock()))
    return problem


@pytest.mark.parametrize(
    ("status", "explanation"),
    [
        (307, "HTTP 307: redirects are not followed"),
        (400, "HTTP 400: the receiver rejected the message"),
        (404, "HTTP 404: the address is incomplete"),
        (500, "HTTP 500: the receiver has an internal error"),
        (None, "the response is not HTTP"),
    ],
)
@pytest.mark.threat("request-forgery")
def test_failed_test_quotes_neither_the_response_nor_the_address(
    chat, status, explanation
):
    chat.status = status

    problem = problem_of(chat.url.replace("//", f"//user:{SECRET}@"))

    assert explanation in problem
    assert REPLY not in problem
    assert SECRET not in problem
    assert len(chat.requests) == 1


@pytest.mark.parametrize("status", [401, 403])
def test_refusal_of_ntfy_names_the_forms_of_credentials(chat, status):
    chat.status = status

    problem = problem_of(chat.url, "ntfy")

    assert all(each in problem for each in ("USER:PASSWORD@", ":TOKEN@", "?auth="))
    assert "?auth=" not in problem_of(chat.url)


def test_failed_connection_is_explained():
    assert "was refused" in problem_of(f"http://{UNREACHABLE_ADDRESS}/a")


@pytest.mark.threat("request-forgery")
def test_name_that_resolves_to_a_forbidden_address_receives_nothing(chat, monkeypatch):
    monkeypatch.setattr(webhook, "is_forbidden", lambda host: host == "127.0.0.1")

    assert "link-local" in problem_of(chat.url.replace("127.0.0.1", "localhost"))
    assert chat.requests == []


def test_destination_is_added_restored_from_a_backup_notified_and_removed(
    chat, tmp_path, capsys, monkeypatch
):
    printed = []

    def alerts(stack, *words, code=0):
        assert main(["alerts", *words, "--url", stack.ready["ui"]]) == code
        printed.append("".join(capsys.readouterr()))
        return printed[-1]

    data, copy = tmp_path / "data", tmp_path / "copy"
    with StackProcess(data) as stack:
        assert "zerostate alerts add" in alerts(stack, "list")
        assert "cannot detect" in alerts(stack, "add", chat.url, code=2)
        chat.status = 404
        assert "not saved" in alerts(stack, "add", chat.url, "--kind", "slack", code=3)
        assert "no destinations" in alerts(stack, "destinations")
        chat.status = 200
        monkeypatch.setattr("sys.stdin", io.StringIO(f"{chat.url}\n"))
        assert "Saved as saved-slack-1" in alerts(stack, "add", "--kind", "slack")
        assert "already" in alerts(stack, "add", chat.url, "--kind", "slack")
        assert main(["backup", str(copy), "--data", str(data)]) == 0
        stack.kill()
    assert stat.S_IMODE((copy / "destinations.json").stat().st_mode) == 0o600
    with StackProcess(data) as stack:
        assert "saved-slack-1" in alerts(stack, "destinations")
    with StackProcess(copy) as stack:
        assert "accepted" in alerts(stack, "test")
        [listed] = json.loads(alerts(stack, "destinations", "--json"))["destinations"]
        assert (listed["host"], bool(listed["lastDelivery"])) == (chat.host, True)
        printed.append(httpx.get(f"{stack.ready['ui']}/metrics").text)
        assert "expected the name" in alerts(stack, "remove", chat.url, code=2)
        assert "Removed" in alerts(stack, "remove", "saved-slack-1")
        printed.append(stack.end()[1])

    assert SECRET not in "".join(printed) + (copy / "destinations.json").read_text()


def failure(trace, kind):
    event = Event(T0_NS, "exception", (("exception.type", kind),))
    failed = span(trace, 1, "GET /", kind=SpanKind.SERVER, error=True, events=(event,))
    return of_service("shop", failed)


@pytest.mark.slow  # A new error waits 45 s for an incident that explains it.
def test_first_saved_destination_receives_new_errors_but_no_history(chat, tmp_path):
    with StackProcess(tmp_path) as stack:
        send(stack, failure(1, "OldError"), ago_min=40)
        send(stack, failure(2, "FreshError"))
        assert len(stack.get("/api/zs/errors")["groups"]) == 2
        url = "--url", stack.ready["ui"]

        assert main(["alerts", "add", chat.url, "--kind", "slack", *url]) == 0

        assert chat.wait_for("FreshError").endswith(SECRET)
    assert "OldError" not in str(chat.requests)


@pytest.mark.slow
def test_destination_of_a_stack_with_clickhouse_is_backed_up(chat, tmp_path):
    data, copy = tmp_path / "data", tmp_path / "copy"
    with ClickHouseProcess(tmp_path / "clickhouse") as server:
        env = {"ZEROSTATE_STORE": server.url("traces")}
        with StackProcess(data, env=env) as stack:
            url = "--url", stack.ready["ui"]
            assert main(["alerts", "add", chat.url, "--kind", "ntfy", *url]) == 0
            assert main(["backup", str(copy), "--data", str(data)]) == 0
        with StackProcess(copy, env=env) as stack:
            assert main(["alerts", "test", "--url", stack.ready["ui"]]) == 0

    assert [path for path, _ in chat.requests] == ["/hooks/"] * 2


def test_stack_that_cannot_notify_is_degraded(chat, tmp_path):
    SavedDestinations(tmp_path).add(
        checked_destination("slack", "saved-slack-1", chat.url)
    )
    with closing(AlertStateStore(tmp_path)), StackProcess(tmp_path) as stack:
        health = stack.get("/healthz")

    assert health["status"] == "degraded"
    assert "sends no notifications" in str(health["warnings"])


def test_save_names_the_twin_for_one_environment(chat, tmp_path, capsys):
    rules = tmp_path / "alerts.yaml"
    rules.write_text(f"slack: {{url: '{chat.url}', environment: prod}}")
    with StackProcess(tmp_path / "data", env={"ZEROSTATE_ALERTS": str(rules)}) as stack:
        url = "--url", stack.ready["ui"]
        assert main(["alerts", "add", chat.url, "--kind", "slack", *url]) == 0

    assert "same address (slack for prod)" in capsys.readouterr().out

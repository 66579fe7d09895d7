"""The audit log, alert links and backups of a running stack."""

import json
import queue
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import grpc
import httpx
import pytest

from kit.processes.stack import StackProcess
from zerostate.cli.main import main
from zerostate.stack.access.token_file import add_token
from zerostate.stack.access.tokens import INACTIVE_TOKENS_FILE, TOKENS_FILE, Tokens
from zerostate.stack.alerts.notifications import Notification
from zerostate.stack.alerts.state_store import AlertStateStore

pytestmark = pytest.mark.e2e

PUBLIC_URL = "https://ops.example:8443/traces"
EXPORT = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
NOTIFICATION = Notification(
    status="firing",
    labels={"alertname": "Down"},
    annotations={},
    starts_ns=1,
    ends_ns=0,
)


@pytest.fixture
def webhook():
    """Yield the URL of a webhook that is overloaded, and a queue of its payloads."""
    payloads = queue.Queue()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            payloads.put(
                json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            )
            self.send_error(503)

        def log_message(self, *_arguments):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", payloads
        server.shutdown()


def queue_notification(data):
    store = AlertStateStore(data)
    store.record("rule", {}, [NOTIFICATION])
    store.close()


def queued(data):
    store = AlertStateStore(data)
    store.close()
    return list(store.notifications.values())


def test_alert_links_use_public_url_and_locked_state_is_backed_up(tmp_path, webhook):
    (url, payloads), data, rules = webhook, tmp_path / "data", tmp_path / "alerts.yaml"
    rule = {"alert": "Errors", "expr": "{ status = error } | rate() > 1"}
    rules.write_text(
        json.dumps({"webhook": url, "groups": [{"name": "a", "rules": [rule]}]})
    )
    queue_notification(data)
    env = {"ZEROSTATE_PUBLIC_URL": f"{PUBLIC_URL}/"}
    with StackProcess(data, "--alerts", str(rules), env=env):
        payload = payloads.get(timeout=30)
        assert main(["backup", str(tmp_path / "copy"), "--data", str(data)]) == 0
    assert payload["externalURL"] == PUBLIC_URL
    assert payload["alerts"][0]["generatorURL"] == f"{PUBLIC_URL}/alerts"
    assert queued(tmp_path / "copy") == [NOTIFICATION]


def test_backup_without_local_traces_has_tokens_and_alert_state(tmp_path, capsys):
    data, copy = tmp_path / "data", tmp_path / "copy"
    secret = add_token(data, "anna", ["read"])
    queue_notification(data)
    assert main(["backup", str(copy), "--data", str(data), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["has_traces"] is False
    assert main(["token", "restore", "anna", "--data", str(copy)]) == 0
    assert Tokens(copy / TOKENS_FILE).find(secret).name == "anna"
    assert queued(copy) == [NOTIFICATION]


@pytest.mark.threat("old-token")
def test_restored_backup_accepts_only_restored_tokens(tmp_path, capsys):
    data, first, copy = tmp_path / "data", tmp_path / "first", tmp_path / "copy"
    secrets = [add_token(data, name, ["read"]) for name in ("kept", "revoked")]
    assert main(["backup", str(first), "--data", str(data)]) == 0
    # Inactive tokens survive a further backup.
    assert main(["backup", str(copy), "--data", str(first)]) == 0

    def token(*words):
        return main(["token", *words, "--data", str(copy)])

    with StackProcess(copy, env={"ZEROSTATE_REQUIRE_TOKENS": "1"}) as stack:

        def statuses():
            url = f"{stack.ready['ui']}/api/services"
            headers = [{}, *({"Authorization": f"Bearer {s}"} for s in secrets)]
            return [httpx.get(url, headers=each).status_code for each in headers]

        assert statuses() == [401, 401, 401]
        assert token("restore", "kept", "unknown") == 2
        assert token("restore", "kept") == token("list") == 0
        assert "revoked (inactive)" in capsys.readouterr().out
        assert statuses() == [401, 200, 401]
        assert token("revoke", "kept") == token("revoke", "revoked") == 0
        assert token("restore", "kept") == token("restore", "revoked") == 2
        assert "zerostate token restore" in stack.end()[1]


def test_backup_rolls_back_unfinished_alert_transaction(tmp_path):
    data = tmp_path / "data"
    queue_notification(data)
    store = AlertStateStore(data)
    # A tiny cache spills the uncommitted rows to the file.
    store._db.executescript(
        "pragma cache_size=1; begin; delete from notice;"
        "insert into notice values(7, zeroblob(1000000))"
    )
    assert (data / "alerts.db").stat().st_size > 500_000
    assert main(["backup", str(tmp_path / "copy"), "--data", str(data)]) == 0
    store.close()
    assert queued(tmp_path / "copy") == [NOTIFICATION]


def test_backup_reports_damaged_alert_state_and_lost_catalog(tmp_path, capsys):
    data = tmp_path / "data"
    add_token(data, "anna", ["read"])
    (data / "alerts.db").write_bytes(b"damaged" * 100)
    assert main(["backup", str(tmp_path / "a"), "--data", str(data)]) == 3
    assert [path.name for path in (tmp_path / "a").iterdir()] == [INACTIVE_TOKENS_FILE]
    (data / "000000000001.parquet").touch()
    assert main(["backup", str(tmp_path / "b"), "--data", str(data)]) != 0
    assert "is missing; run" in capsys.readouterr().err


def test_receivers_ignore_user_header_and_audit_failures(tmp_path):
    env = {
        "ZEROSTATE_PUBLIC_URL": PUBLIC_URL,
        "ZEROSTATE_USER_HEADER": "X-User",
        "ZEROSTATE_TRUSTED_PROXIES": "127.0.0.1",
        "ZEROSTATE_REQUIRE_TOKENS": "1",
        "ZEROSTATE_AUDIT_LOG": str(tmp_path / "audit"),
    }
    with (
        StackProcess(tmp_path / "data", env=env) as stack,
        httpx.Client(headers={"x-user": "anna"}, trust_env=False) as http,
        grpc.insecure_channel(stack.ready["otlp_grpc"]) as channel,
    ):
        assert http.get(f"{stack.ready['ui']}/api/v3/services").is_success
        export = http.post(f"{stack.ready['otlp_http']}/v1/traces", json={})
        assert export.status_code == 401
        with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
            channel.unary_unary(EXPORT)(b"", metadata=[("x-user", "anna")], timeout=30)
        assert stack.end()[0] == 0
    lines = (tmp_path / "audit" / "failures.jsonl").read_text().splitlines()
    first, at_shutdown = map(json.loads, lines)
    assert (first["peer"], first["reason"]) == ("127.0.0.1", "missing or invalid token")
    assert at_shutdown["repeats"] == 1

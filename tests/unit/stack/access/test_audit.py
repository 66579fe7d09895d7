import json
import shutil

import httpx
import pytest
from starlette.responses import PlainTextResponse

from kit.stack.tokens import tokens_of
from zerostate.errors import ConfigError, StoreUnavailableError
from zerostate.stack.access import audit, audit_file
from zerostate.stack.access.audit import AuditLog, record_deletion
from zerostate.stack.access.tokens import session_of
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.ui import AccessGuard

SECRET = "correct-horse"
BEARER = {"authorization": f"Bearer {SECRET}"}
HTML = {"accept": "text/html"}


async def app(scope, receive, send):
    if scope["path"] == "/api/zs/delete":
        record_deletion(scope, traces=3)
    await PlainTextResponse("data")(scope, receive, send)


@pytest.fixture
def log(tmp_path):
    return AuditLog(tmp_path)


def client(log, *permissions):
    tokens = tokens_of(SECRET, *permissions)
    guard = AccessGuard(app, host="127.0.0.1", tokens=tokens, audit=log)
    transport = httpx.ASGITransport(guard, client=("192.0.2.1", 1))
    return httpx.AsyncClient(transport=transport, base_url="http://ops.example")


def entries(directory, name):
    lines = (directory / f"{name}.jsonl").read_text("ascii").splitlines()
    return [json.loads(line) for line in lines]


@pytest.mark.threat("audit-log")
async def test_audit_log_records_events_without_secrets(log, tmp_path):
    text = '{ span.user = "Zoë\n\x1b[2J" }'
    async with client(log) as http:
        await http.get("/search", headers=HTML)
        await http.post("/search", data={"token": "mistyped-secret"}, headers=HTML)
        await http.get("/search", params={"token": SECRET})
        await http.get("/tempo/api/search", params={"q": text, "token": SECRET})
        await http.get("/static/page.js")
        await http.post("/api/zs/delete")
    actor = {"token": "anna", "peer": "192.0.2.1"}
    assert [row["reason"] for row in entries(tmp_path, "failures")] == ["invalid token"]
    [sign_in], [deletion] = (
        entries(tmp_path, name) for name in ("sign-ins", "deletions")
    )
    assert sign_in.items() >= actor.items()
    assert deletion.items() >= (actor | {"traces": 3}).items()
    query, _ = entries(tmp_path, "queries")
    assert query.items() >= (actor | {"parameters": {"q": [text]}}).items()
    written = "".join(path.read_text() for path in tmp_path.iterdir())
    for secret in (SECRET, session_of(SECRET), "mistyped-secret"):
        assert secret not in written


async def test_deletion_requires_delete_permission(log, tmp_path):
    async with client(log, "read", "write") as http:
        assert (await http.post("/api/zs/delete", headers=BEARER)).status_code == 403
    [failure] = entries(tmp_path, "failures")
    assert (failure["token"], failure["reason"]) == ("anna", "no delete permission")
    assert entries(tmp_path, "deletions") == []


async def test_polling_is_counted_in_one_entry(log, tmp_path):
    async with client(log) as http:
        for start in range(20):
            await http.get(f"/api/zs/logs?words=a&start={start}", headers=BEARER)
        await http.get("/api/zs/logs?words=b", headers=BEARER)
    assert len(entries(tmp_path, "queries")) == 2
    log.flush()
    log.flush()
    _, _, repeats = entries(tmp_path, "queries")
    assert repeats["repeats"] == 19
    assert repeats["parameters"] == {"words": ["a"], "start": ["19"]}


def test_distinct_queries_are_all_recorded_beyond_tracking_limit(
    log, tmp_path, monkeypatch
):
    monkeypatch.setattr(audit, "MAX_TRACKED", 3)
    for number in range(20):
        log.query({}, {"method": "GET", "path": f"/{number // 2}", "query_string": b""})
    log.flush()
    rows = entries(tmp_path, "queries")
    assert {row["path"] for row in rows} == {f"/{number}" for number in range(10)}
    assert sum(row.get("repeats", 1) for row in rows) == 20


def test_long_query_is_truncated_and_marked(log, tmp_path):
    log.query({}, {"method": "GET", "path": "/", "query_string": b"q=" + b"x" * 60_000})
    [entry] = entries(tmp_path, "queries")
    assert entry["truncated"]
    assert len(entry["parameters"]["q"][0]) == audit.MAX_TEXT_CHARS


def test_proxy_session_is_one_sign_in_until_an_idle_interval(log, tmp_path):
    for _ in range(3):
        log.sign_in({"user": "anna"})
        log.sign_in({"user": "anna"})
        log.flush()
    assert len(entries(tmp_path, "sign-ins")) == 1
    log.flush()
    log.sign_in({"user": "anna"})
    assert len(entries(tmp_path, "sign-ins")) == 2


@pytest.mark.threat("audit-log")
def test_flood_of_failures_is_counted_in_few_entries(log, tmp_path):
    for number in range(5_000):
        log.failure(
            {"peer": "10.0.0.5", "client": f"2001:db8::{number}"}, "invalid token"
        )
    log.failure({"token": "shop", "peer": "192.0.2.1"}, "expired token")
    log.flush()
    rows = entries(tmp_path, "failures")
    assert len(rows) == audit.MAX_FAILURES + 3
    assert sum(row.get("repeats", 1) for row in rows) == 5_001
    assert [row["token"] for row in rows if "token" in row] == ["shop"]


@pytest.mark.threat("audit-log")
def test_rotation_bounds_size_and_displaces_no_other_events(log, tmp_path, monkeypatch):
    monkeypatch.setattr(audit_file, "MAX_FILE_BYTES", 500)
    log.change("deletion", {"traces": 1})
    for number in range(100):
        log.failure({"peer": f"192.0.2.{number}"}, "invalid token")
    files = sorted(tmp_path.glob("failures.jsonl*"), reverse=True)
    assert len(files) == audit_file.BACKUP_COUNT + 1
    assert all(path.stat().st_size <= 500 for path in files)
    lines = "".join(path.read_text() for path in files).splitlines()
    peers = [json.loads(line)["peer"] for line in lines]
    assert peers == [f"192.0.2.{number}" for number in range(100 - len(peers), 100)]
    assert len(entries(tmp_path, "deletions")) == 1


def test_write_error_is_counted_and_fails_only_deletions(log, tmp_path, caplog):
    shutil.rmtree(tmp_path)
    log.sign_in({"user": "a"})
    log.sign_in({"user": "b"})
    with pytest.raises(StoreUnavailableError, match="cannot write the audit log"):
        log.change("deletion", {})
    assert len(caplog.records) == 1
    tmp_path.mkdir()
    log.sign_in({"user": "c"})
    assert entries(tmp_path, "sign-ins")[0]["dropped"] == 2


def test_audit_log_must_be_writable_and_outside_data_directory(tmp_path):
    (tmp_path / "link").symlink_to(tmp_path / "data")
    with pytest.raises(ConfigError, match="outside the data directory"):
        StackConfig(data_dir=tmp_path / "data", audit_log=tmp_path / "link" / "audit")
    (tmp_path / "file").touch()
    with pytest.raises(ConfigError, match="--audit-log: cannot write"):
        AuditLog(tmp_path / "file")

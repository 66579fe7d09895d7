"""The triage store, and the permission to change it."""

import asyncio

import httpx
import pytest
from starlette.responses import PlainTextResponse

from zerostate.cli.main import main
from zerostate.errors import (
    InvalidQueryError,
    StoreCorruptError,
    StoreUnavailableError,
)
from zerostate.stack.access.token_file import add_token
from zerostate.stack.access.tokens import TOKENS_FILE, Tokens
from zerostate.stack.triage import store as triage_store
from zerostate.stack.triage.store import TRIAGE_FILE, TriageEntry, TriageStore
from zerostate.stack.ui import AccessGuard

ENTRY = TriageEntry("ignored", 5, hashes=("ab",))


def put(key, entry=ENTRY):
    return lambda entries: entries.update({key: entry})


def test_concurrent_changes_survive_a_restart_and_a_backup(tmp_path):
    async def change():
        store = TriageStore(tmp_path / "data")
        await asyncio.gather(*(store.update("errors", put(key)) for key in "abc"))
        await TriageStore(tmp_path / "data").update("other", put("d"))

    asyncio.run(change())
    command = ["backup", str(tmp_path / "copy"), "--data", str(tmp_path / "data")]
    assert main(command) == 0
    restored = TriageStore(tmp_path / "copy")
    assert restored.entries("errors") == dict.fromkeys("abc", ENTRY)
    assert restored.entries("other") == {"d": ENTRY}


def test_erase_text_keeps_the_decisions(tmp_path):
    store = TriageStore(tmp_path)
    commented = TriageEntry("ignored", 5, hashes=("ab",), text={"comment": "for Ann"})
    asyncio.run(store.update("other", put("a", commented)))
    asyncio.run(store.erase_text())
    assert all(b"Ann" not in path.read_bytes() for path in tmp_path.iterdir())
    assert TriageStore(tmp_path).entries("other") == {"a": ENTRY}


def test_rejected_or_failed_change_has_no_effect(tmp_path, monkeypatch):
    store = TriageStore(tmp_path)
    asyncio.run(store.update("errors", put("a")))
    with pytest.raises(InvalidQueryError, match="--read-only"):
        asyncio.run(TriageStore(tmp_path, is_read_only=True).update("errors", put("b")))
    (tmp_path / f"{TRIAGE_FILE}.new").mkdir()
    with pytest.raises(StoreUnavailableError, match="cannot write"):
        asyncio.run(store.update("errors", put("b")))
    monkeypatch.setattr(triage_store, "MAX_ENTRIES", 1)
    with pytest.raises(InvalidQueryError, match="limited to 1 errors"):
        asyncio.run(store.update("errors", put("b")))
    assert store.entries("errors") == TriageStore(tmp_path).entries("errors")
    assert list(store.entries("errors")) == ["a"]


@pytest.mark.parametrize(
    ("content", "message"),
    [(b'{"version": 2, "sections": 1}', "version 2"), (b'{"vers', "is corrupt")],
)
def test_unusable_file_is_reported(tmp_path, content, message):
    (tmp_path / TRIAGE_FILE).write_bytes(content)
    with pytest.raises(StoreCorruptError, match=message):
        TriageStore(tmp_path)


@pytest.mark.threat("reader-changes")
async def test_only_changes_need_the_triage_permission(tmp_path):
    other = add_token(tmp_path, "other", ["read", "write", "delete"])
    on_call = add_token(tmp_path, "on-call", ["read", "triage"])
    tokens = Tokens(tmp_path / TOKENS_FILE)
    guard = AccessGuard(PlainTextResponse("ok"), host="127.0.0.1", tokens=tokens)
    async with httpx.AsyncClient(transport=httpx.ASGITransport(guard)) as http:
        responses = [
            await http.request(
                method,
                "http://a.test/api/zs/triage/errors/1",
                headers={"authorization": f"Bearer {secret}"},
            )
            for secret in (other, on_call)
            for method in ("GET", "POST", "DELETE")
        ]
    assert [each.status_code for each in responses] == [200, 403, 403, 200, 200, 200]
    assert "token add NAME --triage" in responses[1].text

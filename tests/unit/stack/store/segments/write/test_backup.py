"""Online backup of a data directory."""

import asyncio
import json

import pytest

from kit.stack.logs import log_request, text_record
from kit.stack.stores import FOUR_SPAN_SEGMENTS, numbers, one, with_store, write
from zerostate._base.platform.files import is_private
from zerostate.cli.main import main
from zerostate.errors import StoreUnavailableError
from zerostate.stack.access.token_file import add_token
from zerostate.stack.access.tokens import INACTIVE_TOKENS_FILE
from zerostate.stack.store.model.logs import LogQuery
from zerostate.stack.store.segments.write.backup import back_up
from zerostate.testing import FakeClock

SEGMENTS = "*.parquet"


def test_backup_of_open_store_includes_segments_and_wal(tmp_path, capsys):
    data, copy = tmp_path / "data", tmp_path / "copies" / "monday"

    async def copy_while_open(store):
        await write(*range(1, 11))(store)
        await store.tidy()
        add_token(data, "anna", ["read"])
        assert main(["backup", str(copy), "--data", str(data), "--json"]) == 0
        return await write(11)(store)

    assert with_store(data, copy_while_open, FOUR_SPAN_SEGMENTS) == list(range(1, 12))
    output = json.loads(capsys.readouterr().out)
    assert output["damaged"] == []
    assert output["bytes"] == sum(
        path.stat().st_size for path in copy.rglob("*") if path.is_file()
    )
    assert list(copy.glob(SEGMENTS))
    assert "anna" in (copy / INACTIVE_TOKENS_FILE).read_text()
    assert is_private(copy)
    assert [path.name for path in copy.parent.iterdir()] == ["monday"]
    assert with_store(copy, numbers, FOUR_SPAN_SEGMENTS) == list(range(1, 11))


def test_backup_is_consistent_under_concurrent_expiry_and_writes(tmp_path):
    data, copy, clock = tmp_path / "data", tmp_path / "copy", FakeClock()

    async def work(store):
        await write(*range(1, 13))(store)
        await store.tidy()
        loop, changes = asyncio.get_running_loop(), iter([True])

        async def expire():
            clock.advance(FOUR_SPAN_SEGMENTS.keep_s + 1)
            await store.tidy()
            await store.tidy()
            await store.write(one(13))

        def change_once():
            if next(changes, False):
                asyncio.run_coroutine_threadsafe(expire(), loop).result()

        backup = await asyncio.to_thread(back_up, data, copy, on_copied=change_once)
        assert not backup.damaged
        return await numbers(store)

    remaining = with_store(data, work, FOUR_SPAN_SEGMENTS, clock)
    assert remaining[-1] == 13
    assert remaining[0] > 1
    assert with_store(copy, numbers, FOUR_SPAN_SEGMENTS, clock) == remaining


def test_backup_copies_logs_and_reports_damaged_segments(tmp_path, capsys):
    data, copy = tmp_path / "data", tmp_path / "copy"

    async def write_logs(store):
        await write(*range(1, 9))(store)
        await store.logs.write_protobuf(log_request(text_record("hello", 1)))

    async def log_bodies(store):
        page = await store.logs.find(LogQuery())
        return [log.record.body for log in page.logs]

    with_store(data, write_logs, FOUR_SPAN_SEGMENTS)
    damaged = next(data.glob(SEGMENTS))
    damaged.write_bytes(b"?" * damaged.stat().st_size)

    assert main(["backup", str(copy), "--data", str(data)]) == 3
    output = capsys.readouterr()
    assert output.out.startswith("Incomplete backup")
    assert f"{damaged}: damaged or missing; skipped 4 spans" in output.err
    assert main(["backup", f"{copy}2", "--data", str(data), "--json"]) == 3
    assert json.loads(capsys.readouterr().out)["complete"] is False
    assert with_store(copy, log_bodies) == ["hello"]


def test_backup_rejects_empty_source_and_non_empty_destination(
    tmp_path,
):
    (tmp_path / "used").mkdir()
    (tmp_path / "used" / "file").touch()
    with pytest.raises(StoreUnavailableError, match="data directory with --data"):
        back_up(tmp_path / "nothing", tmp_path / "copy")
    with_store(tmp_path / "data", write(1))
    with pytest.raises(StoreUnavailableError, match="choose a new directory"):
        back_up(tmp_path / "data", tmp_path / "used")
    assert {path.name for path in tmp_path.iterdir()} == {"data", "used"}

"""Backup, restore and read-only use of stored incidents, also on macOS and Windows."""

import sqlite3
from contextlib import closing

import pytest

from kit.processes.installed import ZEROSTATE, Stack, run
from kit.stack.incident_traffic import CAUSES, FAULTS, causes_of, export, incidents_at

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


def _contents(directory):
    return {
        str(path.relative_to(directory)): path.is_file() and path.read_bytes()
        for path in directory.rglob("*")
    }


def _facts(directory):
    uri = f"{(directory / 'incidents.db').as_uri()}?immutable=1"
    with closing(sqlite3.connect(uri, uri=True)) as db:
        return db.execute("select * from facts order by kind, key").fetchall()


def test_incidents_survive_backup_and_read_only_mode_changes_no_byte(tmp_path):
    data, live, stopped = (
        tmp_path / f"Zoë's {name} #1" for name in ("data", "live", "stopped")
    )
    with Stack(data) as stack:
        export(stack.urls["otlp_http"], *FAULTS)
        expected = incidents_at(stack.urls["ui"])
        assert causes_of(expected) == CAUSES
        run(ZEROSTATE, "backup", live, "--data", data)
        stack.press_ctrl_c()
    run(ZEROSTATE, "backup", stopped, "--data", data)
    assert _facts(live) == _facts(stopped) == _facts(data) != []

    before = _contents(live)
    with Stack(live, "--read-only") as stack:
        assert incidents_at(stack.urls["ui"]) == expected
        stack.press_ctrl_c()
    assert _contents(live) == before

    with Stack(live) as stack:
        assert incidents_at(stack.urls["ui"]) == expected

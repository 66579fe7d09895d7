"""A deletion leaves no stale copies of rows in the pages of `incidents.db`."""

import asyncio
from operator import attrgetter

import pytest

from kit.stack.deletion import files_with
from kit.stack.incidents import watched
from kit.stack.recording import Recording


def _leave_stale_copy(database, text):
    """Leave text in the unused part of a page, as SQLite does when it rebalances a table."""
    database.rows("create table notes(text)")
    database.write("insert into notes values (?)", [(f"a note of {text}",), ("kept",)])
    database.rows("PRAGMA secure_delete = OFF")
    database.rows("delete from notes where text != 'kept'")
    database.rows("PRAGMA secure_delete = ON")
    database.scrub()


@pytest.mark.parametrize(
    "step",
    [
        "scheduler.erase_deleted",
        "evaluator.erase_history",
        "errors.history.erase_history",
    ],
)
def test_step_of_a_deletion_removes_stale_copies(step):
    async def run():
        async with watched(Recording().serve("web GET", range(10)).batch()) as stack:
            await stack.body(60)
            _leave_stale_copy(stack.analyses.data.database, "alice")
            assert files_with(stack.directory, "alice") == ["incidents.db"]

            await attrgetter(step)(stack.analyses)()

            assert files_with(stack.directory, "alice") == []

    asyncio.run(run())

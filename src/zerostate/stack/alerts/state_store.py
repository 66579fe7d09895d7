"""Alerts and unconfirmed notices, on disk: what was told survives whatever happens.

An alert and the notice of its new state are written together, before anything is sent, and a
notice goes once its receiver has confirmed it. So each arrives at least once, and one that
was confirmed is not repeated, whenever the process dies.
"""

import json
import logging
import sqlite3
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Final, final

from zerostate._base.files import touch_private
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.alerts.evaluation import Alerts, Notice
from zerostate.stack.alerts.states import Alert, State

BOOK_NAME: Final = "alerts.db"
"""The file's name in the data directory."""

MAX_NOTICES: Final = 10_000
"""Notices that wait for a receiver; beyond, the oldest go."""

FORMAT: Final = 1
"""The version of the file's format."""

_SCHEMA: Final = """
create table alert(rule text, series text, body text, primary key(rule, series));
create table notice(number integer primary key, body text);
"""

_PRIVATE_DIRECTORY: Final = 0o700

_log: Final = logging.getLogger(__name__)


@final
class Book:
    """What a stack knows about its alerts. For one thread at a time.

    If the disk refuses, the book in memory is right all the same, and what is not on disk is
    written with the next change.

    Attributes:
        alerts: By the id of their rule.
        notices: What nobody has confirmed yet, by number, oldest first.
    """

    def __init__(self, directory: Path) -> None:
        """Open the book in a directory, or begin one.

        Raises:
            StoreUnavailableError: It cannot be read or written, or another stack uses it.
            StoreCorruptError: It is damaged, or was written by a newer version.
        """
        self._path = directory / BOOK_NAME
        try:
            directory.mkdir(mode=_PRIVATE_DIRECTORY, parents=True, exist_ok=True)
            touch_private(self._path)
            self._db = sqlite3.connect(
                self._path, isolation_level=None, check_same_thread=False, timeout=0
            )
        except (OSError, sqlite3.Error) as error:
            raise StoreUnavailableError(f"{self._path}: {error}") from error
        try:
            self._prepare()
            self.alerts: Final = self._read_alerts()
            self.notices: Final = {
                number: Notice(**json.loads(body))
                for number, body in self._db.execute(
                    "select number, body from notice order by number"
                )
            }
        except sqlite3.OperationalError as error:
            self._db.close()
            raise StoreUnavailableError(f"{self._path}: {error}") from error
        except (sqlite3.Error, ValueError, TypeError, LookupError) as error:
            self._db.close()
            raise StoreCorruptError(
                f"{self._path} is damaged ({error}); without it, alerts begin anew"
            ) from error
        self._last_number = max(self.notices, default=0)
        self._unwritten: set[str] = set()
        self._unwritten_notices: dict[int, Notice | None] = {}

    def _prepare(self) -> None:
        self._db.execute("pragma locking_mode=exclusive")
        self._db.execute("begin exclusive")
        version = self._db.execute("pragma user_version").fetchone()[0]
        if version > FORMAT:
            raise ValueError(f"format {version}, this version knows {FORMAT}")
        if not version:
            for statement in _SCHEMA.split(";"):
                self._db.execute(statement)
            self._db.execute(f"pragma user_version={FORMAT}")
        self._db.execute("commit")

    def _read_alerts(self) -> dict[str, Alerts]:
        found: dict[str, dict[str, Alert]] = {}
        rows = self._db.execute("select rule, series, body from alert")
        for rule, series, body in rows:
            fields = json.loads(body)
            alert = Alert(**{**fields, "state": State(fields["state"])})
            found.setdefault(rule, {})[series] = alert
        return dict(found)

    def record(self, rule: str, alerts: Alerts, notices: Iterable[Notice]) -> None:
        """Put a rule's alerts in the place of its former ones, and add notices.

        Raises:
            StoreUnavailableError: The disk refused.
        """
        if alerts:
            self.alerts[rule] = alerts
        else:
            self.alerts.pop(rule, None)
        self._unwritten.add(rule)
        new = dict(enumerate(notices, self._last_number + 1))
        self._last_number += len(new)
        self._unwritten_notices |= new
        surplus = list(self.notices)[: max(0, len(self.notices) - MAX_NOTICES)]
        if surplus:
            _log.error("%d notices of alerts wait; the oldest go", MAX_NOTICES)
        for number in surplus:
            del self.notices[number]
            self._unwritten_notices[number] = None
        try:
            self._write()
        finally:
            # Whoever sends must not see them before.
            self.notices.update(new)

    def confirm(self, number: int) -> None:
        """Remove a notice.

        Raises:
            StoreUnavailableError: The disk refused, and may bring it back.
        """
        if number not in self.notices:
            return
        self._unwritten_notices[number] = None
        try:
            self._write()
        finally:
            # The API counts it as waiting for as long as a restart would send it again.
            del self.notices[number]

    def close(self) -> None:
        """Close the file."""
        self._db.close()

    def _write(self) -> None:
        def write() -> None:
            for rule in self._unwritten:
                self._db.execute("delete from alert where rule=?", (rule,))
                self._db.executemany(
                    "insert into alert values(?,?,?)",
                    [
                        (rule, series, json.dumps(asdict(alert)))
                        for series, alert in self.alerts.get(rule, {}).items()
                    ],
                )
            for number, notice in self._unwritten_notices.items():
                self._db.execute("delete from notice where number=?", (number,))
                if notice:
                    self._db.execute(
                        "insert into notice values(?,?)",
                        (number, json.dumps(asdict(notice))),
                    )

        self._transact(write)
        self._unwritten.clear()
        self._unwritten_notices.clear()

    def _transact(self, work: Callable[[], None]) -> None:
        try:
            self._db.execute("begin immediate")
            try:
                work()
                self._db.execute("commit")
            except BaseException:
                with suppress(sqlite3.Error):
                    self._db.execute("rollback")
                raise
        except sqlite3.Error as error:
            raise StoreUnavailableError(f"{self._path}: {error}") from error

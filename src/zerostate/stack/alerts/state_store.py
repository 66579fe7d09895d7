"""Persistent alert state and notification outbox, stored in SQLite.

A state change and its notification are committed together before anything is sent, and
the notification is deleted once its receivers have acknowledged it. Delivery is therefore
at least once, and an acknowledged notification is not repeated after a crash.
"""

import logging
import sqlite3
from collections.abc import Container, Iterable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final, final

from zerostate._base.files import touch_private
from zerostate._base.platform.files import make_private_directory
from zerostate._base.sqlite import open_store, transaction
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.alerts.absences import Absence
from zerostate.stack.alerts.evaluation import Alerts
from zerostate.stack.alerts.notifications import Delivery, Notification
from zerostate.stack.alerts.states import Alert
from zerostate.stack.alerts.stored_rows import (
    decode_alert,
    decode_key,
    decode_notification,
    encode_alert,
    encode_notification,
)

STATE_FILE_NAME: Final = "alerts.db"

MAX_QUEUED_NOTIFICATIONS: Final = 10_000
"""Maximum number of queued notifications. The oldest are dropped first."""

MAX_INCIDENT_DELIVERIES: Final = 20_000
"""The deliveries that remain listed for incidents: months of them, in 4 MB."""

_RESERVED_BYTES: Final = 64 * 1024
"""Room for a few notifications and their deliveries."""

FORMAT: Final = 3

_MIGRATIONS: Final = (
    """
    create table alert(rule text, series text, body text, primary key(rule, series));
    create table notice(number integer primary key, body text)
    """,
    """
    create table delivery(
        number int, destination_id text, destination text, incident text, event text,
        queued_ns int, delivered_ns int, problem text, primary key(number, destination_id)
    );
    create table checked(topic text primary key, time_ns int)
    """,
    # This empty table exists until the rows are masked, even if that is interrupted.
    "create table unmasked(unused int)",
)

_log: Final = logging.getLogger(__name__)


@final
class AlertStateStore:
    """The alerts and queued notifications of a stack. Not thread-safe.

    If a disk write fails, the in-memory state is still updated, and the write is
    retried with the next change.

    Attributes:
        alerts: The alerts by rule id.
        notifications: Unacknowledged notifications by sequence number, oldest first.
        deliveries: The outcomes of queued notifications, and of those about incidents, by
            sequence number and destination id.
        last_number: The highest sequence number so far.
        roles: The role of each destination at the last `hand_over`, by id.
        absences: The destinations that were removed and may return, by id.
        checked_ns: About when each topic was last checked.
        overflow: The notifications that the full queue has dropped since it was opened.
    """

    def __init__(self, directory: Path) -> None:
        """Open or create the state file in `directory`.

        Raises:
            StoreUnavailableError: The file is inaccessible or locked by another stack.
            StoreCorruptError: The file is corrupt or was written by a newer version.
        """
        self._path = directory / STATE_FILE_NAME
        try:
            make_private_directory(directory)
            touch_private(self._path)
            self._db = open_store(
                self._path,
                FORMAT,
                lambda _, stored: ";".join(_MIGRATIONS[stored:]),
                # In this mode the lock outlives the transaction.
                first=["pragma locking_mode=exclusive", "begin exclusive", "commit"],
                lock_wait_s=0,
            )
            with ExitStack() as undo:
                undo.callback(self._db.close)
                self.alerts: Final = self._read_alerts()
                self.notifications: Final = {
                    number: decode_notification(body)
                    for number, body in self._db.execute(
                        "select number, body from notice order by number"
                    )
                }
                rows = self._db.execute("select * from delivery order by number")
                self.deliveries: Final = {row[:2]: Delivery(*row) for row in rows}
                self.checked_ns: Final[dict[str, int]] = dict(
                    self._db.execute("select * from checked")
                )
                self.roles: dict[str, str] = dict(self._optional_rows("destination"))
                self.absences: dict[str, Absence] = {
                    row[0]: Absence(*row[1:]) for row in self._optional_rows("absence")
                }
                undo.pop_all()
        except (OSError, sqlite3.OperationalError) as error:
            raise StoreUnavailableError(f"{self._path}: {error}") from error
        except (sqlite3.Error, ValueError, TypeError, LookupError) as error:
            raise StoreCorruptError(
                f"{self._path} is corrupt ({error}); delete it to reset the alert state"
            ) from error
        numbers = *self.notifications, *(number for number, _ in self.deliveries)
        self.last_number = max(numbers, default=0)
        self.overflow = 0
        self._dirty_deliveries: dict[tuple[int, str], Delivery | None] = {}
        self._dirty_rules: set[str] = set()
        self._has_dirty_roles = False
        self._dirty_notifications: dict[int, Notification | None] = {}
        self._mask_earlier_rows()
        self._reserve_space()

    def _mask_earlier_rows(self) -> None:
        """Erase the secrets that formats 1 and 2 stored, also from free pages."""
        try:
            if self._has_table("unmasked"):
                self._dirty_rules.update(self.alerts)
                self._dirty_notifications.update(self.notifications)
                self.vacuum()
                self._db.execute("drop table unmasked")
        except (StoreUnavailableError, sqlite3.Error) as error:
            _log.warning(
                "alerts: cannot mask the stored alerts (%s); the next start retries",
                error,
            )

    def _has_table(self, table: str) -> bool:
        return bool(self._db.execute(f"pragma table_info({table})").fetchall())

    def _reserve_space(self) -> None:
        """Allocate free pages and a journal, so that a full disk's alert can be recorded.

        Otherwise a restart would repeat that alert, or never resolve it. In exclusive
        locking mode, the journal keeps its size.
        """
        with suppress(sqlite3.Error):
            self._db.execute("pragma journal_mode=delete")
            self._db.execute(
                f"create table if not exists reserve as select zeroblob({_RESERVED_BYTES}) space"
            )
            with transaction(self._db):
                self._db.execute("update reserve set space = randomblob(length(space))")
                self._db.execute("drop table reserve")

    def _read_alerts(self) -> dict[str, Alerts]:
        alerts = dict[str, dict[str, Alert]]()
        rows = self._db.execute("select rule, series, body from alert")
        for rule, series, body in rows:
            alerts.setdefault(rule, {})[decode_key(series)] = decode_alert(body)
        return dict(alerts)

    def _optional_rows(self, table: str) -> list[Any]:
        if not self._has_table(table):
            return []
        return self._db.execute(f"select * from {table}").fetchall()  # noqa: S608  # a constant name

    def record(
        self, rule: str, alerts: Alerts, notifications: Iterable[Notification]
    ) -> None:
        """Replace the alerts of `rule` and enqueue `notifications`.

        Raises:
            StoreUnavailableError: The disk write failed.
        """
        if alerts:
            self.alerts[rule] = alerts
        else:
            self.alerts.pop(rule, None)
        self._dirty_rules.add(rule)
        new = dict(enumerate(notifications, self.last_number + 1))
        self.last_number += len(new)
        self._dirty_notifications |= new
        surplus = list(self.notifications)[
            : max(0, len(self.notifications) - MAX_QUEUED_NOTIFICATIONS)
        ]
        if surplus:
            _log.error(
                "alerts: notification queue is full (%d); dropping the oldest",
                MAX_QUEUED_NOTIFICATIONS,
            )
        self.overflow += len(surplus)
        try:
            if surplus:
                self.acknowledge(*surplus)
            else:
                self._write()
        finally:
            # The sender must not see them before the write has been attempted.
            self.notifications.update(new)

    def settle(self, deliveries: Iterable[Delivery]) -> None:
        """Record the outcomes of notifications. Raises like `acknowledge`."""
        new = {(each.number, each.destination_id): each for each in deliveries}
        self._dirty_deliveries |= new
        try:
            self._write()
        finally:
            self.deliveries.update(new)

    def hand_over(self, roles: Mapping[str, str], now_ns: int) -> None:
        """Replace `roles`, and update `absences`. Raises like `acknowledge`.

        A new destination succeeds the removed ones of its role. What all of them have
        settled counts as settled by it, even if it is still queued for others.
        """
        inherited = []
        absences, succeeded = self.absent_from(roles, now_ns), set[str]()
        for key in roles.keys() - self.roles - self.absences.keys():
            alike = [old for old, each in absences.items() if each.role == roles[key]]
            # The rotation of one URL does not end the wait for another destination.
            removed = [old for old in alike if old in self.roles] or alike
            succeeded.update(removed)
            # Without an incident, so that its page lists the delivery only once.
            inherited += [
                self.deliveries[number, removed[0]]._replace(
                    destination_id=key, incident=""
                )
                for number in self.notifications
                if removed
                and (number, key) not in self.deliveries
                and all((number, old) in self.deliveries for old in removed)
            ]
        self._has_dirty_roles = True
        self.absences = {key: absences[key] for key in absences.keys() - succeeded}
        self.roles = dict(roles)
        self.settle(inherited)

    def forget(self, key: str) -> None:
        """Stop retaining notifications for a destination. Raises like `acknowledge`."""
        self.roles = {each: role for each, role in self.roles.items() if each != key}
        self.absences = {each: a for each, a in self.absences.items() if each != key}
        self._has_dirty_roles = True
        self._write()

    def absent_from(self, present: Container[str], now_ns: int) -> dict[str, Absence]:
        """Return the recent destinations whose ids are not in `present`."""
        known = {key: Absence(role, now_ns) for key, role in self.roles.items()}
        return {
            key: each
            for key, each in (known | self.absences).items()
            if key not in present and not each.has_expired(now_ns)
        }

    def acknowledge(self, *numbers: int) -> None:
        """Remove notifications from the queue.

        Raises:
            StoreUnavailableError: The disk write failed, so a restart may resend them.
        """
        self._dirty_notifications |= dict.fromkeys(numbers)
        queued = self.notifications.keys() - numbers
        unqueued = [e for e in self.deliveries.values() if e.number not in queued]
        listed = [each for each in unqueued if each.incident]
        obsolete = [each for each in unqueued if not each.incident]
        obsolete += listed[:-MAX_INCIDENT_DELIVERIES]
        self._dirty_deliveries |= dict.fromkeys(each[:2] for each in obsolete)
        try:
            self._write()
        finally:
            # Remove them last: the API reports them as queued while a restart would
            # resend them.
            for number in numbers:
                self.notifications.pop(number, None)
            for each in obsolete:
                del self.deliveries[each[:2]]

    def note_check(self, topic: str, time_ns: int) -> None:
        """Record that a topic has been checked. Raises like `record`."""
        self.checked_ns[topic] = time_ns
        self._write()

    def forget_check(self, topic: str) -> None:
        """Undo `note_check`. Raises like `record`."""
        self.checked_ns.pop(topic, None)
        self._write()

    def rewrite(self, number: int, notification: Notification) -> None:
        """Replace a notification that is still queued. The next write persists it."""
        if number in self.notifications:
            self.notifications[number] = notification
            self._dirty_notifications[number] = notification

    def vacuum(self) -> None:
        """Erase removed alerts and notifications from the file.

        Raises:
            StoreUnavailableError: The disk write failed.
        """
        self._write()
        try:
            self._db.execute("vacuum")
            # In exclusive locking mode, the journal is otherwise kept with its old pages.
            self._db.execute("pragma journal_mode=truncate")
            self._db.execute(f"pragma user_version={FORMAT}")
        except sqlite3.Error as error:
            raise StoreUnavailableError(f"{self._path}: {error}") from error
        self._reserve_space()

    def close(self) -> None:
        self._db.close()

    def _write(self) -> None:
        try:
            with transaction(self._db):
                for rule in self._dirty_rules:
                    self._db.execute("delete from alert where rule=?", (rule,))
                    self._db.executemany(
                        "insert into alert values(?,?,?)",
                        [
                            (rule, series, encode_alert(alert))
                            for series, alert in self.alerts.get(rule, {}).items()
                        ],
                    )
                for number, notification in self._dirty_notifications.items():
                    self._db.execute("delete from notice where number=?", (number,))
                    if notification:
                        self._db.execute(
                            "insert into notice values(?,?)",
                            (number, encode_notification(notification)),
                        )
                self._write_deliveries()
                self._write_roles()
                self._db.execute("delete from checked")
                self._db.executemany(
                    "insert into checked values(?,?)", self.checked_ns.items()
                )
        except sqlite3.Error as error:
            raise StoreUnavailableError(f"{self._path}: {error}") from error
        self._dirty_rules.clear()
        self._has_dirty_roles = False
        self._dirty_deliveries.clear()
        self._dirty_notifications.clear()

    def _write_roles(self) -> None:
        if self._has_dirty_roles:
            self._db.execute(
                "create table if not exists destination(id text, role text)"
            )
            self._db.execute("delete from destination")
            rows = self.roles.items()
            self._db.executemany("insert into destination values(?,?)", rows)
            self._db.execute(
                "create table if not exists absence(id text, role text, since_ns int)"
            )
            self._db.execute("delete from absence")
            self._db.executemany(
                "insert into absence values(?,?,?)",
                [(key, *each) for key, each in self.absences.items()],
            )

    def _write_deliveries(self) -> None:
        for key, delivery in self._dirty_deliveries.items():
            self._db.execute(
                "delete from delivery where number=? and destination_id=?", key
            )
            if delivery:
                self._db.execute(
                    "insert into delivery values(?,?,?,?,?,?,?,?)", delivery
                )

"""The stored occurrences of error groups, by slot, environment and version.

In the stored names `period` and `error_periods`, a period is a slot.
"""

import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple, Self, final

from zerostate.stack.derived.database import Database
from zerostate.stack.derived.digest_table import SLOT_MINUTES
from zerostate.units import NS_PER_S

SLOT_NS: Final = SLOT_MINUTES * 60 * NS_PER_S
"""The unit in which telemetry is searched again when it changes."""

_COLUMNS: Final = "id, environment, service, version, first_ns, last_ns"
_EXPIRED: Final = "(select period from error_periods where is_expired)"
_OR_EXTEND: Final = (
    "on conflict do update set first_ns = min(first_ns, excluded.first_ns),"
    " last_ns = max(last_ns, excluded.last_ns)"
)

_GAP_PREFIX: Final = "gap:"
"""A gap is stored like a group of its service, so that it expires and is erased like one."""

_IS_GAP: Final = f"id glob '{_GAP_PREFIX}*'"

_GAP_REACH_SLOTS: Final = 144
"""An error that first occurs more than a day after a gap is taken to be new."""


class Occurrences(NamedTuple):
    """The first and the last time at which a version of a service reported a group's error."""

    group_id: str
    environment: str
    service: str
    version: str
    first_ns: int
    last_ns: int

    @classmethod
    def gap(cls, slot: int, service: str = "", environment: str = "") -> Self:
        """Return the record that some errors of a slot are unknown. Empty names match all."""
        start_ns = slot * SLOT_NS
        return cls(_GAP_PREFIX + service, environment, service, "", start_ns, start_ns)


class Slot(NamedTuple):
    """The telemetry that a slot had when it was last examined.

    Attributes:
        logs: The log records with an exception.
        is_expired: Whether retention has removed telemetry that its occurrences describe.
    """

    spans: int = 0
    logs: int = 0
    is_expired: bool = False
    searched_s: float = 0


@final
class ErrorTable:
    """The tables of the error history. Methods block, and raise like those of `Database`."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def slots(self, first: int = 0, last: int = 2**62) -> dict[int, Slot]:
        statement = "select * from error_periods where period between ? and ?"
        rows = self._database.rows(statement, first, last)
        return {number: Slot(*fields) for number, *fields in rows}

    def store(
        self,
        slots: Mapping[int, Slot],
        found: Iterable[tuple[int, Occurrences]] = (),
    ) -> None:
        """Replace the occurrences of slots. Those of expired slots are only extended."""
        live = [number for number, each in slots.items() if not each.is_expired]
        with self._database.transaction():
            self._database.write("delete from errors where period = ?", zip(live))
            self._database.write(
                f"insert into errors(period, {_COLUMNS}) values (?, ?, ?, ?, ?, ?, ?)"  # noqa: S608  # constants
                f" {_OR_EXTEND}",
                [(number, *each) for number, each in found],
            )
            self._database.write(
                "replace into error_periods values (?, ?, ?, ?, ?)",
                [(number, *each) for number, each in slots.items()],
            )

    def forget(self, slot: int, found: Iterable[Occurrences] | None) -> None:
        """Remove some occurrences of a slot, or with None all."""
        if found is None:
            self._database.rows("delete from errors where period = ?", slot)
            return
        same = "(period, id, environment, version) = (?, ?, ?, ?)"
        for each in found:
            key = slot, each.group_id, each.environment, each.version
            # A row that starts earlier also stands for an occurrence that had expired.
            self._database.rows(
                f"delete from errors where {same} and first_ns >= ?",  # noqa: S608  # a constant
                *(*key, each.first_ns),
            )
            self._database.rows(
                f"update errors set last_ns = first_ns where {same}",  # noqa: S608  # a constant
                *key,
            )

    def start_revision(self, revision: int) -> None:
        """List the groups that predate a revision of the rules as their own successors, once."""
        if self._database.rows(
            "insert or ignore into error_ids values (?1, ?1, 0) returning id",
            f"revision:{revision}",
        ):
            self._database.rows(
                "insert or ignore into error_ids select distinct id, id, 0 from errors"
                " where id not in (select id from error_ids where inherits_state)"
            )

    def predating_upgrade(self, slot: int) -> list[Occurrences]:
        """Return the occurrences in a slot of the groups that `start_revision` has listed."""
        rows = self._database.rows(
            f"select errors.{_COLUMNS} from errors join error_ids"  # noqa: S608  # constants
            " on error_ids.id = errors.id and former = errors.id where period = ?",
            slot,
        )
        return list(map(Occurrences._make, rows))

    def add_successors(
        self, renamed: Iterable[tuple[str, str]], *, inherits_state: bool
    ) -> None:
        """Link former ids to their current ones, and pass on their history, once."""
        with self._database.transaction():
            for former, key in renamed:
                if self._database.rows(
                    "insert into error_ids values (?1, ?2, ?3) on conflict do update"
                    " set inherits_state = ?3 where inherits_state is null returning id",
                    *(former, key, inherits_state),
                ):
                    self._database.rows(
                        f"insert into errors(period, {_COLUMNS})"  # noqa: S608  # constants
                        " select period, ?2, environment, service, version, first_ns,"
                        f" last_ns from errors where id = ?1 {_OR_EXTEND}",
                        *(former, key),
                    )
                    self._database.rows(
                        "insert or ignore into error_ids select former, ?2, null"
                        " from error_ids where id = ?1 and former not in (?1, ?2)",
                        *(former, key),
                    )

    def former_ids(self) -> dict[str, list[str]]:
        """Return the ids that the occurrences of each group had under earlier rules."""
        found = defaultdict(list)
        for former, key in self._database.rows(
            "select former, id from error_ids where former != id"
        ):
            found[key].append(former)
        return found

    def heirs(self) -> dict[str, set[str]]:
        """Return the former ids of the groups that have yet to inherit a state.

        They include the own id of a group that predates the upgrade.
        """
        found = defaultdict(set)
        for former, key in self._database.rows(
            "select former, id from error_ids where (inherits_state or former = id)"
            " and id in (select id from error_ids where inherits_state)"
        ):
            found[key].add(former)
        return found

    def mark_inherited(self, group_ids: Iterable[str]) -> None:
        statement = (
            "update error_ids set inherits_state = 0 where id = ? and inherits_state"
        )
        with self._database.transaction():
            self._database.write(statement, zip(group_ids))

    def totals(self, group_ids: Collection[str]) -> dict[str, list[Occurrences]]:
        """Return the occurrences of each group over all slots."""
        rows = self._database.rows(
            "select id, environment, service, version, min(first_ns), max(last_ns)"
            " from errors where id in (select value from json_each(?))"
            " group by id, environment, version",
            json.dumps(list(group_ids)),
        )
        return _by_group(rows)

    def after_gaps(self, group_ids: Collection[str]) -> set[str]:
        """Return the groups whose first occurrence in an environment may be in a gap."""
        rows = self._database.rows(
            "select id from (select id, environment, service, min(period) as period"
            " from errors where id in (select value from json_each(?1)) group by 1, 2) as own"
            " where exists (select 1 from errors where id in (?2, ?2 || own.service)"
            " and period between own.period - ?3 and own.period"
            " and environment in ('', own.environment))",
            *(json.dumps(list(group_ids)), _GAP_PREFIX, _GAP_REACH_SLOTS),
        )
        return {key for (key,) in rows}

    def slots_with_gaps(self) -> set[int]:
        query = f"select distinct period from errors where {_IS_GAP}"  # noqa: S608  # constants
        return {number for (number,) in self._database.rows(query)}

    def after(self, times_ns: Mapping[str, int]) -> dict[str, list[Occurrences]]:
        """Return the slots' occurrences of each group that last beyond a time."""
        rows = self._database.rows(
            f"select errors.{_COLUMNS} from json_each(?) as wanted cross join errors"  # noqa: S608  # constants
            " on errors.id = wanted.key and period >= wanted.value / ? - 1"
            f" where last_ns > wanted.value and period not in {_EXPIRED}",
            *(json.dumps(times_ns), SLOT_NS),
        )
        return _by_group(rows)

    def new_since(self, time_ns: int) -> dict[tuple[str, str], int]:
        """Return the first time of each group and environment, if it is not before a time.

        Of the groups into which an upgrade has split one, only the earliest was new.
        """
        rows = self._database.rows(
            "select id, environment, min(first_ns) from errors as own where period >= ?1"  # noqa: S608  # constants
            f" and not {_IS_GAP}"
            " and not exists (select 1 from errors where id = own.id and period < ?1"
            " and environment = own.environment) group by 1, 2 having min(first_ns) >= ?2",
            *(time_ns // SLOT_NS, time_ns),
        )
        return {
            (key, environment): at_ns
            for key, environment, at_ns in rows
            if not self._has_earlier_sibling(key, environment, at_ns)
        }

    def _has_earlier_sibling(self, key: str, environment: str, at_ns: int) -> bool:
        rows = self._database.rows(
            "select 1 from error_ids as own join error_ids as sibling using (former)"
            " join error_ids as split on split.former = own.former and split.id = own.former"
            " join errors on errors.id = sibling.id"
            " where own.id = ? and own.inherits_state is not null"
            " and environment = ? and first_ns < ? limit 1",
            key,
            environment,
            at_ns,
        )
        return bool(rows)

    def expire(self, oldest_ns: int) -> None:
        """Drop old occurrences whose telemetry is gone, except the first of a current group."""
        gone = "select period from error_periods where period < ? and spans + logs = 0"
        same = "id = errors.id and environment = errors.environment"
        oldest = oldest_ns // SLOT_NS
        with self._database.transaction():
            self._database.rows(
                f"delete from errors where period in ({gone}) and ("  # noqa: S608  # constants
                f" exists (select 1 from errors as other where {same}"
                " and period <= errors.period and first_ns < errors.first_ns)"
                f" or not exists (select 1 from errors as other where {same}"
                f" and period not in ({gone})))",
                *(oldest, oldest),
            )
            self._database.rows(
                "delete from error_periods where spans + logs = 0"
                " and not exists (select 1 from errors where period = error_periods.period)"
            )
            self._database.rows(
                "delete from error_ids where former != id"
                " and not exists (select 1 from errors where id = error_ids.id)"
            )

    def erase_unsearchable(self) -> None:
        """Remove the names that only expired telemetry had, which no deletion can search."""
        live = f"from errors where period not in {_EXPIRED}"
        with self._database.transaction():
            self._database.rows(
                f"delete from errors where (id, environment) not in (select id, environment {live})"  # noqa: S608  # constants
                f" and not ({_IS_GAP} and (service = ''"
                f" or (service, environment) in (select service, environment {live})))"
            )
            self._database.rows(
                "update or replace errors set version = ''"  # noqa: S608  # constants
                f" where version not in (select version {live})"
            )
        self._database.scrub()


def _by_group(rows: Iterable[Iterable[object]]) -> dict[str, list[Occurrences]]:
    groups = defaultdict(list)
    for each in map(Occurrences._make, rows):
        groups[each.group_id].append(each)
    return groups

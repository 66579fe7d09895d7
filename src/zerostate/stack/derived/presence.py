"""When each version of each service served requests: deployments, and thin or missing data."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Any, Final, NamedTuple, final

import numpy as np

from zerostate._base.repositories import compare_url, is_hash, short_revision, web_url
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.schemas import Deployment
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.trace_analysis.incidents.measure.charges import Charges, Signal
from zerostate.trace_analysis.incidents.shared.thresholds import DAY_S
from zerostate.trace_analysis.labels.service_directory import Lifetime, ServiceDirectory
from zerostate.trace_analysis.reading.columns.arrays import combine, encode
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.service_names import service_names
from zerostate.units import NS_PER_MS

MIN_REQUESTS: Final = 30
MIN_HISTORY_S: Final = 60
"""With fewer requests, or with all of them in a shorter time, a service cannot be judged."""

_CONTEXT_MINUTES: Final = 45
"""The time around a range that shows earlier versions, and that can serve as a baseline."""

_ROLLOUT_NS: Final = 5 * MINUTE_NS
_MAX_COMPARED_PERIODS: Final = 100

_HOUR_S: Final = 3_600
_US_PER_S: Final = 10**6
_MINUTE_US: Final = 60 * _US_PER_S

_MINUTE: Final = np.dtype(
    [(name, "<u4") for name in ("first_us", "last_us", "requests")]
)
"""The stored form of a minute with requests. Its times count from the start of the hour."""


class Service(NamedTuple):
    """A service that had requests in a range, under its display name."""

    name: str
    environment: str
    is_judged: bool


class _Commit(NamedTuple):
    """A hash and the address of its repository; each is empty if it is unknown."""

    revision: str
    repository: str


class _Hour(NamedTuple):
    """A row of ``presence_hours``: the requests of a version. `data` has rows of `_MINUTE`."""

    hour: int
    environment: str
    name: str
    namespace: str
    version: str
    revision: str
    repository: str
    first_s: float = 0
    last_s: float = 0
    requests: int = 0
    data: bytes = b""

    @property
    def rows(self) -> Array:
        return np.frombuffer(self.data, _MINUTE)

    @property
    def minutes(self) -> Array:
        offsets = (self.rows["first_us"] // _MINUTE_US).astype(np.int64)
        return np.asarray(self.hour * 60 + offsets)

    def times_s(self, field: str) -> Array:
        return np.asarray(self.hour * _HOUR_S + self.rows[field] / _US_PER_S)

    def with_rows(self, rows: Array) -> "_Hour":
        start_s = self.hour * _HOUR_S
        return self._replace(
            first_s=start_s + int(rows["first_us"].min(initial=2**32 - 1)) / _US_PER_S,
            last_s=start_s + int(rows["last_us"].max(initial=0)) / _US_PER_S,
            requests=int(rows["requests"].sum()),
            data=rows.tobytes(),
        )

    def within(self, first_minute: float, last_minute: float) -> "_Hour":
        if first_minute <= self.first_s // 60 and self.last_s // 60 <= last_minute:
            return self
        minutes = self.minutes
        return self.with_rows(
            self.rows[(minutes >= first_minute) & (minutes <= last_minute)]
        )

    def has_requests(self, first_s: float, end_s: float) -> bool:
        is_inside = (self.times_s("last_us") >= first_s) & (
            self.times_s("first_us") < end_s
        )
        return bool(is_inside.any())


@final
class Presence:
    """The first and last request of each version in each minute. Methods block."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self.services = ServiceDirectory()
        """The stored services. Removed ones remain until the next `load_services`."""

    def load_services(self, *, is_erasing: bool = False) -> None:
        """Read the services. The names of peers are not stored; a deletion drops them."""
        rows = self._database.rows(
            "select environment, name, namespace, min(first_s), max(last_s)"
            " from presence_hours group by environment, name, namespace"
        )
        peers = {} if is_erasing else self.services.peers
        self.services = ServiceDirectory(map(Lifetime._make, rows), peers)

    def upgrade(self) -> None:
        """Move the rows of the table ``presence``, which had one for each minute until format 5."""
        database = self._database
        while rows := database.rows(
            "select minute / 60 from presence order by minute limit 1"
        ):
            end = (rows[0][0] + 1) * 60
            with database.transaction():
                old = database.rows("select * from presence where minute < ?", end)
                self._replace({each[0] for each in old}, old)
                database.rows("delete from presence where minute < ?", end)

    def remove(self, minutes: Collection[int]) -> None:
        self._replace(minutes, ())

    def replace(self, numbers: Collection[int], charges: Charges) -> None:
        """Replace the requests of some minutes."""
        peers = {each.peer[0]: each.peer[1] for each in charges.labels if each.peer}
        peers |= {each.peer: each.name for each in charges.origins if each.peer}
        self.services = self.services.with_peers(peers)
        rows = charges.rows[charges.has_signal(Signal.OWN)]
        if not len(rows):
            self.remove(numbers)
            return
        versions: dict[tuple[str, ...], int] = {}
        names = (
            (o.environment, o.name, o.namespace, o.version) for o in charges.origins
        )
        codes, starts_s = (
            encode(names, versions)[rows["origin"]],
            rows["request_start_s"],
        )
        minutes = (starts_s // 60).astype(np.int64)
        examples, groups = combine(minutes - minutes.min(), codes)
        firsts_s, lasts_s = starts_s[examples], starts_s[examples]
        np.minimum.at(firsts_s, groups, starts_s)
        np.maximum.at(lasts_s, groups, starts_s)
        # Any client can send these attributes, so only their safe forms are stored.
        commits = [
            _Commit(o.revision if is_hash(o.revision) else "", web_url(o.repository))
            for o in charges.origins
        ]
        columns = (
            minutes[examples],
            codes[examples],
            rows["origin"][examples],
            firsts_s,
            lasts_s,
            np.bincount(groups),
        )
        known = list(versions)
        self._replace(
            numbers,
            [
                (minute, *known[code], *figures, *commits[origin])
                for minute, code, origin, *figures in zip(
                    *(c.tolist() for c in columns), strict=True
                )
            ],
        )

    def _replace(self, minutes: Collection[int], new: Iterable[Sequence[Any]]) -> None:
        added = defaultdict[_Hour, list[tuple[int, ...]]](list)
        for minute, *names, first_s, last_s, requests, revision, repository in new:
            hour, offset = divmod(minute, 60)
            # Rounding must not move a request into the next minute.
            times_us = (
                min(
                    round((s - hour * _HOUR_S) * _US_PER_S),
                    (offset + 1) * _MINUTE_US - 1,
                )
                for s in (first_s, last_s)
            )
            key = _Hour._make((hour, *names, revision, repository, 0, 0, 0, b""))
            added[key].append((*times_us, requests))
        hours, removed = {each // 60 for each in minutes}, set(minutes)
        for hour in hours:
            for old in self._hours(hour * _HOUR_S, (hour + 1) * _HOUR_S - 1):
                pairs = zip(old.minutes.tolist(), old.rows.tolist(), strict=True)
                added[_Hour(*old[:7])] += [row for n, row in pairs if n not in removed]
        rows = [k.with_rows(np.array(own, _MINUTE)) for k, own in added.items() if own]
        with self._database.transaction():
            self._database.write(
                "delete from presence_hours where hour = ?", zip(hours)
            )
            self._database.write(
                "insert into presence_hours values (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
                rows,
            )
        self.services = self.services.extended(
            Lifetime(row.environment, row.name, row.namespace, row.first_s, row.last_s)
            for row in rows
        )

    def _hours(
        self, first_s: float, last_s: float, environment: str | None = None
    ) -> list[_Hour]:
        """Return the requests in the minutes of a range, by hour."""
        rows = self._database.rows(
            "select * from presence_hours where hour between ? and ?"
            " and environment = coalesce(?, environment) order by hour",
            *(first_s // _HOUR_S, last_s // _HOUR_S, environment),
        )
        hours = (_Hour._make(row).within(first_s // 60, last_s // 60) for row in rows)
        return [each for each in hours if each.data]

    def last_request_s(
        self, environment: str | None, first_s: float, last_s: float
    ) -> float:
        """Return the time of the last request in the minutes of a range, or 0."""
        for (hour,) in self._database.rows(
            "select hour from presence_hours where hour between ? and ? and first_s < ?"
            " and environment = coalesce(?, environment) order by hour desc limit 1",
            *(
                first_s // _HOUR_S,
                last_s // _HOUR_S,
                last_s // 60 * 60 + 60,
                environment,
            ),
        ):
            own = self._hours(max(first_s, hour * _HOUR_S), last_s, environment)
            return min(max((each.last_s for each in own), default=0), last_s)
        return 0

    def environments(self, first_s: float, last_s: float) -> dict[str, float]:
        """Return the time of the last request of each environment that had one in a range."""
        rows = self._database.rows(
            "select distinct environment from presence_hours where hour between ? and ?",
            *(first_s // _HOUR_S, last_s // _HOUR_S),
        )
        found = {name: self.last_request_s(name, first_s, last_s) for (name,) in rows}
        return {name: at_s for name, at_s in sorted(found.items()) if at_s}

    def versions(
        self, environment: str, service: str, first_s: float, last_s: float
    ) -> dict[str, tuple[float, float]]:
        """Return the first and the last request of each version of a service in a range."""
        times_s = defaultdict[str, list[float]](list)
        for each in self._hours(first_s, last_s, environment):
            if each.name == service and each.version:
                times_s[each.version] += each.first_s, each.last_s
        return {
            version: (min(own), max(own)) for version, own in sorted(times_s.items())
        }

    def active_minutes(self, environment: str, last_s: float) -> list[int]:
        """Return the minutes in which an environment had requests, in the day up to a time."""
        hours = self._hours(last_s - DAY_S, last_s, environment)
        return sorted({minute for each in hours for minute in each.minutes.tolist()})

    def minutes(self, first_s: float, end_s: float) -> list[int]:
        """Return the minutes of a range that have spans, in ascending order."""
        rows = self._database.rows(
            "select minute from minutes where minute >= ? and minute < ? and spans != 0"
            " order by minute",
            *(first_s // 60, end_s / 60),
        )
        return [minute for (minute,) in rows]

    def survey(
        self, first_s: float, end_s: float
    ) -> tuple[list[Service], list[Deployment]]:
        """Return the services of a range, and the deployments around it, oldest first."""
        margin_s, by_service = 60 * _CONTEXT_MINUTES, defaultdict(list)
        for each in self._hours(first_s - margin_s, end_s + margin_s):
            by_service[each.name, each.namespace, each.environment].append(each)
        names = service_names(key[:2] for key in by_service)
        services, found = list[Service](), list[Deployment]()
        for key, hours in sorted(by_service.items()):
            name, environment = names[key[:2]], key[2]
            if any(each.has_requests(first_s, end_s) for each in hours):
                length_s = max(e.last_s for e in hours) - min(e.first_s for e in hours)
                has_requests = sum(each.requests for each in hours) >= MIN_REQUESTS
                is_judged = has_requests and length_s >= MIN_HISTORY_S
                services.append(Service(name, environment, is_judged))
            if versioned := [each for each in hours if each.version]:
                found += _deployments(name, environment, versioned)
        return services, sorted(
            found, key=lambda e: (int(e["timeUnixNano"]), e["service"])
        )


def _ns(time_s: float) -> int:
    return round(time_s * 1_000) * NS_PER_MS


def _periods(hours: Iterable[_Hour]) -> list[tuple[int, int, str, _Commit]]:
    """Return the first and last request times of each version and minute, in ascending order."""
    return sorted(
        (_ns(first_s), _ns(last_s), e.version, _Commit(e.revision, e.repository))
        for e in hours
        for first_s, last_s in zip(
            e.times_s("first_us").tolist(), e.times_s("last_us").tolist(), strict=True
        )
    )


def _deployments(
    service: str, environment: str, hours: Sequence[_Hour]
) -> Iterator[Deployment]:
    by_hour = {hour: list(own) for hour, own in groupby(hours, attrgetter("hour"))}
    rollout = _Rollout(service, environment, min(hours, key=attrgetter("first_s")))
    for hour, own in by_hour.items():
        if not rollout.skip(own):
            yield from rollout.follow(_periods(own), by_hour.get(hour + 1, ()))


@final
class _Rollout:
    """The versions of a service up to some time."""

    def __init__(self, service: str, environment: str, first: _Hour) -> None:
        self._service, self._environment = service, environment
        self._current, self._start_ns = first.version, _ns(first.first_s)
        self._seen_ns = {first.version: self._start_ns}
        self._latest_ns = dict(self._seen_ns)
        self._commits: dict[str, _Commit] = {}

    def _was_replaced(self, version: str) -> bool:
        limit_ns = self._seen_ns[self._current] + _ROLLOUT_NS
        return version != self._current and self._latest_ns[version] < limit_ns

    def skip(self, hours: Sequence[_Hour]) -> bool:
        """Advance by an hour without reading its minutes, unless it may have a deployment."""
        versions = {each.version for each in hours}
        if versions - self._seen_ns.keys() or any(map(self._was_replaced, versions)):
            return False
        for each in sorted(hours, key=attrgetter("last_s")):
            self._latest_ns[each.version] = _ns(each.last_s)
            self._commits[each.version] = _Commit(each.revision, each.repository)
        return True

    def follow(
        self, periods: Sequence[tuple[int, int, str, _Commit]], later: Sequence[_Hour]
    ) -> Iterator[Deployment]:
        """Advance by the periods of an hour, given the next hour."""
        seen_ns, ahead = self._seen_ns, [*periods, *_periods(later)]
        for at, (first_ns, last_ns, version, commit) in enumerate(periods):
            current = self._current
            is_new = version not in seen_ns
            # A version that serves little traffic beside another also pauses for minutes.
            has_returned = (
                not is_new
                and self._was_replaced(version)
                and first_ns - self._latest_ns[version] > MINUTE_NS / 2
                and not any(
                    other == current
                    and _ROLLOUT_NS < start_ns - first_ns < 2 * _ROLLOUT_NS
                    for start_ns, _, other, _ in ahead[at : at + _MAX_COMPARED_PERIODS]
                )
            )
            # Versions that are both present from the start run side by side.
            if (is_new or has_returned) and first_ns - self._start_ns > MINUTE_NS / 4:
                order = list(seen_ns)
                deployment: Deployment = {
                    "service": self._service,
                    "environment": self._environment,
                    "version": version,
                    "previousVersion": current,
                    "timeUnixNano": str(first_ns),
                    "rollback": not is_new
                    and order.index(version) < order.index(current),
                }
                yield _with_commits(deployment, self._commits[current], commit)
                self._current, seen_ns[version] = version, first_ns
            seen_ns.setdefault(version, first_ns)
            self._latest_ns[version], self._commits[version] = last_ns, commit


def _with_commits(deployment: Deployment, old: _Commit, new: _Commit) -> Deployment:
    """Add the range of commits that a deployment adds, or that a rollback removes."""
    older, newer = (new, old) if deployment["rollback"] else (old, new)
    revisions = older.revision, newer.revision
    repositories = {old.repository, new.repository} - {""}
    if all(revisions) and old.revision != new.revision and len(repositories) <= 1:
        deployment["commits"] = "..".join(map(short_revision, revisions))
        if url := compare_url(new.repository or old.repository, *revisions):
            deployment["commitsUrl"] = url
    return deployment

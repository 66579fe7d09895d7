"""The audit log of sign-ins, authentication failures, queries and changes."""

import logging
import os
from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Literal, final
from urllib.parse import parse_qsl

from starlette.types import Scope

from zerostate._base.platform.files import make_private_directory
from zerostate.clock import Clock, SystemClock
from zerostate.errors import ConfigError, StoreUnavailableError
from zerostate.stack.access.audit_file import append_entry, open_for_append
from zerostate.units import NS_PER_S

Event = Literal["sign_in", "auth_failure", "query", "deletion", "triage", "destination"]
Fields = Mapping[str, object]

FILE_NAMES: Final[Mapping[Event, str]] = {
    "sign_in": "sign-ins.jsonl",
    "auth_failure": "failures.jsonl",
    "query": "queries.jsonl",
    "deletion": "deletions.jsonl",
    "triage": "triage.jsonl",
    "destination": "destinations.jsonl",
}
"""Each kind of event has its own file, so a flood of one cannot displace another."""

WINDOW_S: Final = 600
"""Interval in which repeats of an event are counted instead of written."""

MAX_TRACKED: Final = 1_000
"""Maximum number of distinct events of a kind that are tracked in one interval."""

MAX_FAILURES: Final = 200
"""Distinct failures in one interval after which further addresses are merged. Anyone can
cause failures, so their write rate must not grow with the number of addresses."""

MAX_TEXT_CHARS: Final = 16_384
"""Maximum recorded length of a path or of all parameters; longer ones are marked."""

_MOVING_PARAMETERS: Final = frozenset(
    {"start", "end", "since", "step", "pageToken"}
    | {"query.startTimeMin", "query.startTimeMax"}
)
"""Parameters that change with every poll of a live view."""

_TRAIL_KEY: Final = "zerostate.audit"

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class _Repeats:
    latest: Fields
    count: int = 0


@final
class AuditLog:
    """A directory of JSON Lines files. Not thread-safe: use it on the event loop.

    The first occurrence of an event is written immediately. Its repeats are written as
    one entry with a ``repeats`` count by `flush`. A write error drops the entry and is
    logged, except for changes.
    """

    def __init__(self, directory: Path, clock: Clock | None = None) -> None:
        """Create `directory` and its files if they are missing.

        Raises:
            ConfigError: The directory is not writable.
        """
        self._directory = directory
        self._clock = clock or SystemClock()
        self._tracked: dict[Event, dict[Hashable, _Repeats]] = {
            event: {} for event in FILE_NAMES
        }
        self._dropped = 0
        try:
            make_private_directory(directory)
            for name in FILE_NAMES.values():
                os.close(open_for_append(directory / name))
        except OSError as error:
            raise ConfigError(
                f"--audit-log: cannot write to {directory}: {error.strerror}; "
                "specify a directory that the stack's user can write to"
            ) from error

    def sign_in(self, actor: Fields) -> None:
        self._record("sign_in", tuple(actor.items()), actor)

    def failure(self, actor: Fields, reason: str) -> None:
        """Record a rejected request. Neither argument may contain text from the request."""
        fields = {**actor, "reason": reason}
        tracked = self._tracked["auth_failure"]
        if len(tracked) >= MAX_FAILURES and tuple(fields.items()) not in tracked:
            fields.pop("client", None)
            fields["peer"] = "other"
        self._record("auth_failure", tuple(fields.items()), fields)

    def export_failure(self, address: str, message: str) -> None:
        """Record a request that a receiver rejected; the remedy in `message` is omitted."""
        self.failure({"peer": address, "port": "receiver"}, message.partition(";")[0])

    def query(self, actor: Fields, scope: Scope) -> None:
        parameters: dict[str, list[str]] = {}
        remaining_chars = MAX_TEXT_CHARS
        for name, value in parse_qsl(scope["query_string"].decode(errors="replace")):
            if name != "token" and remaining_chars > 0:
                values = parameters.setdefault(name[:remaining_chars], [])
                values.append(value[:remaining_chars])
                remaining_chars -= len(name) + len(value) + 1
        method, path = scope["method"], scope["path"][:MAX_TEXT_CHARS]
        fields = {**actor, "method": method, "path": path, "parameters": parameters}
        if remaining_chars <= 0 or path != scope["path"]:
            fields["truncated"] = True
        stable = [
            pair for pair in parameters.items() if pair[0] not in _MOVING_PARAMETERS
        ]
        if len(self._tracked["query"]) >= MAX_TRACKED:
            self._flush("query")
        self._record("query", (*actor.items(), method, path, repr(stable)), fields)

    def change(self, event: Event, fields: Fields) -> None:
        """Record a change, such as a deletion, durably.

        Raises:
            StoreUnavailableError: The entry was not written.
        """
        path = self._directory / FILE_NAMES[event]
        try:
            append_entry(path, self._entry(event, fields), sync=True)
        except OSError as error:
            raise StoreUnavailableError(
                f"cannot write the audit log {path}: {error.strerror}"
            ) from error

    def flush(self) -> None:
        """Write the counts of repeated events, and start a new interval."""
        for event in FILE_NAMES:
            self._flush(event)

    def _flush(self, event: Event) -> None:
        tracked, self._tracked[event] = self._tracked[event], {}
        for key, repeats in tracked.items():
            if repeats.count and event == "sign_in":
                # Every request through the proxy looks like a sign-in. The session
                # lasts until an interval passes without one.
                self._tracked[event][key] = _Repeats(repeats.latest)
            elif repeats.count:
                self._write(event, {**repeats.latest, "repeats": repeats.count})

    def _record(self, event: Event, key: Hashable, fields: Fields) -> None:
        tracked = self._tracked[event]
        if repeats := tracked.get(key):
            repeats.latest = fields
            repeats.count += 1
            return
        if event == "auth_failure" or len(tracked) < MAX_TRACKED:
            tracked[key] = _Repeats(fields)
        self._write(event, fields)

    def _write(self, event: Event, fields: Fields) -> None:
        path = self._directory / FILE_NAMES[event]
        entry = self._entry(event, fields)
        if self._dropped:
            entry["dropped"] = self._dropped
        try:
            append_entry(path, entry)
        except OSError as error:
            if not self._dropped:
                _log.error("cannot write the audit log %s: %s", path, error.strerror)
            self._dropped += 1
        else:
            self._dropped = 0

    def _entry(self, event: Event, fields: Fields) -> dict[str, object]:
        now = datetime.fromtimestamp(self._clock.wall_ns() / NS_PER_S, UTC)
        time = now.isoformat(timespec="milliseconds").replace("+00:00", "Z")
        return {"time": time, "event": event, **fields}


def attach(scope: Scope, log: AuditLog | None, actor: Fields) -> None:
    """Enable `actor_name` and the ``record_*`` functions for a request of `actor`."""
    scope[_TRAIL_KEY] = (log, actor)


def actor_name(scope: Scope) -> str:
    """Return the name of the user or the token that made a request, or ``anonymous``."""
    _, actor = scope.get(_TRAIL_KEY, (None, {}))
    return str(actor.get("user") or actor.get("token") or "anonymous")


def record_deletion(scope: Scope, **fields: object) -> None:
    """Record a deletion by the sender of a request, if the audit log is enabled.

    Raises:
        StoreUnavailableError: The entry was not written.
    """
    _record_change(scope, "deletion", fields)


def record_triage(scope: Scope, **fields: object) -> None:
    """Like `record_deletion`, for a triage decision. Pass no text from the request."""
    _record_change(scope, "triage", fields)


def record_destination(scope: Scope, **fields: object) -> None:
    """Like `record_deletion`, for an action on a destination. Never pass its address."""
    _record_change(scope, "destination", fields)


def _record_change(scope: Scope, event: Event, fields: Fields) -> None:
    log, actor = scope.get(_TRAIL_KEY, (None, {}))
    if log:
        log.change(event, {**actor, **fields})

"""Election of one stack per role among those that share a database."""

import time
from contextlib import suppress
from typing import Final, final
from uuid import uuid4

from zerostate.errors import ZeroStateError
from zerostate.stack.store.clickhouse.client import AccessDeniedError, Client

LEASE_S: Final = 30
"""Time after which another stack replaces one that has stopped without notice."""

_RENEWAL_S: Final = LEASE_S / 3
_DENIED_RETRY_S: Final = 600


@final
class Lease:
    """A candidacy for a role, which the longest-standing live candidate holds.

    This is not mutual exclusion: two stacks may both hold a role for a few seconds.
    Methods block.
    """

    def __init__(self, client: Client, table: str, role: str) -> None:
        self._client = client
        self._table = table
        self._role = role
        self._id = uuid4().hex
        self._since_ns = 0
        self._renewed_s = self._denied_s = -float("inf")

    def renew(self) -> None:
        """Declare or extend the candidacy, if the user may write."""
        now_s = time.monotonic()
        age_s = now_s - self._renewed_s
        if age_s < _RENEWAL_S or now_s - self._denied_s < _DENIED_RETRY_S:
            return
        # A candidate that returns does not displace its successor.
        since_ns = self._since_ns if age_s < LEASE_S else time.time_ns()
        try:
            self._write(since_ns, LEASE_S)
        except AccessDeniedError:
            self._denied_s = now_s
        else:
            self._since_ns, self._renewed_s = since_ns, now_s

    def is_held(self, *, if_vacant: bool = False) -> bool:
        """Return whether this stack holds the role, or `if_vacant` if none does."""
        holders = self._client.rows(f"""
SELECT Holder FROM {self._table} WHERE Role = '{self._role}' GROUP BY Holder
HAVING max(Renewed) + toIntervalSecond(argMax(Seconds, Renewed)) > now64(6)
    AND argMax(Seconds, Renewed) > 0
ORDER BY argMax(Since, Renewed), Holder LIMIT 1
""")  # noqa: S608  # our own names
        return holders == [(self._id,)] if holders else if_vacant

    def has_had_candidates(self) -> bool:
        """Return whether any stack has declared itself within the table's TTL of a day."""
        query = f"SELECT 1 FROM {self._table} WHERE Role = '{self._role}' LIMIT 1"  # noqa: S608  # our own names
        return bool(self._client.rows(query))

    def release(self) -> None:
        """Withdraw the candidacy. If that fails, it expires."""
        if time.monotonic() - self._renewed_s < LEASE_S:
            self._renewed_s = -float("inf")
            with suppress(ZeroStateError):
                self._write(self._since_ns, 0)

    def _write(self, since_ns: int, seconds: int) -> None:
        self._client.run(
            f"INSERT INTO {self._table} "
            f"SELECT '{self._role}', '{self._id}', {since_ns}, now64(6), {seconds}"
        )

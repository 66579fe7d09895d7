"""Operator-issued peer bans, persisted across restarts."""

import json
import math
from collections.abc import Callable
from pathlib import Path
from typing import Final, final

import trio

from zerostate.clock import Clock
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.evidence.identity import parse_peer_id
from zerostate.ids import PeerId
from zerostate.node.storage.disk import replace_file
from zerostate.p2p.trust import AccessList
from zerostate.units import NS_PER_S

MAX_FILE_BYTES: Final = 1 << 20
"""Read limit for the ban file. A full ban list is about 350 KB."""

MAX_END_UNIX_NS: Final = (1 << 63) - 1
"""Latest supported expiry (year 2262). Later values, from manual edits, are clamped to it."""

_VERSION: Final = 1


@final
class Bans:
    """File-backed ban list with wall-clock expiry times.

    A failed write is retried with the next change.
    """

    def __init__(
        self,
        path: Path,
        access: AccessList,
        clock: Clock,
        *,
        write: Callable[[Path, bytes], None] = replace_file,
    ) -> None:
        self._path = path
        self._access = access
        self._clock = clock
        self._write_file = write
        self._lock = trio.Lock()

    def restore(self) -> None:
        """Reapply the stored bans for their remaining durations.

        The file is read synchronously, so that no message from a banned peer is handled
        first.

        Raises:
            StoreCorruptError: The file is invalid. Ignoring it would admit banned peers.
        """
        now_ns = self._clock.wall_ns()
        try:
            for peer_id, until_unix_ns in self._read().items():
                remaining_s = math.inf
                if until_unix_ns is not None:
                    remaining_s = (until_unix_ns - now_ns) / NS_PER_S
                if remaining_s > 0:
                    self._access.ban(peer_id, remaining_s, "banned before the restart")
        except (RecursionError, ValueError) as exc:
            raise StoreCorruptError(
                f"{self._path}: invalid ban list ({exc}); repair it, or remove it to"
                " clear all bans"
            ) from exc

    async def ban(self, peer_id: PeerId, for_s: float) -> str | None:
        """Ban `peer_id` (see `AccessList.ban`) and persist the ban.

        Returns:
            None, or the error message if the ban is in effect but was not persisted.

        Raises:
            ValueError: `peer_id` is the local peer, or `for_s` is not positive.
        """
        self._access.ban(peer_id, for_s, "requested on the control socket")
        return await self._persist()

    async def unban(self, peer_id: PeerId) -> tuple[bool, str | None]:
        """Lift a ban; return whether it existed, and any error from persisting the change."""
        return self._access.unban(peer_id), await self._persist()

    def ends(self) -> dict[PeerId, int | None]:
        """Return each ban's expiry in Unix nanoseconds, or None for a permanent ban."""
        now_ns = self._clock.wall_ns()
        return {
            peer_id: None
            if math.isinf(remaining_s)
            else now_ns + round(remaining_s * NS_PER_S)
            for peer_id, remaining_s in self._access.bans().items()
        }

    async def _persist(self) -> str | None:
        async with self._lock:
            document = {"version": _VERSION, "bans": self.ends()}
            try:
                await trio.to_thread.run_sync(
                    self._write_file, self._path, json.dumps(document).encode()
                )
            except StoreUnavailableError as exc:
                return str(exc)
        return None

    def _read(self) -> dict[PeerId, int | None]:
        try:
            with self._path.open("rb") as file:
                data = file.read(MAX_FILE_BYTES)
        except FileNotFoundError:
            return {}
        except OSError as exc:
            raise StoreCorruptError(f"{self._path}: {exc.strerror}") from exc
        return _parse(data)


def _parse(data: bytes) -> dict[PeerId, int | None]:
    match json.loads(data):
        case {"version": version, "bans": dict(bans)} if version == _VERSION:
            return {
                parse_peer_id(peer_id): _parse_expiry(end)
                for peer_id, end in bans.items()
            }
    raise ValueError(f"expected an object with version {_VERSION}")


def _parse_expiry(value: object) -> int | None:
    if value is None:
        return None
    if type(value) is not int:
        raise ValueError(f"invalid expiry time {value!r}")
    return max(0, min(value, MAX_END_UNIX_NS))

"""The roster of a private group, in ``group.json`` and on the wire."""

from pathlib import Path
from typing import Annotated, Final, Literal, Self

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, ValidationError

from zerostate._base.files import read_public
from zerostate.errors import StoreCorruptError, WireError
from zerostate.evidence.identity import parse_peer_id
from zerostate.ids import PeerId
from zerostate.node.group.chain import GroupChain

ROSTER_NAME: Final = "group.json"

MAX_MEMBERS: Final = 256
"""Maximum members, including the owner, which is connected to all of them."""

MAX_INVITES: Final = 256
"""Maximum open invites, and maximum closed ones that are remembered."""

MAX_NAME_CHARS: Final = 128

MAX_ROSTER_BYTES: Final = 1 << 20
"""Size limit of a roster; a full one needs a quarter of this."""

_PeerId = Annotated[PeerId, AfterValidator(parse_peer_id)]

Closure = Literal["expired", "used_up", "revoked"]

BackendName = Annotated[str, Field(max_length=MAX_NAME_CHARS, pattern=r"^[ -~]+$")]


def is_valid_name(name: str) -> bool:
    return 0 < len(name) <= MAX_NAME_CHARS and name.isprintable()


class OpenInvite(BaseModel):
    model_config = ConfigDict(frozen=True)

    expires_unix_s: int

    uses_left: int | None = None
    """None for no limit, in an invite of an earlier version."""


class GroupSettings(BaseModel):
    """The owner's settings that apply to members.

    Members follow `payment`, and copy the others into their configuration when they join.
    """

    model_config = ConfigDict(frozen=True)

    payment: bool = True
    trace_backend: BackendName | None = None
    chain: GroupChain | None = None
    sampling_rate: Annotated[float, Field(ge=0, le=1)] | None = None


class Roster(GroupSettings):
    """A group's members and settings. Unknown fields are ignored, for later versions."""

    version: Literal[1] = 1
    owner: _PeerId

    members: Annotated[dict[_PeerId, str], Field(max_length=MAX_MEMBERS)] = {}
    """Self-declared names, by peer id."""

    invites: dict[_PeerId, OpenInvite] = {}
    """Known only to the owner."""

    closed_invites: dict[_PeerId, Closure] = {}
    """Why the latest invites were closed, oldest first. Known only to the owner."""

    duplicated: Annotated[frozenset[_PeerId], Field(max_length=MAX_MEMBERS)] = (
        frozenset()
    )
    """The members whose identity several running peers use. It is sent, but not stored."""

    def to_wire(self) -> bytes:
        omitted = {"invites", "closed_invites"}
        if not self.duplicated:
            omitted.add("duplicated")
        return self.model_dump_json(exclude=omitted, exclude_none=True).encode()

    @classmethod
    def from_wire(cls, data: bytes, owner: PeerId) -> Self:
        """Parse a roster received from `owner`, or raise `WireError`."""
        try:
            roster = cls.model_validate_json(data)
        except ValidationError as exc:
            raise WireError(f"{owner} sent an invalid roster") from exc
        return roster.model_copy(
            update={"owner": owner, "invites": {}, "closed_invites": {}}
        )

    @classmethod
    def load(cls, path: Path, owner: PeerId) -> Self:
        """Read the roster of `owner`'s group; it is empty if the file has none.

        Raises:
            StoreCorruptError: The file is unreadable or invalid.
        """
        try:
            roster = cls.model_validate_json(
                read_public(path, max_bytes=MAX_ROSTER_BYTES)
            )
        except FileNotFoundError:
            return cls(owner=owner)
        except (OSError, ValidationError) as exc:
            reason = getattr(exc, "strerror", None) or "invalid roster"
            raise StoreCorruptError(
                f"{path}: {reason}; restore it from a backup, or remove it. A member"
                " then fetches it again; an owner must invite its members again"
            ) from exc
        return roster if roster.owner == owner else cls(owner=owner)

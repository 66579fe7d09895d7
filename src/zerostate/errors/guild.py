"""Errors between the members of a guild."""

from zerostate.errors.base import ZeroStateError


class GuildError(ZeroStateError):
    """Something between the members of a guild went wrong."""

    code = "guild"


class GuildNotFormedError(GuildError):
    """Too few members joined in time."""

    code = "guild_not_formed"
    retryable = True


class GuildNotFoundError(GuildError):
    """No such guild here."""

    code = "guild_not_found"


class GuildFullError(GuildError):
    """The guild has as many members as it takes."""

    code = "guild_full"


class NotAMemberError(GuildError):
    """The sender is not a member of the guild."""

    code = "not_a_member"


class GuildEndedError(GuildError):
    """The guild has come to its end while something was under way in it.

    Attributes:
        reason: Why, one of `zerostate.guild.registry.END_REASONS`.
    """

    code = "guild_ended"

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class GuildRoleError(GuildError):
    """The member's role in the guild does not allow that."""

    code = "guild_role"


class NoExecutorError(GuildError):
    """No member offers what the task needs."""

    code = "no_executor"


class GuildExpiredError(GuildError):
    """The guild's time is over."""

    code = "guild_expired"


class GuildKeyError(GuildError):
    """A guild's key, or what was sealed with it, does not open; no key was changed.

    Attributes:
        reason: Stable slug (``malformed``, ``authentication``, ``public_key`` …).
    """

    code = "guild_key"

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class OldEpochError(GuildError):
    """Sealed with a key that was rotated away longer ago than the grace.

    Attributes:
        epoch: The epoch of that key.
    """

    code = "old_epoch"

    def __init__(self, epoch: int) -> None:
        super().__init__(f"the key of epoch {epoch} is no longer accepted")
        self.epoch = epoch


class UnknownEpochError(GuildError):
    """Sealed with a key newer than any that this peer holds; it may be on its way.

    Attributes:
        epoch: The epoch of that key.
    """

    code = "unknown_epoch"
    retryable = True

    def __init__(self, epoch: int) -> None:
        super().__init__(f"the key of epoch {epoch} has not come yet")
        self.epoch = epoch


class GuildLogError(GuildError):
    """An entry does not continue the guild's log; the log was not changed.

    Attributes:
        reason: Stable slug (``gap``, ``known``, ``fork``, ``signer`` …).
    """

    code = "guild_log"

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason

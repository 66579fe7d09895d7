"""Guild errors."""

from zerostate.errors.base import ZeroStateError


class GuildError(ZeroStateError):
    """Base class of guild errors."""

    code = "guild"


class GuildNotFormedError(GuildError):
    """Too few members joined in time."""

    code = "guild_not_formed"
    retryable = True


class GuildNotFoundError(GuildError):
    """The guild is unknown to this peer."""

    code = "guild_not_found"


class GuildFullError(GuildError):
    """The guild has reached its member limit."""

    code = "guild_full"


class NotAMemberError(GuildError):
    """The sender is not a member of the guild."""

    code = "not_a_member"


class GuildEndedError(GuildError):
    """The guild ended while an operation was in progress.

    Attributes:
        reason: A `zerostate.guild.registry.EndReason`.
    """

    code = "guild_ended"

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class GuildRoleError(GuildError):
    """The member's role does not permit the operation."""

    code = "guild_role"


class NoExecutorError(GuildError):
    """No member meets the task's requirements."""

    code = "no_executor"


class GuildExpiredError(GuildError):
    """The guild's lifetime has elapsed."""

    code = "guild_expired"


class GuildKeyError(GuildError):
    """A guild key or sealed message cannot be decrypted; the keys are unchanged.

    Attributes:
        reason: Stable slug (``malformed``, ``authentication``, ``public_key`` …).
    """

    code = "guild_key"

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class OldEpochError(GuildError):
    """A message was sealed with the key of `epoch`, whose grace period has expired."""

    code = "old_epoch"

    def __init__(self, epoch: int) -> None:
        super().__init__(f"the key of epoch {epoch} is no longer accepted")
        self.epoch = epoch


class UnknownEpochError(GuildError):
    """A message was sealed with the key of `epoch`, which this peer has not received yet."""

    code = "unknown_epoch"
    retryable = True

    def __init__(self, epoch: int) -> None:
        super().__init__(f"the key of epoch {epoch} has not been received yet")
        self.epoch = epoch


class GuildLogError(GuildError):
    """An entry does not extend the guild log; the log is unchanged.

    Attributes:
        reason: Stable slug (``gap``, ``known``, ``fork``, ``signer`` …).
    """

    code = "guild_log"

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason

"""Guild settings."""

from dataclasses import dataclass
from typing import Final

from zerostate.errors import ConfigError
from zerostate.guild.membership import MAX_CAPABILITIES, MAX_CAPABILITY_CHARS, MAX_PRICE
from zerostate.guild.transitions import MAX_MEMBERS

MAX_GUILDS: Final = 1024
"""Maximum of `GuildConfig.max_guilds`; each guild costs a task, a topic and a log."""

MAX_TTL_S: Final = 30 * 86_400.0
"""Maximum of `GuildConfig.ttl_s`: 30 days."""

MAX_HEARTBEAT_INTERVAL_S: Final = 3600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class GuildConfig:
    """Settings of a peer's guilds."""

    capabilities: tuple[str, ...] = ()
    """Capabilities that this peer offers. If empty, it joins no other peer's guild."""

    observes: bool = False
    """Join every announced guild that is not full as an observer, which only receives broadcasts.

    Mutually exclusive with `capabilities`.
    """

    price_base: int | None = None
    """Base price per successful result, in the smallest unit; None offers no price."""

    price_per_gigafuel: int | None = None
    """Price per billion units of fuel, in the smallest unit; requires `price_base`."""

    heartbeat_interval_s: float = 30.0
    """Interval between a member's heartbeats, in seconds.

    The creator of a guild sets the interval (at least 1 s) and evicts members that miss
    two heartbeats.
    """

    confirm_timeout_s: float = 2.0
    """Time to wait for confirmation of a gossiped message before resending it on a
    direct stream, in seconds.
    """

    max_guilds: int = 64
    """Maximum concurrent guilds.

    At the limit, the peer leaves the guild that has been idle longest (at least a
    minute) or else ignores announcements. At most half may have been created by any one
    other peer.
    """

    max_members: int = 50
    """Maximum size of a guild that this peer creates, including itself."""

    ttl_s: float = 3600.0
    """Lifetime of a guild that this peer creates, in seconds."""

    def __post_init__(self) -> None:
        """Validate all fields and report every problem in one `ConfigError`."""
        limits = {
            "heartbeat_interval_s": MAX_HEARTBEAT_INTERVAL_S,
            "confirm_timeout_s": MAX_HEARTBEAT_INTERVAL_S,
            "max_guilds": MAX_GUILDS,
            "max_members": MAX_MEMBERS,
            "ttl_s": MAX_TTL_S,
        }
        problems = [
            f"guild.{name}: must be > 0 and <= {limit:g}, got {value}"
            for name, limit in limits.items()
            if not 0 < (value := getattr(self, name)) <= limit
        ]
        problems += self._offer_problems()
        if problems:
            raise ConfigError(*problems)

    def _offer_problems(self) -> list[str]:
        """Validate the offered capabilities and prices; return the error messages."""
        names = self.capabilities
        prices = (self.price_base, self.price_per_gigafuel)
        set_prices = [price for price in prices if price is not None]
        problems = {
            f"guild.capabilities: at most {MAX_CAPABILITIES} are allowed": (
                len(names) > MAX_CAPABILITIES
            ),
            f"guild.capabilities: names must have 1 to {MAX_CAPABILITY_CHARS} "
            "characters": any(
                not 0 < len(name) <= MAX_CAPABILITY_CHARS for name in names
            ),
            "guild.price_base, guild.price_per_gigafuel: set both or neither": (
                len(set_prices) == 1
            ),
            "guild.price_base, guild.price_per_gigafuel: must be 0 to 2**63 - 1": any(
                not 0 <= price <= MAX_PRICE for price in set_prices
            ),
            "guild.observes: an observer cannot make offers; remove capabilities and"
            " prices, or disable observes": self.observes and bool(names or set_prices),
        }
        return [problem for problem, applies in problems.items() if applies]

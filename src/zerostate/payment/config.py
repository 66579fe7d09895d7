"""Payment settings."""

from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from zerostate._base.loopback import is_loopback
from zerostate.errors import ConfigError
from zerostate.evidence.channel_update import MAX_AMOUNT
from zerostate.evidence.ethereum import ZERO_ADDRESS, EthAddress
from zerostate.payment.chain.config import LOCAL_CHAIN_ID, ChainConfig
from zerostate.units import Minor

MIN_WINDOW_S: Final = 10
"""Minimum challenge window enforced by the contract, in seconds."""

MAX_WINDOW_S: Final = 30 * 86_400
"""Maximum challenge window enforced by the contract, in seconds."""

MIN_TTL_S: Final = 60
"""Minimum channel lifetime, in seconds, including the time to open it."""

USUAL_MAX_WINDOW_S: Final = 7 * 86_400
"""Default for the longest challenge window that a peer accepts, in seconds."""

MAX_TTL_S: Final = 366 * 86_400
"""Maximum channel lifetime, in seconds; the deposit stays locked if the payee disappears."""

MAX_WATCHTOWERS: Final = 8
"""Maximum watchtowers per peer; each costs one connection per second during payments."""

STORE_FILE: Final = "payments.db"

KEY_FILE: Final = "payment.key"

KEYSTORE_FILE: Final = "payment.keystore.json"


@dataclass(frozen=True, slots=True, kw_only=True)
class PaymentConfig:
    """Settings for sending and receiving payments."""

    data_dir: Path
    """Directory of the channel store and the key; created (mode 0700) if missing."""

    passphrase_file: Path | None = None
    """File containing the key's passphrase; must be accessible only to its owner.
    Defaults to ``ZEROSTATE_PAYMENT_PASSPHRASE``. If neither is set, the key is stored
    unencrypted."""

    chain_id: int = LOCAL_CHAIN_ID
    """Chain id in the signing domain. Channels for other chains are rejected."""

    contract: EthAddress = ZERO_ADDRESS
    """Contract address in the signing domain; the zero address if none is deployed."""

    chain: ChainConfig | None = None
    """Connection to the chain that funds the channels, which overrides `chain_id` and
    `contract`. If None, channels are unfunded."""

    window_s: int = 86_400
    """Challenge window of channels that this peer opens, in seconds: the time that it
    or its watchtower has to challenge a stale close. Incoming channels with a shorter
    window are rejected."""

    max_window_s: int = USUAL_MAX_WINDOW_S
    """Maximum accepted challenge window, in seconds; funds can be locked for this long."""

    ttl_s: int = 30 * 86_400
    """Lifetime of channels that this peer opens, in seconds; it closes them on expiry."""

    max_own_deposit: Minor = Minor(0)  # noqa: RUF009  # a NewType of an int
    """Maximum amount that this peer deposits in a channel opened by another peer."""

    max_exposure: Minor | None = None
    """Maximum unwithdrawn amount that one channel may owe this peer. Further payments
    are rejected until a withdrawal. At zero exposure, the limit applies to each payment
    in a batch individually. If 0, every payment is rejected. If None, only the payer's
    deposit limits exposure."""

    watchtowers: tuple[str, ...] = ()
    """Watchtower URLs, such as ``http://127.0.0.1:8480``. Each receives the latest
    state of every funded channel. At most `MAX_WATCHTOWERS`."""

    max_deposit: Minor = Minor(MAX_AMOUNT)  # noqa: RUF009  # a NewType of an int
    """Maximum deposit that this peer makes or accepts."""

    request_timeout_s: float = 10.0
    """Timeout of a request to a counterparty, in seconds."""

    max_channels: int = 10_000
    """Maximum number of channels in the store."""

    max_channels_per_peer: int = 64
    """Maximum channels per counterparty, so that a single peer cannot fill the store."""

    def __post_init__(self) -> None:
        problems = [
            f"payment.{name}: must be positive, got {value}"
            for name, value in (
                ("chain_id", self.chain_id),
                ("max_deposit", self.max_deposit),
                ("request_timeout_s", self.request_timeout_s),
                ("max_channels", self.max_channels),
                ("max_channels_per_peer", self.max_channels_per_peer),
            )
            if not value > 0
        ]
        problems += self._chain_problems()
        problems += self._watchtower_problems()
        if self.max_deposit > MAX_AMOUNT:
            problems.append(
                f"payment.max_deposit: must be at most {MAX_AMOUNT}, got {self.max_deposit}"
            )
        if problems:
            raise ConfigError(*problems)

    def _chain_problems(self) -> list[str]:
        bounds: tuple[tuple[str, int, int, int], ...] = (
            ("window_s", self.window_s, MIN_WINDOW_S, MAX_WINDOW_S),
            ("max_window_s", self.max_window_s, self.window_s, MAX_WINDOW_S),
            ("ttl_s", self.ttl_s, MIN_TTL_S, MAX_TTL_S),
            ("max_own_deposit", self.max_own_deposit, 0, MAX_AMOUNT),
            ("max_exposure", self.max_exposure or 0, 0, MAX_AMOUNT),
        )
        return [
            f"payment.{name}: must be between {low} and {high}, got {value}"
            for name, value, low, high in bounds
            if not low <= value <= high
        ]

    def _watchtower_problems(self) -> list[str]:
        problems = [
            f"payment.watchtowers: {problem}"
            for problem in map(tower_url_problem, self.watchtowers)
            if problem is not None
        ]
        if len(set(self.watchtowers)) != len(self.watchtowers):
            problems.append("payment.watchtowers: contains a duplicate URL")
        if len(self.watchtowers) > MAX_WATCHTOWERS:
            problems.append(
                f"payment.watchtowers: at most {MAX_WATCHTOWERS} are allowed, "
                f"got {len(self.watchtowers)}"
            )
        return problems


def tower_url_problem(url: str) -> str | None:
    """Return the validation error for a watchtower URL, or None if it is valid.

    Non-loopback hosts require TLS, because a state reveals the parties and their tasks.
    """
    try:
        parts = urlsplit(url)
        host, _ = parts.hostname, parts.port
    except ValueError as exc:
        return f"{url!r} is not a valid watchtower URL: {exc}"
    if parts.scheme not in {"http", "https"} or not host or parts.path.strip("/"):
        return f"{url!r} is not a valid watchtower URL; expected a URL such as http://127.0.0.1:8480"
    if parts.scheme == "http" and not is_loopback(host):
        return f"{url!r}: use https for a non-loopback host"
    return None

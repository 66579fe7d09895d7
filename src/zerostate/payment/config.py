"""How a peer pays and is paid."""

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
"""Shortest challenge window of a channel, in seconds: the contract's bound."""

MAX_WINDOW_S: Final = 30 * 86_400
"""Longest one, in seconds: the contract's bound."""

MIN_TTL_S: Final = 60
"""Shortest lifetime of a channel, in seconds; opening it takes some of that."""

USUAL_MAX_WINDOW_S: Final = 7 * 86_400
"""Longest challenge window that a peer accepts by default, in seconds."""

MAX_TTL_S: Final = 366 * 86_400
"""Longest lifetime of a channel, in seconds. The payer's money is locked that long if
the payee disappears."""

MAX_WATCHTOWERS: Final = 8
"""Most watchtowers of one peer. While it pays, each takes a connection per second."""

STORE_FILE: Final = "payments.db"
"""Name of the channel store in the data directory."""

KEY_FILE: Final = "payment.key"
"""Name of the Ethereum key's file in the data directory, while not encrypted."""

KEYSTORE_FILE: Final = "payment.keystore.json"
"""Name of the encrypted Ethereum key's file in the data directory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PaymentConfig:
    """How a peer pays and is paid."""

    data_dir: Path
    """Directory of the channel store and the key; created (mode 0700) if missing."""

    passphrase_file: Path | None = None
    """File with the passphrase of the encrypted key; only its owner may have access.
    None takes ``ZEROSTATE_PAYMENT_PASSPHRASE``; without either, the key is not
    encrypted."""

    chain_id: int = LOCAL_CHAIN_ID
    """Chain that signatures are for. Channels of another chain are refused."""

    contract: EthAddress = ZERO_ADDRESS
    """Contract that signatures are for; the zero address while there is none."""

    chain: ChainConfig | None = None
    """How to reach the chain that channels are funded on. None: channels are unfunded.
    With a chain, `chain_id` and `contract` are taken from there."""

    window_s: int = 86_400
    """Challenge window of channels that this peer opens, in seconds: how long it, or
    its watchtower, may be offline while the counterparty closes with an old state.
    Channels with a shorter window are refused."""

    max_window_s: int = USUAL_MAX_WINDOW_S
    """Longest challenge window accepted, in seconds: money can be held back that
    long."""

    ttl_s: int = 30 * 86_400
    """How long a channel that this peer opens accepts payments, in seconds. Then this
    peer closes it."""

    max_own_deposit: Minor = Minor(0)  # noqa: RUF009  # a NewType of an int
    """Most that this peer deposits in a channel that another peer opens."""

    max_exposure: Minor | None = None
    """Most that one channel may owe this peer. Further payments are refused until a
    part is withdrawn. If several tasks are paid with one state and nothing is owed yet,
    the limit applies to each of them. None: as much as the payer deposited."""

    watchtowers: tuple[str, ...] = ()
    """Addresses of watchtowers, such as ``http://127.0.0.1:8480``. Each gets the newest
    state of every funded channel. At most `MAX_WATCHTOWERS`."""

    max_deposit: Minor = Minor(MAX_AMOUNT)  # noqa: RUF009  # a NewType of an int
    """Largest deposit that this peer makes or accepts."""

    request_timeout_s: float = 10.0
    """Longest wait for a counterparty's answer, in seconds."""

    max_channels: int = 10_000
    """Most channels in the store."""

    max_channels_per_peer: int = 64
    """Most channels with one counterparty, so that nobody can fill the store alone."""

    def __post_init__(self) -> None:
        problems = [
            f"payment.{name}: {value} is not positive"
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
                f"payment.max_deposit: {self.max_deposit} is above {MAX_AMOUNT}"
            )
        if problems:
            raise ConfigError(*problems)

    def _chain_problems(self) -> list[str]:
        bounds: tuple[tuple[str, int, int, int], ...] = (
            ("window_s", self.window_s, MIN_WINDOW_S, MAX_WINDOW_S),
            ("max_window_s", self.max_window_s, self.window_s, MAX_WINDOW_S),
            ("ttl_s", self.ttl_s, MIN_TTL_S, MAX_TTL_S),
            ("max_own_deposit", self.max_own_deposit, 0, MAX_AMOUNT),
            ("max_exposure", self.max_exposure or 1, 1, MAX_AMOUNT),
        )
        return [
            f"payment.{name}: {value} is not within {low} to {high}"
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
            problems.append("payment.watchtowers: one is named twice")
        if len(self.watchtowers) > MAX_WATCHTOWERS:
            problems.append(
                f"payment.watchtowers: {len(self.watchtowers)}; at most "
                f"{MAX_WATCHTOWERS}"
            )
        return problems


def tower_url_problem(url: str) -> str | None:
    """Return why no states can be submitted to `url`; None if they can.

    Other machines need TLS: a state shows who works for whom, and on what.
    """
    try:
        parts = urlsplit(url)
        host, _ = parts.hostname, parts.port
    except ValueError as exc:
        return f"{url!r} is not the address of a watchtower: {exc}"
    if parts.scheme not in {"http", "https"} or not host or parts.path.strip("/"):
        return (
            f"{url!r} is not the address of a watchtower, such as http://127.0.0.1:8480"
        )
    if parts.scheme == "http" and not is_loopback(host):
        return f"{url!r}: use https for another machine"
    return None

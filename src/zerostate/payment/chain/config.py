"""Chain connection settings and their validation."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import MISSING, dataclass, field, fields
from pathlib import Path
from typing import Any, Final, cast
from urllib.parse import urlsplit

from zerostate._base.settings_file import no_such_setting, number_problem
from zerostate.errors import ConfigError
from zerostate.evidence.ethereum import ZERO_ADDRESS, EthAddress

LOCAL_CHAIN_ID: Final = 31337
"""The chain id of local development chains (anvil's and hardhat's default)."""

JOURNAL_FILE: Final = "transactions.db"

FULL_NODE_BLOCKS: Final = 127
"""Number of recent blocks whose state a non-archive node retains."""

GWEI: Final = 1_000_000_000

MAX_CHAIN_ID: Final = 2**53 - 1
"""Largest integer that every JSON implementation represents exactly."""

_ADDRESS: Final = re.compile(r"0x[0-9a-fA-F]{40}")


@dataclass(frozen=True, slots=True, kw_only=True)
class ChainConfig:
    """Chain connection settings and fee limits.

    Raises:
        ConfigError: Lists every invalid field.
    """

    data_dir: Path
    """Directory of the transaction journal; must exist."""

    url: str = field(repr=False)
    """HTTP or HTTPS JSON-RPC endpoint. Never displayed, because it may contain a secret."""

    contract: EthAddress = ZERO_ADDRESS
    """Address of the channel contract; the zero address if none is deployed."""

    confirmations: int = 12
    """Confirmations required for a transaction, including its own block (1 to 256). Use
    1 for a chain without reorgs, such as the development chain. Values above 127
    require an archive node."""

    request_timeout_s: float = 10.0
    """Timeout of one RPC request, in seconds."""

    confirm_timeout_s: float = 600.0
    """Confirmation timeout, in seconds; 12 blocks take about 150 s."""

    poll_s: float = 1.0
    """Polling interval while waiting for the chain, in seconds."""

    stuck_after_s: float = 60.0
    """Seconds before a pending transaction's fee is bumped; 60 is five Ethereum blocks."""

    max_replacements: int = 5
    """Maximum number of fee bumps per transaction, each by 25%."""

    max_fee_wei: int = 200 * GWEI
    """Maximum fee per unit of gas, in wei."""

    max_tip_wei: int = 2 * GWEI
    """Maximum priority fee per unit of gas before any bump, in wei."""

    gas_margin_ratio: float = 1.25
    """Gas limit as a multiple of the estimate (1 to 3), to allow for state changes."""

    reserve_gas: int = 400_000
    """Gas that the account must still be able to afford after other transactions.
    Closing, challenging, settling and claiming use 270,000 in total
    (`benchmarks/network/chain.py`), and gas limits are 25% higher."""

    def __post_init__(self) -> None:
        problems = [
            f"chain.{name}: must be between {low} and {high}, got {value}"
            for name, value, low, high in (
                ("confirmations", self.confirmations, 1, 256),
                ("request_timeout_s", self.request_timeout_s, 0.1, 300),
                ("confirm_timeout_s", self.confirm_timeout_s, 0.1, 86_400),
                ("poll_s", self.poll_s, 0.01, 60),
                ("stuck_after_s", self.stuck_after_s, 0.01, 3600),
                ("max_replacements", self.max_replacements, 0, 20),
                ("max_fee_wei", self.max_fee_wei, 1, 100_000 * GWEI),
                ("max_tip_wei", self.max_tip_wei, 0, 100_000 * GWEI),
                ("gas_margin_ratio", self.gas_margin_ratio, 1, 3),
                ("reserve_gas", self.reserve_gas, 0, 10_000_000),
            )
            if not low <= value <= high
        ]
        parts = urlsplit(self.url)
        if parts.scheme not in {"http", "https"} or not parts.hostname:
            problems.append("chain.url: must be an http or https URL")
        if problems:
            raise ConfigError(*problems)

    def warnings(self) -> tuple[str, ...]:
        """Return warnings about settings that not every RPC node supports."""
        if self.confirmations <= FULL_NODE_BLOCKS:
            return ()
        warning = (
            f"chain.confirmations is {self.confirmations}: values above"
            f" {FULL_NODE_BLOCKS} require an archive node at chain.url, because other"
            " nodes prune the state of older blocks"
        )
        return (warning,)


_REQUIRED: Final = ("url", "contract")


_NUMBERS: Final[Mapping[str, int | float]] = {
    field.name: field.default
    for field in fields(ChainConfig)
    if field.default is not MISSING and isinstance(field.default, int | float)
}


_NAMES: Final = frozenset({*_REQUIRED, *_NUMBERS, "chain_id"})


def chain_problems(settings: Mapping[str, object]) -> Iterator[str]:
    """Yield validation errors, omitting the URL because it may contain a secret."""
    yield from (f"{name}: missing" for name in _REQUIRED if name not in settings)
    wrong_types = list(_type_problems(settings))
    yield from wrong_types
    if wrong_types or "url" not in settings:
        return
    try:
        chain_config(settings, Path())
    except ConfigError as exc:
        yield from (problem.removeprefix("chain.") for problem in exc.problems)


def chain_config(settings: Mapping[str, object], data_dir: Path) -> ChainConfig:
    """Build a `ChainConfig` from settings validated by `chain_problems`.

    Raises:
        ConfigError: A number is out of range, or the URL is invalid.
    """
    values = {name: value for name, value in settings.items() if name != "chain_id"}
    contract = EthAddress(str(settings.get("contract", ZERO_ADDRESS)).lower())
    values["contract"] = contract
    return ChainConfig(data_dir=data_dir, **cast("dict[str, Any]", values))


def chain_id(settings: Mapping[str, object]) -> int:
    value = settings.get("chain_id", LOCAL_CHAIN_ID)
    if not isinstance(value, int):
        raise TypeError("chain_id must be an integer")
    return value


def _type_problems(settings: Mapping[str, object]) -> Iterator[str]:
    for name, value in settings.items():
        if name not in _NAMES:
            yield f"{name}: {no_such_setting(name, _NAMES)}"
        elif name == "url" and not isinstance(value, str):
            yield "url: must be a string"
        elif name == "contract" and not _is_contract(value):
            yield "contract: must be a contract address (0x and 40 hex digits)"
        elif name == "chain_id" and not _is_chain_id(value):
            yield f"chain_id: must be an integer from 1 to {MAX_CHAIN_ID}, got {value!r}"
        elif name in _NUMBERS and (problem := number_problem(value, _NUMBERS[name])):
            yield f"{name}: {problem}"


def _is_contract(value: object) -> bool:
    if not isinstance(value, str) or _ADDRESS.fullmatch(value) is None:
        return False
    return value.lower() != ZERO_ADDRESS


def _is_chain_id(value: object) -> bool:
    return type(value) is int and 0 < value <= MAX_CHAIN_ID

"""How a peer reaches its chain, and how that is written in a settings file."""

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
"""Name of the journal of sent transactions in the data directory."""

FULL_NODE_BLOCKS: Final = 127
"""Blocks behind the newest whose state every node has."""

GWEI: Final = 1_000_000_000
"""Wei in a gwei, the usual unit of fees."""

MAX_CHAIN_ID: Final = 2**53 - 1
"""Largest chain id: JSON numbers are exact up to here in every language."""

_ADDRESS: Final = re.compile(r"0x[0-9a-fA-F]{40}")


@dataclass(frozen=True, slots=True, kw_only=True)
class ChainConfig:
    """How a peer reaches its chain, and what it spends there at most.

    Raises:
        ConfigError: Lists every field that cannot be used.
    """

    data_dir: Path
    """Directory of the journal of sent transactions; must exist."""

    url: str = field(repr=False)
    """JSON-RPC endpoint of a node, http or https. May hold a secret: never shown."""

    contract: EthAddress = ZERO_ADDRESS
    """The channel contract; the zero address while there is none."""

    confirmations: int = 12
    """Blocks, its own included, after which a transaction is confirmed (1 to 256). 1
    for a chain without reorganisations, such as the development chain. Above 127, the
    node must be an archive node."""

    request_timeout_s: float = 10.0
    """Longest wait for one answer of the node, in seconds."""

    confirm_timeout_s: float = 600.0
    """Longest wait for a confirmation, in seconds; 12 blocks take about 150."""

    poll_s: float = 1.0
    """Time between requests while waiting for the chain, in seconds."""

    stuck_after_s: float = 60.0
    """How long a transaction may be in no block until it is sent with a higher fee, in
    seconds: five blocks of Ethereum."""

    max_replacements: int = 5
    """How often the fee of one transaction is raised at most, each time by a
    quarter."""

    max_fee_wei: int = 200 * GWEI
    """Highest price of a unit of gas, in wei."""

    max_tip_wei: int = 2 * GWEI
    """Highest tip for the producer of a block, in wei, before any raise."""

    gas_margin_ratio: float = 1.25
    """Gas limit in relation to the node's estimate (1 to 3), because the state may
    change in between."""

    reserve_gas: int = 400_000
    """Gas that the account must still be able to pay for after other transactions.
    Closing, challenging, settling and claiming take 270,000 (`benchmarks/chain.py`),
    and limits are a quarter higher."""

    def __post_init__(self) -> None:
        problems = [
            f"chain.{name}: {value} is not within {low} to {high}"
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
            problems.append("chain.url: not an http or https address of a node")
        if problems:
            raise ConfigError(*problems)

    def warnings(self) -> tuple[str, ...]:
        """Return what may not work with every node, each with the setting's name."""
        if self.confirmations <= FULL_NODE_BLOCKS:
            return ()
        warning = (
            f"chain.confirmations is {self.confirmations}: above {FULL_NODE_BLOCKS} the"
            " node at chain.url must be an archive node, for others have forgotten the"
            " state of such old blocks"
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
    """Yield everything that is wrong with `settings` from a file.

    Never shows the address of the node, which may contain a secret.
    """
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
    """Return the configuration in `settings`.

    Args:
        settings: Checked with `chain_problems`.
        data_dir: Of the node or watchtower.

    Raises:
        ConfigError: A number is out of bounds, or the address is invalid.
    """
    given = {name: value for name, value in settings.items() if name != "chain_id"}
    contract = EthAddress(str(settings.get("contract", ZERO_ADDRESS)).lower())
    given["contract"] = contract
    return ChainConfig(data_dir=data_dir, **cast("dict[str, Any]", given))


def chain_id(settings: Mapping[str, object]) -> int:
    """Return the id that the chain must have."""
    value = settings.get("chain_id", LOCAL_CHAIN_ID)
    if not isinstance(value, int):
        raise TypeError("the settings have problems of type")
    return value


def _type_problems(settings: Mapping[str, object]) -> Iterator[str]:
    for name, value in settings.items():
        if name not in _NAMES:
            yield f"{name}: {no_such_setting(name, _NAMES)}"
        elif name == "url" and not isinstance(value, str):
            yield "url: not a text"
        elif name == "contract" and not _is_contract(value):
            yield "contract: not the address of a contract (0x and 40 hex digits)"
        elif name == "chain_id" and not _is_chain_id(value):
            yield f"chain_id: {value!r} is not a whole number from 1 to {MAX_CHAIN_ID}"
        elif name in _NUMBERS and (problem := number_problem(value, _NUMBERS[name])):
            yield f"{name}: {problem}"


def _is_contract(value: object) -> bool:
    if not isinstance(value, str) or _ADDRESS.fullmatch(value) is None:
        return False
    return value.lower() != ZERO_ADDRESS


def _is_chain_id(value: object) -> bool:
    return type(value) is int and 0 < value <= MAX_CHAIN_ID

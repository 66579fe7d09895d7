"""Watchtower settings."""

import ipaddress
from pathlib import Path
from typing import Annotated, Final, Self

from pydantic import BaseModel, ConfigDict, Field, field_validator

from zerostate._base.settings_file import read_model
from zerostate.payment.chain.config import (
    ChainConfig,
    chain_config,
    chain_id,
    chain_problems,
)

MAX_CONFIG_BYTES: Final = 1 << 20

_MAX_PORT: Final = 65_535


class WatchtowerConfig(BaseModel):
    """Watchtower settings, read from a JSON or TOML file.

    Unknown keys are errors.
    """

    model_config = ConfigDict(extra="forbid", frozen=True, str_strip_whitespace=True)

    data_dir: Path
    """Directory of the watchtower's key, states and sent transactions; created (mode
    0700) if missing."""

    chain: Annotated[dict[str, object], Field(repr=False)]
    """Chain connection and fee limits, as in a node's settings: ``url``, ``contract``,
    ``chain_id`` (31337 by default), and the numeric fields of
    `zerostate.payment.chain.config.ChainConfig`."""

    passphrase_file: Path | None = None
    """File containing the key's passphrase; must be accessible only to its owner.
    Defaults to ``ZEROSTATE_PAYMENT_PASSPHRASE``. If neither is set, the key is stored
    unencrypted."""

    listen: str = "127.0.0.1:8480"
    """Loopback address and port for state submissions; port 0 selects a free port. Any
    local process can submit states, whose challenges the watchtower pays for, and can
    block other clients by opening many connections. It has no other access."""

    max_channels: Annotated[int, Field(ge=1, le=1_000_000)] = 10_000
    """Maximum number of watched channels; each state uses about 1 KiB of disk."""

    max_channels_per_owner: Annotated[int, Field(ge=1, le=1_000_000)] = 1_000
    """Maximum watched channels per Ethereum address, so that one party cannot fill the store."""

    poll_s: Annotated[float, Field(gt=0, le=3600, allow_inf_nan=False)] = 1.0
    """Event polling interval, in seconds; must be far shorter than any challenge window."""

    service_name: Annotated[str, Field(min_length=1, max_length=128)] = "watchtower"
    """``service.name`` of the watchtower's spans."""

    otlp_endpoint: str | None = None
    """OTLP endpoint for spans; defaults to OTEL_EXPORTER_OTLP_ENDPOINT or its default."""

    tracing: bool = True
    """Whether to record spans."""

    @field_validator("listen")
    @classmethod
    def _check_listen(cls, text: str) -> str:
        host, port = _address(text)
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    @property
    def address(self) -> tuple[str, int]:
        """The host and port parsed from `listen`."""
        return _address(self.listen)

    @field_validator("chain")
    @classmethod
    def _check_chain(cls, chain: dict[str, object]) -> dict[str, object]:
        problems = tuple(chain_problems(chain))
        if problems:
            raise ValueError("; ".join(problems))
        return chain

    @property
    def chain_config(self) -> ChainConfig:
        """The parsed `chain` settings, with the transaction journal in `data_dir`."""
        return chain_config(self.chain, self.data_dir)

    @property
    def chain_id(self) -> int:
        """The expected chain id."""
        return chain_id(self.chain)

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read the settings file `path`.

        Raises:
            ConfigError: The file is unreadable or invalid; lists every problem.
        """
        return read_model(cls, path, max_bytes=MAX_CONFIG_BYTES)


def _address(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    try:
        parsed = ipaddress.ip_address(host.strip("[]"))
    except ValueError as exc:
        raise ValueError(f"{text!r} is not an IP address with a port") from exc
    if not parsed.is_loopback:
        raise ValueError(f"{host} is not a loopback address; use 127.0.0.1")
    if not (port.isascii() and port.isdecimal() and int(port) <= _MAX_PORT):
        raise ValueError(f"invalid port {port!r}")
    return str(parsed), int(port)

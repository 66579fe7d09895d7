"""The settings of a watchtower."""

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
"""Largest settings file that is read."""

_MAX_PORT: Final = 65_535


class WatchtowerConfig(BaseModel):
    """Settings of a watchtower, read from a file in JSON or TOML.

    Unknown keys are errors.
    """

    model_config = ConfigDict(extra="forbid", frozen=True, str_strip_whitespace=True)

    data_dir: Path
    """Directory of the watchtower's key, states and sent transactions; created (mode
    0700) if missing."""

    chain: Annotated[dict[str, object], Field(repr=False)]
    """How to reach the chain and how much to spend there, as in the settings of a node:
    ``url``, ``contract``, ``chain_id`` (31337 by default), and the numbers of
    `zerostate.payment.chain.config.ChainConfig`."""

    passphrase_file: Path | None = None
    """File with the passphrase of the encrypted key; only its owner may have access.
    None takes ``ZEROSTATE_PAYMENT_PASSPHRASE``; without either, the key is not
    encrypted."""

    listen: str = "127.0.0.1:8480"
    """Loopback address and port for submitting states; port 0 takes a free one. All
    programs on this machine can submit states, which the watchtower pays to answer for,
    and can block others with many connections. They can do nothing else."""

    max_channels: Annotated[int, Field(ge=1, le=1_000_000)] = 10_000
    """Most watched channels; a state takes about 1 KiB on disk."""

    max_channels_per_owner: Annotated[int, Field(ge=1, le=1_000_000)] = 1_000
    """Most watched channels with one Ethereum address, so that nobody can fill the
    watchtower alone."""

    poll_s: Annotated[float, Field(gt=0, le=3600, allow_inf_nan=False)] = 1.0
    """Time between two requests for events, in seconds; far less than any challenge
    window."""

    service_name: Annotated[str, Field(min_length=1, max_length=128)] = "watchtower"
    """``service.name`` of the tower's spans."""

    otlp_endpoint: str | None = None
    """Where spans are sent; None takes OTEL_EXPORTER_OTLP_ENDPOINT and its default."""

    tracing: bool = True
    """False: no spans are recorded."""

    @field_validator("listen")
    @classmethod
    def _check_listen(cls, text: str) -> str:
        host, port = _address(text)
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    @property
    def address(self) -> tuple[str, int]:
        """`listen`, parsed."""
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
        """`chain`, parsed; sent transactions are saved in `data_dir`."""
        return chain_config(self.chain, self.data_dir)

    @property
    def chain_id(self) -> int:
        """The id that the chain must have."""
        return chain_id(self.chain)

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read the settings file `path`.

        Raises:
            ConfigError: It cannot be read, or contains problems, which are listed.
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
        raise ValueError(f"{port!r} is not a port")
    return str(parsed), int(port)

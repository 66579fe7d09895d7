"""The settings of a group's chain, and which of them its members may receive.

A URL with a user, a path or a query may contain an API key, so it never leaves the
owner. Neither does one whose host name has a word of 20 or more characters, or a UUID.
"""

import re
import socket
from collections.abc import Mapping
from typing import Annotated, Final, Self
from urllib.parse import urlsplit

from pydantic import BaseModel, ConfigDict, Field

from zerostate._base.loopback import is_loopback
from zerostate.errors import ConfigError
from zerostate.payment.chain.config import (
    LOCAL_CHAIN_ID,
    MAX_CHAIN_ID,
    ChainConfig,
    chain_id,
    chain_problems,
)

_PLAIN_URL: Final = (
    r"^https?://([A-Za-z0-9.-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(:[0-9]{1,5})?/?$"
)
"""A URL without a user, path or query, where providers put API keys."""

_KEY_IN_HOST: Final = re.compile(r"[a-z0-9]{20}|[0-9a-f-]{32}", re.IGNORECASE)
"""Some providers put the key into the host name, as one long word or a UUID."""

_OPTIONS: Final = {"url": "--chain", "contract": "--contract", "chain_id": "--chain-id"}


class GroupChain(BaseModel):
    """The chain in a roster. Each member sets its own fee limits and timeouts."""

    model_config = ConfigDict(frozen=True)

    chain_id: Annotated[int, Field(gt=0, le=MAX_CHAIN_ID)]
    contract: Annotated[str, Field(pattern=r"^0x[0-9a-fA-F]{40}$")]
    confirmations: Annotated[int, Field(ge=1, le=256)]

    url: Annotated[str, Field(pattern=_PLAIN_URL)] | None = None
    """None if the owner's URL may contain a secret."""

    @classmethod
    def of_owner(cls, config: ChainConfig, owner_chain_id: int) -> Self:
        url = config.url
        is_public = re.fullmatch(_PLAIN_URL, url) and not _KEY_IN_HOST.search(url)
        return cls(
            chain_id=owner_chain_id,
            contract=config.contract,
            confirmations=config.confirmations,
            url=url if is_public else None,
        )

    @property
    def url_problem(self) -> str | None:
        """Why a member on another host needs a URL of its own, if it does."""
        if self.url is None:
            return "the owner's chain URL may contain an API key, and is not shared"
        if _is_local(self.url):
            return f"the owner's chain URL, {self.url}, works only on its own host"
        return None

    def invite_problem(self, owner_host: str) -> str | None:
        """Return `url_problem`, unless an invite to `owner_host` is for this host only."""
        return None if self.url and is_loopback(owner_host) else self.url_problem

    def settings(self, url: str | None, owner_host: str) -> dict[str, object]:
        """Return a member's ``chain`` setting, with `url` or else the owner's.

        Raises:
            ConfigError: The member needs a URL of its own.
        """
        problem = self.url_problem
        if url is None and problem and not (self.url and _is_own_address(owner_host)):
            raise ConfigError(
                f"--chain: the group pays on chain {self.chain_id}, but {problem}"
            ).with_hint(
                "run the same command with --chain URL, a JSON-RPC endpoint of that chain;"
                " the invite remains valid for this node"
            )
        return {**self.model_dump(), "url": url or self.url}


def chain_url(text: str) -> str:
    """Return the value of ``--chain`` with a scheme, or raise `ConfigError`."""
    url = text.strip()
    try:
        if "://" not in url:
            url = f"http://{url}" if _is_local(f"//{url}") else f"https://{url}"
        _ = urlsplit(url).port
    except ValueError:
        # The cause would quote the URL, which may contain a secret.
        raise ConfigError("--chain: must be an http or https URL") from None
    _check({"url": url}, only="url")
    return url


def owner_settings(
    url: str | None, contract: str | None, given_id: int | None
) -> dict[str, object] | None:
    """Return the ``chain`` setting for the options of ``node init``; None without a chain.

    Raises:
        ConfigError: An option is missing or invalid.
    """
    if url is None:
        if contract is not None or given_id is not None:
            raise ConfigError("--chain: required with --contract and --chain-id")
        return None
    settings: dict[str, object] = {"url": (url := chain_url(url))}
    if contract is None:
        raise ConfigError(
            "--contract: required with --chain; give the channel contract's address"
        )
    if given_id is None and not _is_local(url):
        raise ConfigError("--chain-id: required unless --chain is a loopback address")
    settings |= {"contract": contract.strip(), "chain_id": given_id or LOCAL_CHAIN_ID}
    _check(settings)
    if chain_id(settings) == LOCAL_CHAIN_ID:
        # A development chain mines a block only for a transaction.
        settings["confirmations"] = 1
    return settings


def _check(settings: Mapping[str, object], *, only: str | None = None) -> None:
    problems = (problem.partition(": ") for problem in chain_problems(settings))
    if renamed := [
        f"{_OPTIONS[name]}: {text}"
        for name, _, text in problems
        if only in (None, name)
    ]:
        raise ConfigError(*renamed)


def _is_local(url: str) -> bool:
    host = (urlsplit(url).hostname or "").rstrip(".")
    return is_loopback(host) or host.endswith(".localhost") or host in ("0.0.0.0", "::")  # noqa: S104  # only compared


def _is_own_address(host: str) -> bool:
    """Return whether an address or name belongs to this host: only then can it be bound."""
    try:
        family, kind, _, _, address = socket.getaddrinfo(host, 0)[0]
        with socket.socket(family, kind) as probe:
            probe.bind(address)
    except OSError:
        return False
    return True

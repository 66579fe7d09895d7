"""Creation of a node's data directory and configuration, for a group's owner or member."""

import os
import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TextIO

import trio

from zerostate._base.files import create_private, replace_atomically
from zerostate._base.url_credentials import without_credentials
from zerostate.cli.options import DEFAULT_UI_URL, URL_VARIABLE
from zerostate.clock import SystemClock
from zerostate.errors import ConfigError, OutputError, ZeroStateError
from zerostate.evidence.identity import Identity
from zerostate.execution.config import MAX_WORKERS
from zerostate.jobs.node_lookup import CONFIG_NAME, config_file, default_node
from zerostate.node.config import NodeConfig
from zerostate.node.group import joining
from zerostate.node.group.chain import chain_url
from zerostate.node.group.invite import MAX_INVITE_CHARS, Invite
from zerostate.node.group.roster import MAX_NAME_CHARS, ROSTER_NAME, is_valid_name
from zerostate.node.group.template import (
    PeerOptions,
    endpoint_of,
    member_config,
    owner_config,
)
from zerostate.node.storage.data_dir import IDENTITY_NAME, lock_data_dir
from zerostate.node.storage.identity import load_or_create
from zerostate.p2p.address import parse_peer_address
from zerostate.p2p.logs import quiet_libp2p_logs
from zerostate.payment.config import KEY_FILE, KEYSTORE_FILE
from zerostate.payment.keys.key_file import key_of, read_key_info
from zerostate.payment.keys.keystore import Passphrase
from zerostate.telemetry.spans import first_failure


def peer_options(  # noqa: PLR0917  # the options of two commands
    node: Path | None,
    name: str | None,
    port: int | None,
    announce: Sequence[str],
    workers: int | None,
    otlp_endpoint: str | None,
    *,
    mdns: bool,
) -> PeerOptions:
    """Validate command-line options and fill in the defaults, or raise `ConfigError`."""
    directory = node or default_node()
    if directory is None:
        raise ConfigError("--node: HOME is not set; specify a directory")
    name = (socket.gethostname() if name is None else name).strip()
    if not is_valid_name(name):
        raise ConfigError(
            f"--name: expected 1 to {MAX_NAME_CHARS} printable characters"
        )
    if workers is None:
        workers = min(MAX_WORKERS, max(1, len(os.sched_getaffinity(0)) // 2))
    return PeerOptions(
        data_dir=directory.absolute(),
        name=name,
        port=port,
        announce=[endpoint_of(text, port or 0) for text in announce],
        mdns=mdns,
        workers=workers,
        otlp_endpoint=otlp_endpoint,
        ui_url=_ui_url(otlp_endpoint),
    )


def _ui_url(otlp_endpoint: str | None) -> str | None:
    """Return the web UI of the stack that receives the node's spans, if it is known."""
    if url := os.environ.get(URL_VARIABLE):
        # It is the start of the links that commands print.
        url = without_credentials(url)
        return url if url.startswith(("http://", "https://")) else None
    variables = "OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
    is_elsewhere = otlp_endpoint or any(map(os.environ.get, variables))
    return None if is_elsewhere else DEFAULT_UI_URL


def create_group(options: PeerOptions, *, payment: bool) -> dict[str, object]:
    """Write the keys and configuration of a new group's owner.

    Raises:
        ConfigError: The options are invalid, or the node is already configured.
        OutputError: A file cannot be written.
    """
    with _new_node(options) as (identity, path):
        text = owner_config(options, identity.peer_id, payment=payment)
        _validate(text, path)
        account = _account(options) if payment else {}
        create_private(path, text.encode())
    peer_id = identity.peer_id
    return {"peer_id": peer_id, "group": peer_id, "config": str(path), **account}


def join_group(
    options: PeerOptions, source: str | TextIO, url: str | None = None
) -> dict[str, object]:
    """Register with a group's owner, then write the member's configuration and roster.

    The member adopts the owner's chain and sampling rate; `url` replaces the chain's URL.
    After a failure the command can be repeated, with the same identity.

    Raises:
        ConfigError: The invite or options are invalid, or the node is already configured.
        P2PError: The owner is unreachable, or did not accept the invite.
        OutputError: A file cannot be written.
    """
    if not isinstance(source, str):
        # A paste into a terminal ends with Enter, not with the end of the input.
        source = (source.readline if source.isatty() else source.read)(MAX_INVITE_CHARS)
    invite = Invite.decode(source)
    url = None if url is None else chain_url(url)
    with _new_node(options) as (identity, path):
        # Validate first, so that a mistake does not use up the invite.
        address = f"{invite.endpoints[0]}/p2p/{invite.owner}"
        _validate(member_config(options, invite.owner, address), path)
        quiet_libp2p_logs()
        try:
            address, roster = trio.run(
                joining.join_group, invite, identity, options.name, SystemClock()
            )
        except BaseExceptionGroup as group:
            failure = first_failure(group)
            if isinstance(failure, ZeroStateError | KeyboardInterrupt):
                raise failure from None
            raise
        options = replace(options, sampling_rate=roster.sampling_rate)
        if roster.payment and roster.chain is not None:
            owner_host = parse_peer_address(address).ip
            options = replace(options, chain=roster.chain.settings(url, owner_host))
        elif url is not None:
            raise ConfigError(
                "--chain: the group's owner names no chain to pay on"
            ).with_hint("run the same command without --chain")
        replace_atomically(options.data_dir / ROSTER_NAME, roster.to_wire())
        text = member_config(options, invite.owner, address, roster.trace_backend)
        _validate(text, path)
        account = _account(options) if roster.payment else {}
        create_private(path, text.encode())
    peer_id = identity.peer_id
    return {"peer_id": peer_id, "group": invite.owner, "config": str(path), **account}


def _account(options: PeerOptions) -> dict[str, object]:
    """Create the payment key unless it exists; return its address, and the chain's facts."""
    directory = options.data_dir
    if not any(os.path.lexists(directory / name) for name in (KEY_FILE, KEYSTORE_FILE)):
        key_of(directory, Passphrase.find(None))
    chain = options.chain or {}
    return {
        "account": read_key_info(directory).address,
        **{name: chain[name] for name in ("chain_id", "contract") if name in chain},
    }


def follow_owner(node: Path | None, host: str) -> dict[str, str]:
    """Replace the owner's address in a member's configuration, and retain all other text.

    Raises:
        ConfigError: `host` is invalid, or the node has no address of an owner.
        OutputError: The file cannot be written.
    """
    path = config_file(node).resolve()
    config = NodeConfig.load(path)
    outdated = [
        address
        for address in (*config.bootstrap, *config.relays)
        if parse_peer_address(address).peer_id == config.group
    ]
    if not outdated:
        raise ConfigError(
            f"{path} has no address of a group's owner; run this command on a member"
        )
    port = parse_peer_address(outdated[0]).port
    host, _, peer_id = host.strip().partition("/p2p/")
    if peer_id not in ("", config.group):
        raise ConfigError(
            f"ADDRESS: expected a direct address of the owner {config.group}, got one"
            f" of {peer_id!r}"
        )
    address = f"{endpoint_of(host, port, option='ADDRESS')}/p2p/{config.group}"
    try:
        text = path.read_text(encoding="utf-8")
        for earlier in outdated:
            text = text.replace(earlier, address)
        _validate(text, path)
        status = path.stat()
        replace_atomically(path, text.encode())
        path.chmod(status.st_mode)
        if os.geteuid() == 0:  # the node may run as another user
            os.chown(path, status.st_uid, status.st_gid)
    except OSError as exc:
        raise OutputError(f"{path}: {exc.strerror}") from exc
    return {"address": address, "config": str(path)}


@contextmanager
def _new_node(options: PeerOptions) -> Iterator[tuple[Identity, Path]]:
    path = options.data_dir / CONFIG_NAME
    if os.path.lexists(path):
        raise ConfigError(
            f"{path} already exists; remove it to configure this node again (its identity"
            " is retained), or choose another directory with --node"
        )
    with lock_data_dir(options.data_dir):
        try:
            yield load_or_create(options.data_dir / IDENTITY_NAME), path
        except OSError as exc:
            raise OutputError(f"{options.data_dir}: {exc.strerror}") from exc


def _validate(text: str, path: Path) -> None:
    draft = path.with_name(f"draft-{path.name}")
    try:
        replace_atomically(draft, text.encode(errors="surrogateescape"))
        NodeConfig.load(draft)
    finally:
        draft.unlink(missing_ok=True)

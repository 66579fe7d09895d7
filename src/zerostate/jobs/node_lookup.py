"""Lookup of a node's control socket, data directory and configuration file."""

import os
import stat
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate._base.data_home import data_home
from zerostate.errors import ConfigError, NodeNotRunningError
from zerostate.node.storage.data_dir import IDENTITY_NAME, SOCKET_NAME

NODE_VARIABLE: Final = "ZEROSTATE_NODE"

CONFIG_NAME: Final = "node.toml"
"""Configuration file that ``node init`` and ``node join`` write in the data directory."""

RESPONSE_TIMEOUT_S: Final = 15.0
"""Timeout for requests that the node can serve immediately."""

MAX_SETTINGS_BYTES: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class NodePaths:
    data_dir: Path
    passphrase_file: Path | None = None


def control_socket(node: Path | None, environ: Mapping[str, str] = os.environ) -> Path:
    """Return the path of a node's control socket.

    `node` is a data directory, control socket or settings file, and defaults to
    `NODE_VARIABLE`.

    Raises:
        ConfigError: No node is specified, or the path is none of these.
        NodeNotRunningError: The data directory has no control socket.
    """
    selected, mode = _selected_path(node, environ)
    if stat.S_ISSOCK(mode):
        return selected
    if stat.S_ISDIR(mode) and _is_type(selected / SOCKET_NAME, stat.S_ISSOCK):
        return selected / SOCKET_NAME
    directory = node_paths(selected).data_dir
    if not _is_type(directory / SOCKET_NAME, stat.S_ISSOCK):
        raise NodeNotRunningError(f"no node is running in {directory}")
    return directory / SOCKET_NAME


def node_paths(node: Path | None, environ: Mapping[str, str] = os.environ) -> NodePaths:
    """Return the locations of a node, running or not; `node` is as for `control_socket`."""
    path, mode = _selected_path(node, environ)
    if stat.S_ISSOCK(mode):
        path = path.parent
    elif not stat.S_ISDIR(mode):
        return _from_settings(path)
    if not _is_type(path / CONFIG_NAME, stat.S_ISREG):
        return NodePaths(path)
    paths = _from_settings(path / CONFIG_NAME)
    is_elsewhere = paths.data_dir.resolve() != path.resolve()
    if is_elsewhere and _is_type(path / IDENTITY_NAME, stat.S_ISREG):
        # Following the setting would create a new identity, or use the original's.
        raise ConfigError(
            f"{path / CONFIG_NAME}: data_dir is {paths.data_dir}, but the node's identity is"
            f' in {path}; if the directory was moved or copied, set data_dir = "{path.resolve()}"'
        )
    return paths


def default_node(environ: Mapping[str, str] = os.environ) -> Path | None:
    """Return `NODE_VARIABLE` or ``$XDG_DATA_HOME/zerostate-node``; None without a home."""
    if environ.get(NODE_VARIABLE):
        return Path(os.path.expanduser(environ[NODE_VARIABLE]))  # noqa: PTH111  # never raises
    home = data_home(environ)
    return None if home is None else home / "zerostate-node"


def config_file(node: Path | None) -> Path:
    """Return the configuration file of the selected node, or raise `ConfigError`."""
    path = node or default_node()
    if path is not None and _is_type(path, stat.S_ISDIR):
        node_paths(path)  # rejects a directory that was moved
        path /= CONFIG_NAME
    if path is None or not _is_type(path, stat.S_ISREG):
        raise ConfigError(
            f"no configuration{f' at {path}' if path else ''}; pass --config FILE, or"
            " create one with 'zerostate node init' or 'zerostate node join'"
        )
    return path


def _is_type(path: Path, has_type: Callable[[int], bool]) -> bool:
    try:
        return has_type(path.stat().st_mode)
    except PermissionError as exc:
        raise ConfigError(
            f"--node: {path}: {exc.strerror}; run the command as the user who owns the node"
        ) from exc
    except (OSError, ValueError):
        return False


def _selected_path(node: Path | None, environ: Mapping[str, str]) -> tuple[Path, int]:
    """Return the path from ``--node`` or the environment, and its file mode."""
    path = node or default_node(environ)
    is_specified = node is not None or environ.get(NODE_VARIABLE)
    if path is None or not (is_specified or os.path.lexists(path)):
        raise ConfigError(
            f"--node: no node specified; pass its data directory or set {NODE_VARIABLE}"
        )
    try:
        return path, path.stat().st_mode
    except FileNotFoundError as exc:
        raise ConfigError(f"--node: {path}: {exc.strerror}").with_hint(
            "check the path, or create a node with 'zerostate node init' or"
            " 'zerostate node join'"
        ) from exc
    except (OSError, ValueError) as exc:
        reason = getattr(exc, "strerror", None) or exc
        raise ConfigError(f"--node: {path}: {reason}") from exc


def _from_settings(settings: Path) -> NodePaths:
    """Read a node's locations from its settings; paths are relative to the working directory."""
    # This import would slow down --help.
    from zerostate._base.settings_file import read_settings  # noqa: PLC0415  # see above

    try:
        document = read_settings(settings, max_bytes=MAX_SETTINGS_BYTES)
    except ConfigError as exc:
        if settings.name == CONFIG_NAME:
            raise
        raise ConfigError(
            f"--node: expected a data directory, control socket or settings file: {exc}"
        ) from exc
    match document:
        case {"data_dir": str(data_dir), **others}:
            passphrase_file = others.get("payment_passphrase_file")
            return NodePaths(
                Path(data_dir),
                Path(passphrase_file) if isinstance(passphrase_file, str) else None,
            )
    raise ConfigError(f"--node: {settings}: settings file has no data_dir")

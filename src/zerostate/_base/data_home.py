"""The directory for a user's application data."""

import os
from collections.abc import Mapping
from pathlib import Path


def data_home(environ: Mapping[str, str] = os.environ) -> Path | None:
    """Return ``$XDG_DATA_HOME`` or ``~/.local/share``; None if neither is absolute."""
    path = Path(environ.get("XDG_DATA_HOME", ""))
    if not path.is_absolute():
        path = Path(environ.get("HOME", "")) / ".local" / "share"
    return path if path.is_absolute() else None

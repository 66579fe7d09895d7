"""Settings that the fault laboratory changes while a process runs, one per file."""

import os
from pathlib import Path


def setting(name: str, default: str = "0") -> str:
    try:
        return Path(os.environ["SETTINGS_DIR"], name).read_text()
    except (KeyError, FileNotFoundError):
        return default


def setting_s(name: str) -> float:
    """Return a setting that is stored in milliseconds, in seconds."""
    return int(setting(name)) / 1000

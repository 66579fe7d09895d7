"""Constants of the manifest that other packages need, but that are not public."""

from typing import Final

MAX_ARGUMENT_CHARS: Final = 1024
"""Maximum length of an argument or of a variable's value."""

MAX_VARIABLES: Final = 64

SEED_CAPABILITY: Final = "seed-2"
"""Capability with which an executor joins guilds if it supports ``seed_version`` 2."""

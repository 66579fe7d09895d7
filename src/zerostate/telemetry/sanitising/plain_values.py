"""The test for attributes that need no normalisation, which is compiled for speed.

The normalisation itself is not: compiled `isinstance` ignores the class that a proxy claims.
"""

from typing import Any, Final

PLAIN_TYPES: Final = frozenset((str, bool, int, float))
"""Exact types that are stored unchanged (the fast path)."""


def is_plain(attributes: dict[Any, Any]) -> bool:
    """Return whether each key is a non-empty string, and each value has a plain type."""
    for key, value in attributes.items():
        if type(key) is not str or not key:
            return False
        # Once compiled, the first test is much cheaper than the second.
        if type(value) is not str and type(value) not in PLAIN_TYPES:
            return False
    return True

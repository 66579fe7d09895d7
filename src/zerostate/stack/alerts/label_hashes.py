"""The hashes that identify a label with a secret, whose value is stored only masked."""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from typing import Final, final

from zerostate._base.redaction.messages import without_secrets

_SCOPE: Final = re.compile(r"^(resource|span)\.")


@final
class MaskedValue(str):
    """A label's value that was restored without its secret.

    Attributes:
        identity: The `value_identity` of the original value.
        hashes: The `silence_hashes` of the original label.
    """

    __slots__ = ("hashes", "identity")

    identity: str
    hashes: list[str]


def value_identity(value: str) -> str:
    """Return `value`, or its hash if it has or had a secret."""
    if isinstance(value, MaskedValue):
        return value.identity
    return value if without_secrets(value) == value else label_hash(("", value))


def series_key(labels: Mapping[str, str]) -> str:
    """Return the key of a series among the alerts of its rule."""
    identities = {name: value_identity(value) for name, value in labels.items()}
    return json.dumps(identities, sort_keys=True)


def label_hash(label: tuple[str, str]) -> str:
    return hashlib.sha256(json.dumps(label).encode()).hexdigest()[:32]


def label_aliases(name: str) -> list[str]:
    """Return the names by which a silence can refer to a label. The UI omits the scope."""
    aliases = [name, _SCOPE.sub("", name)]
    return [*aliases, "service"] if name == "resource.service.name" else aliases


def silence_hashes(labels: Iterable[tuple[str, str]]) -> set[str]:
    """Return the hashes of `labels`, each with its original and its masked value."""
    hashes: set[str] = set()
    for name, value in labels:
        for text in {value, without_secrets(value)}:
            hashes.update(label_hash((alias, text)) for alias in label_aliases(name))
        if isinstance(value, MaskedValue):
            hashes.update(value.hashes)
    return hashes

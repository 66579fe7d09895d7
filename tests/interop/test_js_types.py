"""The JavaScript peer's message types match the registry. Does not need Node."""

import re

from interop.js_peer import FOLDER
from zerostate.p2p.types import REGISTERED_TYPES


def test_js_peer_lists_exactly_the_registered_types() -> None:
    source = (FOLDER / "wire.mjs").read_text()
    (listed,) = re.findall(r"TYPES = new Set\(\[(.*?)\]\)", source, flags=re.DOTALL)

    assert sorted(re.findall(r'"([^"]*)"', listed)) == sorted(REGISTERED_TYPES)

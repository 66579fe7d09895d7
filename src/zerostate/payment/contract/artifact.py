"""The compiled contract, checked in so that no compiler is needed at run time."""

import json
from dataclasses import dataclass
from functools import lru_cache
from importlib import resources
from typing import Any, Final

ARTIFACT_FILE: Final = "channel.json"
"""Generated in this directory by ``python tools/builders/build_contract.py``."""


@dataclass(frozen=True, slots=True)
class ContractArtifact:
    compiler: str
    source_sha256: str
    """SHA-256 of ``Channel.vy``, in hex."""

    abi: tuple[dict[str, Any], ...]
    bytecode: bytes
    """Creation bytecode."""

    runtime_bytecode: bytes
    """Deployed bytecode. The contract has no immutables, so it can be compared exactly."""


@lru_cache(maxsize=1)
def channel_contract() -> ContractArtifact:
    text = resources.files(__package__).joinpath(ARTIFACT_FILE).read_text("utf-8")
    content = json.loads(text)
    return ContractArtifact(
        compiler=content["compiler"],
        source_sha256=content["source_sha256"],
        abi=tuple(content["abi"]),
        bytecode=bytes.fromhex(content["bytecode"].removeprefix("0x")),
        runtime_bytecode=bytes.fromhex(content["runtime_bytecode"].removeprefix("0x")),
    )

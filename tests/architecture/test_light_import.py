"""Importing the tracing library loads no heavy dependency."""

import json
import subprocess
import sys

import pytest

HEAVY = {"libp2p", "multiaddr", "wasmtime", "web3", "duckdb", "pyarrow", "trio"}
HEAVY |= {"grpc", "starlette", "uvicorn", "typer", "rich", "pydantic", "eth_account"}


@pytest.mark.parametrize("module", ["zerostate", "zerostate.telemetry"])
def test_import_loads_no_network_or_stack_dependency(module: str) -> None:
    script = f"import {module}, json, sys; print(json.dumps(sorted(sys.modules)))"
    result = subprocess.run(
        [sys.executable, "-c", script],
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )

    loaded = {loaded.partition(".")[0] for loaded in json.loads(result.stdout)}
    assert "zerostate" in loaded
    assert loaded & HEAVY == set()

"""Scenario that makes a release write peer, watchtower and chain data.

Alice pays Bob for two tasks on a funded channel, and a watchtower stores each state.
"""

import json
from contextlib import AbstractContextManager, ExitStack
from http import HTTPStatus
from typing import Any, Final

from released_install import Installation, fetch, fetch_json, wait_until

CONTRACT: Final = "0x5a65726f5374617465204368616e6e656c202031"
"""Address of the channel contract in the genesis block."""

KEYS: Final = {"alice": "a1", "bob": "b0", "tower": "70"}
"""Each test key is one byte repeated, so none is a secret."""

BANNED_PEER: Final = "12D3KooWPJ4gBgkNf2xiAbcbAUVtdjmxjBzAPpoKgCwJqNGsJcGN"

_FUNDS_WEI: Final = 10**18
_KEY_BYTES: Final = 32


def run_peers(release: Installation, otlp_endpoint: str) -> dict[str, Any]:
    """Run the scenario and return the facts that tests expect in its data."""
    _write_keys(release)
    _write_genesis(release)
    with ExitStack() as servers:
        devchain = servers.enter_context(
            release.serve(
                *(release.python, "-m", "zerostate.payment.devchain"),
                *("--db", "chain/chain.db", "--genesis", "chain/genesis.json"),
            )
        )
        chain = {"url": devchain["url"], "contract": CONTRACT}
        common = {
            "chain": chain | {"confirmations": 1, "poll_s": 0.1},
            "otlp_endpoint": otlp_endpoint,
        }
        tower = servers.enter_context(
            _serve(release, "watchtower", "tower", listen="127.0.0.1:0", **common)
        )
        alice = servers.enter_context(
            _serve_peer(release, "alice", watchtowers=[tower["url"]], **common)
        )
        bob = servers.enter_context(
            _serve_peer(
                release,
                "bob",
                bootstrap=alice["addresses"],
                capabilities=["wasm"],
                ops_listen="127.0.0.1:0",
                **common,
            )
        )
        wait_until(lambda: fetch(bob["ops"] + "/readyz")[0] == HTTPStatus.OK)
        release.zerostate("node", "ban", BANNED_PEER, "--node", "alice")
        status_url = tower["url"] + "/v1/status"
        tasks = []
        for module in ("sha256", "word_count"):
            tasks.append(_run_task(release, module))
            # The tower must receive every state, so that tests can dispute a stale one.
            wait_until(lambda: fetch_json(status_url)["kept"] >= len(tasks))
    return {"banned": [BANNED_PEER], "tasks": tasks}


def _write_keys(release: Installation) -> None:
    for name, byte in KEYS.items():
        (release.cwd / name).mkdir(mode=0o700)
        for file in ("payment.key", "identity.key"):
            path = release.cwd / name / file
            path.touch(mode=0o600)
            path.write_text(byte * _KEY_BYTES + "\n")
    (release.cwd / "tower" / "identity.key").unlink()


def _write_genesis(release: Installation) -> None:
    artifact = release.source / "src/zerostate/payment/contract/channel.json"
    accounts = [release.zerostate("key", "show", "--node", name) for name in KEYS]
    genesis = {
        "chain_id": 31337,
        "balances": {account["address"]: str(_FUNDS_WEI) for account in accounts},
        "code": {CONTRACT: json.loads(artifact.read_text())["runtime_bytecode"]},
    }
    (release.cwd / "chain").mkdir()
    release.write_json("chain/genesis.json", genesis)


def _serve(
    release: Installation, command: str, name: str, **settings: object
) -> AbstractContextManager[dict[str, Any]]:
    release.write_json(f"{name}.json", {"data_dir": name, **settings})
    arguments = (command, "run", "--config", f"{name}.json", "--json")
    return release.serve(*release.cli, *arguments)


def _serve_peer(
    release: Installation, name: str, **settings: object
) -> AbstractContextManager[dict[str, Any]]:
    settings |= {"service_name": name, "channel_window_s": 600, "export_delay_s": 0.2}
    return _serve(release, "node", name, **settings)


def _run_task(release: Installation, module: str) -> dict[str, str]:
    path = release.source / f"examples/tasks/{module}.wasm"
    (release.cwd / "input.txt").write_text("one two three\n")
    report = release.zerostate(
        "task", "submit", path, "--input", "input.txt", "--node", "alice"
    )
    return {
        "id": report["task"]["id"],
        "trace_id": report["trace_id"],
        "channel_id": report["payment"]["channel_id"],
    }

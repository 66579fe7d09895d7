"""The development chain as a subprocess, and a minimal JSON-RPC client."""

import http.client
import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from kit.processes.forked import ForkedProcess
from zerostate.evidence.ethereum import EthAddress, EthKey
from zerostate.payment.chain.transactions import Fees, TxRequest, sign_transaction
from zerostate.payment.devchain.__main__ import main

FEES = Fees(3_000_000_000, 1_000_000_000)
START_TIMEOUT_S = 60


class Client:
    """JSON-RPC client with one persistent connection."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self._connection = http.client.HTTPConnection(
            parts.hostname or "", parts.port, timeout=20
        )
        self._calls = 0

    def ask(self, method: str, *params: object) -> Any:
        reply = self.reply(method, *params)
        assert "error" not in reply, reply["error"]
        return reply["result"]

    def reply(self, method: str, *params: object) -> dict[str, Any]:
        self._calls += 1
        body = {"jsonrpc": "2.0", "id": self._calls, "method": method, "params": params}
        return self.post(json.dumps(body).encode())

    def post(self, body: bytes) -> Any:
        status, content = self.raw(body, {"Content-Type": "application/json"})
        assert status == 200
        return json.loads(content)

    def raw(self, body: bytes, headers: dict[str, str]) -> tuple[int, bytes]:
        self._connection.request("POST", "/", body, headers)
        response = self._connection.getresponse()
        return response.status, response.read()

    def number(self, method: str, *params: object) -> int:
        return int(self.ask(method, *params), 16)

    def transfer(self, key: EthKey, nonce: int, to: EthAddress, wei: int = 1) -> str:
        return self.ask("eth_sendRawTransaction", signed(key, nonce, to, wei))

    def close(self) -> None:
        self._connection.close()


def signed(
    key: EthKey, nonce: int, to: EthAddress | None, wei: int, **overrides: Any
) -> str:
    """Return a signed transaction as hex."""
    raw, _ = sign_transaction(
        key,
        TxRequest(to, wei, overrides.get("data", b"")),
        chain_id=overrides.get("chain_id", 31337),
        nonce=nonce,
        gas=overrides.get("gas", 21_000),
        fees=overrides.get("fees", FEES),
    )
    return "0x" + raw.hex()


def write_genesis(path: Path, balances: dict[EthAddress, int]) -> Path:
    content = {"chain_id": 31337, "balances": {k: str(v) for k, v in balances.items()}}
    path.write_text(json.dumps(content))
    return path


@contextmanager
def devchain(db: Path, genesis: Path) -> Iterator[tuple[ForkedProcess, Client]]:
    """Run the chain; SIGKILL it on exit if it is still running."""
    arguments = ("--db", db, "--genesis", genesis, "--port", "0")
    with ForkedProcess(main, *arguments) as process:
        ready = json.loads(process.stdout.readline())
        client = Client(ready["url"])
        yield process, client
        client.close()

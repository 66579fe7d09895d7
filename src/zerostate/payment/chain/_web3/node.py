"""Implements `Node` with web3, and translates web3's errors."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, TypeVar, final
from urllib.parse import urlsplit

import requests
import trio
from requests.adapters import HTTPAdapter
from web3 import Web3
from web3.exceptions import (
    BadResponseFormat,
    BlockNotFound,
    ContractLogicError,
    ProviderConnectionError,
    RequestTimedOut,
    TooManyRequests,
    TransactionNotFound,
    Web3Exception,
    Web3RPCError,
)
from web3.middleware import ExtraDataToPOAMiddleware
from web3.types import RPCEndpoint

from zerostate._base.loopback import is_loopback
from zerostate.errors import (
    ChainError,
    ChainUnreachableError,
    InsufficientGasError,
    TransactionRevertedError,
)
from zerostate.evidence.ethereum import EthAddress
from zerostate.payment.chain._web3.provider import (
    MAX_TEXT,
    NO_MONEY,
    REVERTED,
    BusyError,
    Provider,
    send_outcome,
    text_of,
)
from zerostate.payment.chain.config import ChainConfig
from zerostate.payment.chain.model import BlockHash, BlockRef, Head, TxHash, TxReceipt
from zerostate.payment.chain.node import RawLog, SendOutcome
from zerostate.payment.chain.transactions import TxRequest

MAX_THREADS: Final = 4
"""Concurrent requests, each in a thread."""

GRACE_S: Final = 1.0
"""How long after its own deadline a request is given up, in seconds."""

BUSY_PAUSES_S: Final = (0.1, 0.3, 0.9)
"""Pauses before a request is repeated that the node refuses temporarily, in seconds. In
total, they are longer than the second for which providers count requests."""

_T = TypeVar("_T")


@contextmanager
def mapped(where: str) -> Iterator[None]:
    """Convert web3's errors in the block into ours; `where` names the node."""
    try:
        yield
    except ContractLogicError as exc:
        raise TransactionRevertedError(_reason(exc)) from exc
    except (
        requests.RequestException,
        ProviderConnectionError,
        RequestTimedOut,
        TooManyRequests,
        BadResponseFormat,
    ) as exc:
        # Without its text, which contains the whole address and maybe a key.
        raise ChainUnreachableError(f"{where}: {type(exc).__name__}") from exc
    except Web3RPCError as exc:
        text = message_of(exc)
        if any(words in text.lower() for words in NO_MONEY):
            raise InsufficientGasError(text) from exc
        raise ChainError(f"{where}: {text}") from exc
    except Web3Exception as exc:
        raise ChainError(f"{where}: {str(exc)[:MAX_TEXT]}") from exc
    except (ValueError, KeyError, TypeError) as exc:
        # The answer of a web page that is not a node.
        raise ChainUnreachableError(
            f"{where}: not an answer of a node ({type(exc).__name__})"
        ) from exc


def message_of(exc: Web3RPCError) -> str:
    """Return the node's error message."""
    return text_of((exc.rpc_response or {}).get("error")) or str(exc)[:MAX_TEXT]


@final
class Web3Node:
    """One node, over HTTP, with a limited number of threads and limited waits."""

    def __init__(self, config: ChainConfig) -> None:
        parts = urlsplit(config.url)
        # The address without path, user and query, which may be secret.
        self._where = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
        self._timeout_s = config.request_timeout_s
        self._limiter = trio.CapacityLimiter(MAX_THREADS)
        self._places = trio.Semaphore(MAX_THREADS)
        self._session = requests.Session()
        # The environment's proxy is not for a node on this machine.
        self._session.trust_env = not is_loopback(parts.hostname or "")
        adapter = HTTPAdapter(pool_connections=1, pool_maxsize=MAX_THREADS)
        self._session.mount("http://", adapter)
        self._session.mount("https://", adapter)
        provider = Provider(
            config.url,
            request_kwargs={"timeout": config.request_timeout_s},
            session=self._session,
            # We repeat requests ourselves, where it is safe.
            exception_retry_configuration=None,
        )
        # A contract must not make us fetch addresses of its choice (EIP-3668).
        provider.global_ccip_read_enabled = False
        # Without web3's own middleware. It asks for the chain's id before each call,
        # and refuses blocks with more than 32 bytes of `extraData`. Chains with proof
        # of authority have signatures there, which this one accepts.
        self._web3 = Web3(provider, middleware=[ExtraDataToPOAMiddleware])

    def close(self) -> None:
        """Close the connections."""
        self._session.close()

    async def chain_id(self) -> int:
        """Return the chain's id."""
        return await self._ask(lambda: int(self._web3.eth.chain_id))

    async def head(self) -> Head:
        """Return the newest block."""
        return await self._ask(self._head)

    async def block_hash(self, number: int) -> BlockHash | None:
        """Return the hash of block `number`, if it exists."""
        return await self._ask(partial(self._block_hash, number))

    async def balance(self, address: EthAddress) -> int:
        """Return an account's wei at the newest block."""
        account = Web3.to_checksum_address(address)
        return await self._ask(lambda: int(self._web3.eth.get_balance(account)))

    async def nonce(self, address: EthAddress, *, pending: bool) -> int:
        """Return the account's next nonce, with or without pending transactions."""
        account = Web3.to_checksum_address(address)
        count = self._web3.eth.get_transaction_count
        return await self._ask(
            lambda: int(count(account, "pending" if pending else "latest"))
        )

    async def code(self, address: EthAddress) -> bytes:
        """Return the code of the contract at `address`; empty if there is none."""
        account = Web3.to_checksum_address(address)
        return await self._ask(lambda: bytes(self._web3.eth.get_code(account)))

    async def call(self, to: EthAddress, data: bytes, block: int | None) -> bytes:
        """Return the result of a call after `block`, by default the newest."""
        return await self._ask(partial(self._call, to, data, block))

    async def estimate_gas(self, sender: EthAddress, request: TxRequest) -> int:
        """Return the gas that a transaction would need now."""
        fields: Any = {
            "from": Web3.to_checksum_address(sender),
            "value": request.value_wei,
            "data": "0x" + request.data.hex(),
        }
        if request.to is not None:
            fields["to"] = Web3.to_checksum_address(request.to)
        return await self._ask(lambda: int(self._web3.eth.estimate_gas(fields)))

    async def tip_wei(self) -> int:
        """Return the tip that the node suggests for a unit of gas."""
        return await self._ask(lambda: int(self._web3.eth.max_priority_fee))

    async def send(self, raw: bytes) -> SendOutcome:
        """Submit a signed transaction."""
        return await self._ask(partial(self._send, raw))

    async def has(self, tx_hash: TxHash) -> bool:
        """Return whether the node knows a transaction, in a block or not."""
        return await self._ask(partial(self._has, tx_hash))

    async def receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        """Return the receipt of a transaction; None if it is not in a block."""
        return await self._ask(partial(self._receipt, tx_hash))

    async def logs(
        self, contract: EthAddress, first: int, last: int
    ) -> tuple[RawLog, ...]:
        """Return the contract's log entries in blocks `first` to `last`, oldest first."""
        return await self._ask(partial(self._logs, contract, first, last))

    async def _ask(self, question: Callable[[], _T]) -> _T:
        for pause_s in BUSY_PAUSES_S:
            try:
                return await self._ask_once(question)
            except BusyError:
                await trio.sleep(pause_s)
        return await self._ask_once(question)

    async def _ask_once(self, question: Callable[[], _T]) -> _T:
        def asked() -> _T:
            with mapped(self._where):
                return question()

        try:
            # The deadline does not include the wait for a thread.
            async with self._places:
                with trio.fail_after(self._timeout_s + GRACE_S):
                    return await trio.to_thread.run_sync(
                        asked,
                        abandon_on_cancel=True,  # type: ignore[call-arg]  # trio-typing stubs are older
                        limiter=self._limiter,
                    )
        except trio.TooSlowError as exc:
            raise ChainUnreachableError(
                f"{self._where}: no answer in {self._timeout_s:g} s"
            ) from exc

    def _head(self) -> Head:
        block = self._web3.eth.get_block("latest")
        return Head(
            BlockRef(int(block["number"]), BlockHash(_hex(block["hash"]))),
            int(block["timestamp"]),
            int(block.get("baseFeePerGas", 0)),
        )

    def _block_hash(self, number: int) -> BlockHash | None:
        try:
            return BlockHash(_hex(self._web3.eth.get_block(number)["hash"]))
        except BlockNotFound:
            return None

    def _call(self, to: EthAddress, data: bytes, block: int | None) -> bytes:
        fields: Any = {
            "to": Web3.to_checksum_address(to),
            "data": "0x" + data.hex(),
        }
        at: Any = "latest" if block is None else block
        return bytes(self._web3.eth.call(fields, at))

    def _send(self, raw: bytes) -> SendOutcome:
        try:
            self._web3.eth.send_raw_transaction(raw)
        except Web3RPCError as exc:
            outcome = send_outcome(message_of(exc))
            if outcome is None:
                raise
            return outcome
        return SendOutcome.ACCEPTED

    def _has(self, tx_hash: TxHash) -> bool:
        method = RPCEndpoint("eth_getTransactionByHash")
        answer = self._web3.provider.make_request(method, [tx_hash])
        if "error" in answer:
            raise ChainError(f"{self._where}: {text_of(answer['error'])}")
        return answer["result"] is not None

    def _receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        try:
            found = self._web3.eth.get_transaction_receipt(tx_hash)  # type: ignore[arg-type]  # web3 takes hex too
        except TransactionNotFound:
            return None
        contract = found.get("contractAddress")
        return TxReceipt(
            tx_hash=TxHash(_hex(found["transactionHash"])),
            block=BlockRef(
                int(found["blockNumber"]), BlockHash(_hex(found["blockHash"]))
            ),
            gas_used=int(found["gasUsed"]),
            fee_wei=int(found["gasUsed"]) * int(found["effectiveGasPrice"]),
            succeeded=bool(found["status"]),
            contract=EthAddress(contract.lower()) if contract else None,
        )

    def _logs(self, contract: EthAddress, first: int, last: int) -> tuple[RawLog, ...]:
        query: Any = {
            "address": Web3.to_checksum_address(contract),
            "fromBlock": first,
            "toBlock": last,
        }
        logs = [
            RawLog(
                topics=tuple(bytes(topic) for topic in log["topics"]),
                data=bytes(log["data"]),
                block=BlockRef(
                    int(log["blockNumber"]), BlockHash(_hex(log["blockHash"]))
                ),
                tx_hash=TxHash(_hex(log["transactionHash"])),
                index=int(log["logIndex"]),
            )
            for log in self._web3.eth.get_logs(query)
        ]
        return tuple(sorted(logs, key=lambda log: (log.block.number, log.index)))


def _reason(exc: ContractLogicError) -> str:
    text = str(exc.message or "")
    return text.removeprefix(REVERTED).removeprefix(":").strip()[:MAX_TEXT]


def _hex(value: bytes) -> str:
    return "0x" + bytes(value).hex()

"""`Node` implementation on top of web3, with error translation."""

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
    INSUFFICIENT_FUNDS,
    MAX_MESSAGE_CHARS,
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
"""Maximum number of concurrent requests; each runs in a worker thread."""

GRACE_S: Final = 1.0
"""Extra time after the request timeout before the worker thread is abandoned."""

RETRY_DELAYS_S: Final = (0.1, 0.3, 0.9)
"""Backoff after transient errors; the total exceeds providers' 1 s rate-limit window."""

_T = TypeVar("_T")


@contextmanager
def translate_errors(endpoint: str) -> Iterator[None]:
    """Translate web3 exceptions into `ChainError`; `endpoint` labels the messages."""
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
        # Omit the message: it contains the full URL, which may include an API key.
        raise ChainUnreachableError(f"{endpoint}: {type(exc).__name__}") from exc
    except Web3RPCError as exc:
        text = message_of(exc)
        if any(words in text.lower() for words in INSUFFICIENT_FUNDS):
            raise InsufficientGasError(text) from exc
        raise ChainError(f"{endpoint}: {text}") from exc
    except Web3Exception as exc:
        raise ChainError(f"{endpoint}: {str(exc)[:MAX_MESSAGE_CHARS]}") from exc
    except (ValueError, KeyError, TypeError) as exc:
        # The endpoint responded, but is not a JSON-RPC node.
        raise ChainUnreachableError(
            f"{endpoint}: invalid JSON-RPC response ({type(exc).__name__})"
        ) from exc


def message_of(exc: Web3RPCError) -> str:
    return (
        text_of((exc.rpc_response or {}).get("error")) or str(exc)[:MAX_MESSAGE_CHARS]
    )


@final
class Web3Node:
    """`Node` client over HTTP, with a bounded thread pool and request timeouts."""

    def __init__(self, config: ChainConfig) -> None:
        parts = urlsplit(config.url)
        # Strip the credentials, path and query, which may contain secrets.
        self._endpoint = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
        self._timeout_s = config.request_timeout_s
        self._limiter = trio.CapacityLimiter(MAX_THREADS)
        self._slots = trio.Semaphore(MAX_THREADS)
        self._session = requests.Session()
        # Ignore proxy environment variables for a loopback node.
        self._session.trust_env = not is_loopback(parts.hostname or "")
        adapter = HTTPAdapter(pool_connections=1, pool_maxsize=MAX_THREADS)
        self._session.mount("http://", adapter)
        self._session.mount("https://", adapter)
        provider = Provider(
            config.url,
            request_kwargs={"timeout": config.request_timeout_s},
            session=self._session,
            # Retries are handled in this class, and only where they are safe.
            exception_retry_configuration=None,
        )
        # Do not let a contract make us fetch arbitrary URLs (EIP-3668).
        provider.global_ccip_read_enabled = False
        # Replace web3's default middleware, which fetches the chain id before each call
        # and rejects blocks with more than 32 bytes of `extraData`. Proof-of-authority
        # chains store signatures in that field.
        self._web3 = Web3(provider, middleware=[ExtraDataToPOAMiddleware])

    def close(self) -> None:
        self._session.close()

    async def chain_id(self) -> int:
        return await self._request(lambda: int(self._web3.eth.chain_id))

    async def head(self) -> Head:
        return await self._request(self._head)

    async def block_hash(self, number: int) -> BlockHash | None:
        return await self._request(partial(self._block_hash, number))

    async def balance(self, address: EthAddress) -> int:
        account = Web3.to_checksum_address(address)
        return await self._request(lambda: int(self._web3.eth.get_balance(account)))

    async def nonce(self, address: EthAddress, *, pending: bool) -> int:
        account = Web3.to_checksum_address(address)
        count = self._web3.eth.get_transaction_count
        return await self._request(
            lambda: int(count(account, "pending" if pending else "latest"))
        )

    async def code(self, address: EthAddress) -> bytes:
        account = Web3.to_checksum_address(address)
        return await self._request(lambda: bytes(self._web3.eth.get_code(account)))

    async def call(self, to: EthAddress, data: bytes, block: int | None) -> bytes:
        return await self._request(partial(self._call, to, data, block))

    async def estimate_gas(self, sender: EthAddress, request: TxRequest) -> int:
        fields: Any = {
            "from": Web3.to_checksum_address(sender),
            "value": request.value_wei,
            "data": "0x" + request.data.hex(),
        }
        if request.to is not None:
            fields["to"] = Web3.to_checksum_address(request.to)
        return await self._request(lambda: int(self._web3.eth.estimate_gas(fields)))

    async def tip_wei(self) -> int:
        return await self._request(lambda: int(self._web3.eth.max_priority_fee))

    async def send(self, raw: bytes) -> SendOutcome:
        return await self._request(partial(self._send, raw))

    async def has(self, tx_hash: TxHash) -> bool:
        return await self._request(partial(self._has, tx_hash))

    async def receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        return await self._request(partial(self._receipt, tx_hash))

    async def logs(
        self, contract: EthAddress, first: int, last: int
    ) -> tuple[RawLog, ...]:
        return await self._request(partial(self._logs, contract, first, last))

    async def _request(self, func: Callable[[], _T]) -> _T:
        for delay_s in RETRY_DELAYS_S:
            try:
                return await self._request_once(func)
            except BusyError:
                await trio.sleep(delay_s)
        return await self._request_once(func)

    async def _request_once(self, func: Callable[[], _T]) -> _T:
        def run() -> _T:
            with translate_errors(self._endpoint):
                return func()

        try:
            # The timeout excludes time spent waiting for a worker thread.
            async with self._slots:
                with trio.fail_after(self._timeout_s + GRACE_S):
                    return await trio.to_thread.run_sync(
                        run,
                        abandon_on_cancel=True,  # type: ignore[call-arg]  # trio-typing stubs are older
                        limiter=self._limiter,
                    )
        except trio.TooSlowError as exc:
            raise ChainUnreachableError(
                f"{self._endpoint}: no response within {self._timeout_s:g} s"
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
        response = self._web3.provider.make_request(method, [tx_hash])
        if "error" in response:
            raise ChainError(f"{self._endpoint}: {text_of(response['error'])}")
        return response["result"] is not None

    def _receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        try:
            receipt = self._web3.eth.get_transaction_receipt(tx_hash)  # type: ignore[arg-type]  # web3 takes hex too
        except TransactionNotFound:
            return None
        contract = receipt.get("contractAddress")
        return TxReceipt(
            tx_hash=TxHash(_hex(receipt["transactionHash"])),
            block=BlockRef(
                int(receipt["blockNumber"]), BlockHash(_hex(receipt["blockHash"]))
            ),
            gas_used=int(receipt["gasUsed"]),
            fee_wei=int(receipt["gasUsed"]) * int(receipt["effectiveGasPrice"]),
            succeeded=bool(receipt["status"]),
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
    return text.removeprefix(REVERTED).removeprefix(":").strip()[:MAX_MESSAGE_CHARS]


def _hex(value: bytes) -> str:
    return "0x" + bytes(value).hex()

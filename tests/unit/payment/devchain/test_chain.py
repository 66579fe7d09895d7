"""The development chain, in process, with a fake clock."""

from contextlib import closing

import pytest

from kit.processes.devchain import FEES, signed
from zerostate.errors import ConfigError, StoreCorruptError, StoreLockedError
from zerostate.evidence.ethereum import EthAddress, EthKey, keccak256
from zerostate.payment.chain._web3.abi import ContractAbi
from zerostate.payment.chain.transactions import Fees
from zerostate.payment.contract import channel_contract
from zerostate.payment.devchain.chain import (
    CLOSING_TOPIC,
    SETTLED_TOPIC,
    DevChain,
    Genesis,
)
from zerostate.payment.devchain.keyvalue import SqliteKeyValueStore
from zerostate.payment.devchain.methods import dispatch
from zerostate.payment.devchain.wire import RpcError
from zerostate.testing import FakeClock
from zerostate.units import NS_PER_S

KEY, OTHER = EthKey(b"\x05" * 32), EthKey(b"\x06" * 32)
GENESIS = Genesis(balances={KEY.address: 10**19})
RECEIVER = EthAddress("0x" + "99" * 20)
START_S = 1_800_000_000
WINDOW_S = 60
ABI = ContractAbi()


@pytest.fixture
def clock():
    return FakeClock(wall_ns=START_S * NS_PER_S)


@pytest.fixture
def chain(tmp_path, clock):
    opened = DevChain(SqliteKeyValueStore.open(tmp_path / "chain.db"), GENESIS, clock)
    yield opened
    opened.close()


def rpc(chain, method, *params):
    return dispatch(chain, method, params)


def rpc_error(chain, method, *params):
    with pytest.raises(RpcError) as caught:
        dispatch(chain, method, params)
    return caught.value


def send(chain, nonce, to, wei=0, **options):
    tx_hash = rpc(
        chain, "eth_sendRawTransaction", signed(KEY, nonce, to, wei, **options)
    )
    return rpc(chain, "eth_getTransactionReceipt", tx_hash)


def deploy(chain):
    code = channel_contract().bytecode
    receipt = send(chain, 0, None, data=code, gas=3_000_000)
    assert receipt["status"] == "0x1"
    return receipt["contractAddress"]


def start_close(chain, contract):
    """Open a channel and start to close it; return its id."""
    salt = bytes(32)
    words = (31337, int(contract, 16), int(KEY.address, 16))
    channel_type = keccak256(
        b"Channel(uint256 chainId,address verifyingContract,address payer,"
        b"string payee,uint256 deposit,bytes32 salt)"
    )
    cid = keccak256(
        channel_type
        + b"".join(word.to_bytes(32) for word in words)
        + bytes(32)
        + (7).to_bytes(32)
        + salt
    )
    opening = ABI.call("open", cid, OTHER.address, bytes(32), salt, WINDOW_S)
    assert send(chain, 1, contract, 7, data=opening, gas=300_000)["status"] == "0x1"
    closing = ABI.call("start_close", cid, 0, 0, bytes(32), b"", b"")
    assert send(chain, 2, contract, data=closing, gas=300_000)["status"] == "0x1"
    return cid


def time_of(chain):
    return chain.head().timestamp - START_S


def test_each_transaction_is_mined_in_separate_block(chain):
    for nonce in range(3):
        receipt = send(chain, nonce, RECEIVER, 5)
        assert receipt["blockNumber"] == hex(nonce + 1)
        assert (receipt["gasUsed"], receipt["status"]) == (hex(21_000), "0x1")

    assert rpc(chain, "eth_getBalance", RECEIVER) == hex(15)
    assert rpc(chain, "eth_getBalance", RECEIVER, "0x1") == hex(5)
    assert rpc(chain, "eth_getBalance", RECEIVER, "earliest") == hex(0)


def test_block_timestamps_increase_and_follow_clock(chain, clock):
    times = []
    for step_s in (0, 0, 0, 10, -20, 0):
        clock.advance(step_s)
        chain.mine()
        times.append(time_of(chain))

    assert times == [0, 1, 2, 10, 11, 12]


def test_chain_persists_across_reopen(tmp_path, chain, clock):
    contract = deploy(chain)
    send(chain, 1, RECEIVER, 5)
    head = chain.head()
    chain.close()

    again = DevChain(SqliteKeyValueStore.open(tmp_path / "chain.db"), GENESIS, clock)

    assert again.head().hash == head.hash
    code = channel_contract().runtime_bytecode
    assert rpc(again, "eth_getCode", contract) == "0x" + code.hex()
    assert rpc(again, "eth_getTransactionCount", KEY.address) == "0x2"
    assert send(again, 2, RECEIVER, 5)["blockNumber"] == "0x3"
    again.close()


def test_failed_block_is_rolled_back(chain):
    head = chain.head()

    underpriced = signed(KEY, 0, RECEIVER, 1, fees=Fees(1, 0))
    assert "fee" in str(rpc_error(chain, "eth_sendRawTransaction", underpriced))

    assert chain.head() == head
    assert send(chain, 0, RECEIVER, 1)["blockNumber"] == "0x1"


def test_empty_blocks_are_mined_until_window_ends(tmp_path, chain, clock):
    start_close(chain, deploy(chain))
    deadline_s = time_of(chain) + WINDOW_S
    chain.close()
    chain = DevChain(SqliteKeyValueStore.open(tmp_path / "chain.db"), GENESIS, clock)

    blocks = 0
    while chain.keep_awake() is not None:
        blocks += 1
        clock.advance(10)

    assert time_of(chain) >= deadline_s
    assert 5 <= blocks <= 8
    chain.close()


def test_no_empty_blocks_after_settlement(chain):
    contract = deploy(chain)
    cid = start_close(chain, contract)
    rpc(chain, "evm_increaseTime", WINDOW_S)
    settling = ABI.call("settle", cid)
    assert send(chain, 3, contract, data=settling, gas=300_000)["status"] == "0x1"

    assert chain.keep_awake() is None


def test_no_empty_blocks_without_window(chain):
    send(chain, 0, RECEIVER, 1)

    assert chain.keep_awake() is None
    assert chain.head().block_number == 1


def test_watched_topics_match_contract_events(chain):
    topics = {
        entry["name"]: keccak256(
            f"{entry['name']}({','.join(i['type'] for i in entry['inputs'])})".encode()
        )
        for entry in channel_contract().abi
        if entry["type"] == "event"
    }

    assert topics["Closing"] == CLOSING_TOPIC
    assert topics["Settled"] == SETTLED_TOPIC


def test_increase_time_counts_from_latest_block(chain):
    for _ in range(20):
        chain.mine()  # now 19 s ahead of the clock

    rpc(chain, "evm_increaseTime", 60)
    rpc(chain, "evm_mine")

    assert time_of(chain) == 19 + 60


@pytest.mark.parametrize(
    ("nonce", "options", "message"),
    [
        (1, {}, "nonce too high"),
        (0, {"chain_id": 1}, "invalid chain id"),
        (0, {"fees": Fees(10**30, 0)}, "insufficient funds"),
        (0, {"gas": 30_000_001}, "exceeds block gas limit"),
    ],
    ids=["nonce", "chain", "funds", "gas"],
)
def test_invalid_transaction_is_rejected_with_geth_message(
    chain, nonce, options, message
):
    exc = rpc_error(
        chain, "eth_sendRawTransaction", signed(KEY, nonce, RECEIVER, 1, **options)
    )

    assert message in str(exc)
    assert chain.head().block_number == 0


def test_duplicate_transaction_is_already_known(chain):
    raw = signed(KEY, 0, RECEIVER, 1)
    rpc(chain, "eth_sendRawTransaction", raw)

    assert str(rpc_error(chain, "eth_sendRawTransaction", raw)) == "already known"
    other = signed(KEY, 0, RECEIVER, 2)
    assert "nonce too low" in str(rpc_error(chain, "eth_sendRawTransaction", other))


@pytest.mark.parametrize("raw", ["0x", "0x02", "0x02c0", "0xff" * 1, "0x" + "c0" * 99])
def test_malformed_transaction_is_rejected(chain, raw):
    assert "not a signed transaction" in str(
        rpc_error(chain, "eth_sendRawTransaction", raw)
    )


def test_revert_error_includes_reason_and_data(chain):
    contract = deploy(chain)
    call = {
        "from": KEY.address,
        "to": contract,
        "data": "0x" + ABI.call("settle", bytes(32)).hex(),
    }

    for method in ("eth_call", "eth_estimateGas"):
        exc = rpc_error(chain, method, call)
        assert (exc.code, str(exc)) == (3, "execution reverted: status")
        assert exc.data is not None
        assert exc.data.startswith("0x08c379a0")


def test_get_logs_filters_by_address_topic_and_block(chain):
    contract = deploy(chain)
    cid = "0x" + start_close(chain, contract).hex()
    everything = {"fromBlock": "0x0"}

    assert len(rpc(chain, "eth_getLogs", everything)) == 2
    (closing,) = rpc(
        chain,
        "eth_getLogs",
        everything | {"address": contract, "topics": ["0x" + CLOSING_TOPIC.hex(), cid]},
    )
    assert closing["blockNumber"] == "0x3"
    assert rpc(chain, "eth_getLogs", everything | {"address": RECEIVER}) == []
    assert rpc(chain, "eth_getLogs", everything | {"topics": [None, [cid]]}) != []
    assert rpc(chain, "eth_getLogs", everything | {"toBlock": "0x1"}) == []
    assert rpc(chain, "eth_getLogs", {"fromBlock": "0x9", "toBlock": "0xa"}) == []


@pytest.mark.parametrize(
    ("method", "params"),
    [
        ("eth_getBalance", []),
        ("eth_getBalance", ["0x12"]),
        ("eth_getBalance", [RECEIVER, "0x99"]),
        ("eth_getBalance", [RECEIVER, "soon"]),
        ("eth_getBalance", [RECEIVER, {}]),
        ("eth_call", ["not an object"]),
        ("eth_call", [{"value": -1}]),
        ("eth_call", [{"data": "0xabc"}]),
        ("eth_getTransactionReceipt", ["0x00"]),
        ("eth_getLogs", ["nothing"]),
        ("eth_getLogs", [{"topics": [None] * 5}]),
        ("eth_getLogs", [{"address": [RECEIVER] * 101}]),
        ("evm_increaseTime", [-1]),
        ("evm_increaseTime", [True]),
        ("eth_sendRawTransaction", ["0x" + "00" * 300_000]),
    ],
)
def test_invalid_params_are_rejected(chain, method, params):
    assert rpc_error(chain, method, *params).code == -32602


def test_missing_objects_are_null(chain):
    nothing = "0x" + "00" * 32

    assert rpc(chain, "eth_getBlockByNumber", "0x99", False) is None
    assert rpc(chain, "eth_getBlockByHash", nothing, False) is None
    assert rpc(chain, "eth_getTransactionReceipt", nothing) is None
    assert rpc(chain, "eth_getCode", RECEIVER) == "0x"


def test_effective_gas_price_is_base_fee_plus_tip(chain):
    receipt = send(chain, 0, RECEIVER, 1)
    block = rpc(chain, "eth_getBlockByHash", receipt["blockHash"], False)
    price = int(block["baseFeePerGas"], 16) + FEES.tip_wei

    assert int(receipt["effectiveGasPrice"], 16) == price
    left = int(rpc(chain, "eth_getBalance", KEY.address), 16)
    assert left == 10**19 - 1 - 21_000 * price


def test_genesis_contract_behaves_like_deployed_one(tmp_path, clock):
    code = channel_contract().runtime_bytecode
    genesis = Genesis(balances=GENESIS.balances, code={RECEIVER: code})
    chain = DevChain(SqliteKeyValueStore.open(tmp_path / "other.db"), genesis, clock)

    assert rpc(chain, "eth_getCode", RECEIVER, "latest") == "0x" + code.hex()
    send(chain, 0, OTHER.address)
    start_close(chain, RECEIVER)
    assert chain.keep_awake() is not None
    chain.close()


def test_reopening_with_different_genesis_fails(tmp_path, chain, clock):
    chain.close()

    for other in (
        Genesis(),
        Genesis(balances={KEY.address: 1}),
        Genesis(chain_id=5, balances=GENESIS.balances),
        Genesis(balances=GENESIS.balances, code={RECEIVER: b"\x00"}),
    ):
        file = SqliteKeyValueStore.open(tmp_path / "chain.db")
        with pytest.raises(ConfigError, match="different genesis"):
            DevChain(file, other, clock)
        file.close()


@pytest.mark.parametrize("original", [{}, {RECEIVER: 0}])
def test_account_added_to_genesis_is_funded_once(tmp_path, clock, original):
    def start(balances):
        file = SqliteKeyValueStore.open(tmp_path / "chain.db")
        return closing(DevChain(file, Genesis(balances=balances), clock))

    balances = {**GENESIS.balances, **original}
    with start(balances) as chain:
        send(chain, 0, OTHER.address, 5)

    for nonce in (1, 2):
        with start({**balances, OTHER.address: 1000}) as chain:
            assert send(chain, nonce, RECEIVER, 1)["status"] == "0x1"
            assert rpc(chain, "eth_getBalance", OTHER.address, "latest") == hex(1005)


def test_database_is_locked_exclusively(tmp_path, chain):
    with pytest.raises(StoreLockedError, match=r"chain\.db: .*another process"):
        SqliteKeyValueStore.open(tmp_path / "chain.db")


def test_non_database_file_is_left_unchanged(tmp_path):
    path = tmp_path / "chain.db"
    path.write_text("not a database" * 1000)

    with pytest.raises(StoreCorruptError, match="move the file away"):
        SqliteKeyValueStore.open(path)

    assert path.read_text().startswith("not a database")

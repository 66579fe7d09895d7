"""`zerostate trace verify --chain`: a task paid on a real channel of the embedded chain."""

import secrets
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace

import pytest
import trio

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.node.task_world import IDENTITIES
from kit.payment.chain_backends import running_backend
from kit.payment.chain_world import WINDOW_S, config
from kit.stack.recorded_task import TaskRecording
from kit.stack.spans import of_service
from zerostate.errors import ChainUnreachableError, InvalidQueryError
from zerostate.evidence.binding import make_binding
from zerostate.evidence.channel import ChannelTerms, with_payee
from zerostate.evidence.ethereum import EthKey
from zerostate.payment.chain import TxHash
from zerostate.payment.chain.account import open_chain
from zerostate.payment.contract import (
    CosignedState,
    FinalState,
    close_digest,
    peer_hash,
)
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import Link, ResourceSpans, Span
from zerostate.units import Minor

DEPOSIT = Minor(10_000)
GAS_MONEY = Minor(10**16)
STATE = attr.EVENT_PAYMENT_STATE
SETTLEMENT_TRACE = 77


@pytest.fixture(scope="module")
def backend(tmp_path_factory):
    with running_backend("embedded", tmp_path_factory.mktemp("chain")) as running:
        yield running


@dataclass
class PaidChannel:
    """A task paid on an on-chain channel, with the channel's settlement if any."""

    recording: TaskRecording
    url: str
    tx_hash: TxHash | None
    block_number: int | None

    def settlement(self, **changed: object) -> ResourceSpans:
        """Return the requester's settlement trace."""
        attributes = {
            attr.CHANNEL_ID: self.recording.terms.channel_id,
            attr.PAYMENT_TX_HASH: self.tx_hash,
            attr.PAYMENT_BLOCK_NUMBER: self.block_number,
            attr.PAYMENT_NONCE: self.recording.state.update.nonce + 1,
        } | {key.replace("__", "."): value for key, value in changed.items()}
        paid = self.recording.named("payment.transaction")
        root = Span(
            trace_id=SETTLEMENT_TRACE.to_bytes(16),
            span_id=b"\1" * 8,
            name="payment.channel.settle",
            start_ns=paid.end_ns,
            end_ns=paid.end_ns + 1,
            attributes=tuple(attributes.items()),
            links=(Link(paid.trace_id, paid.span_id),),
        )
        return of_service("requester", root)

    def verify(self, *more: ResourceSpans):
        return self.recording.verify(*more, chain=self.url).result


@pytest.fixture
def make_channel(backend, recording, tmp_path):
    """Return a factory that opens a channel, pays the task and closes it as specified."""

    def end(mode: str) -> PaidChannel:
        return trio.run(_end, backend, recording, tmp_path, mode)

    return end


async def _end(backend, recorded, folder, mode):
    payer_key, payee_key = EthKey.generate(), EthKey.generate()
    keys = {"requester": payer_key, "executor": payee_key}
    async with AsyncExitStack() as stack:

        async def connect(key, name):
            opened = open_chain(config(backend.url, folder / name), key)
            return await stack.enter_async_context(opened)

        bank = await connect(next(backend.keys), "bank")
        if backend.contract is None:
            receipt = await bank.confirm(await bank.deploy())
            backend.contract = receipt.contract
        await bank.confirm(await bank.transfer(payer_key.address, GAS_MONEY))
        await bank.use_contract(backend.contract)
        payer = await connect(payer_key, "payer")
        await payer.use_contract(backend.contract)

        terms = _terms(payer, payer_key, payee_key)
        recording = replace(recorded, keys=keys)
        paid = recording.signed(recorded.state.update, terms)
        recording = recording.with_evidence(STATE, paid)
        for name in ("payment.transaction", "payment.verify", "payment.channel.update"):
            recording = recording.claiming(name, channel__id=terms.channel_id)
        receipt = None
        if mode != "never opened":
            await _open(payer, terms)
        if mode == "together":
            receipt = await _close(payer, recording)
        elif mode == "stale":
            receipt = await _close_stale(payer, terms, backend)
        tx_hash = receipt and receipt.tx_hash
        return PaidChannel(
            recording, backend.url, tx_hash, receipt and receipt.block.number
        )


def _terms(chain, payer_key, payee_key) -> ChannelTerms:
    requester, executor = IDENTITIES["requester"], IDENTITIES["executor"]
    terms = ChannelTerms(
        chain_id=chain.chain_id,
        contract=chain.contract,
        payer=requester.peer_id,
        payer_address=payer_key.address,
        payer_binding=make_binding(requester, payer_key),
        payee=executor.peer_id,
        deposit=DEPOSIT,
        salt=secrets.token_bytes(32),
    )
    return with_payee(terms, make_binding(executor, payee_key))


async def _open(chain, terms):
    sending = chain.open_channel(
        terms.channel_id,
        payee=terms.payee_address,
        payee_peer_hash=peer_hash(terms.payee),
        deposit=terms.deposit,
        salt=terms.salt,
        window_s=WINDOW_S,
    )
    await chain.confirm(await sending)


async def _close(chain, recording):
    terms, update = recording.terms, recording.state.update
    final = FinalState(update.nonce + 1, update.net)
    digest = close_digest(terms.chain_id, terms.contract, terms.channel_id, final)
    sending = chain.close(
        terms.channel_id,
        final,
        payer_signature=recording.keys["requester"].sign(digest).signature,
        payee_signature=recording.keys["executor"].sign(digest).signature,
    )
    return await chain.confirm(await sending)


async def _close_stale(chain, terms, backend):
    nothing_paid = CosignedState.known(0, Minor(0))
    sending = chain.start_close(terms.channel_id, nothing_paid)
    await chain.confirm(await sending)
    await trio.to_thread.run_sync(backend.travel, WINDOW_S + 1)
    return await chain.confirm(await chain.settle(terms.channel_id))


def rows(result):
    return {row.name: row for row in result.rows}


def test_cooperative_close_is_verified(make_channel):
    channel = make_channel("together")

    result = channel.verify(channel.settlement())

    assert (result.verdict, result.reasons) == ("verified", ())
    by_name = rows(result)
    assert by_name["settlement_tx"].claimed == (channel.tx_hash,)
    assert by_name["settlement_tx"].settled == channel.tx_hash
    assert by_name["settlement_block"].settled == str(channel.block_number)
    assert by_name["settled_net"].settled == str(channel.recording.state.update.net)
    assert {by_name[name].verdict for name in by_name if "settle" in name} == {"agrees"}
    assert result.settlement.answer.status == "settled"
    assert result.settlement.trace_ids == (f"{SETTLEMENT_TRACE:032x}",)


def test_settlement_is_unchecked_without_chain_option(make_channel):
    channel = make_channel("together")

    verified = channel.recording.verify(channel.settlement())

    assert verified.result.verdict == "verified"
    assert rows(verified.result)["settlement_tx"].verdict == "not signed"
    assert "were not checked" in [line for line, _ in verified.lines()][-1]


def test_chain_is_queried_without_settlement_trace(make_channel):
    result = make_channel("together").verify()

    assert result.verdict == "verified"
    assert rows(result)["settlement_tx"].settled


def test_open_funded_channel_is_verified_but_unsettled(make_channel):
    result = make_channel("left open").verify()

    assert result.verdict == "verified"
    assert result.settlement.answer.status == "open"
    assert "settled_net" not in rows(result)


def test_open_channel_report_shows_deposit_and_close_command(make_channel):
    channel = make_channel("left open")

    *_, state, advice = (
        line for line, _ in channel.recording.verify(chain=channel.url).lines()
    )

    assert f"still open on the chain, with a deposit of {DEPOSIT}" in state
    assert advice.endswith(
        f"zerostate channel close {channel.recording.terms.channel_id}"
    )


def test_settlement_with_stale_state_differs(make_channel):
    channel = make_channel("stale")

    result = channel.verify(channel.settlement(payment__nonce=0))

    assert result.verdict == "differs"
    assert rows(result)["settled_nonce"].settled == "0"
    assert any("older than the payment's" in reason for reason in result.reasons)


def test_claimed_settlement_missing_on_chain_differs(make_channel):
    channel = make_channel("left open")
    claimed = channel.settlement(
        payment__tx_hash="0x" + "1" * 64, payment__block_number=3
    )

    result = channel.verify(claimed)

    assert result.verdict == "differs"
    assert any("not found on chain" in reason for reason in result.reasons)
    assert any("but the channel is open" in reason for reason in result.reasons)


def test_channel_missing_on_chain_differs(make_channel):
    result = make_channel("never opened").verify()

    assert result.verdict == "differs"
    assert any("no deposit is locked" in reason for reason in result.reasons)


@pytest.mark.parametrize(
    ("changed", "row"),
    [
        ({"payment__tx_hash": "0x" + "1" * 64}, "settlement_tx"),
        ({"payment__block_number": 1}, "settlement_block"),
        ({"payment__nonce": 0}, "settled_nonce"),
        ({"payment__nonce": "9" * 5000}, "settled_nonce"),
    ],
    ids=["transaction", "block", "nonce", "endless nonce"],
)
def test_altered_settlement_attribute_differs(make_channel, changed, row):
    channel = make_channel("together")

    result = channel.verify(channel.settlement(**changed))

    assert result.verdict == "differs"
    assert rows(result)[row].verdict == "differs"


def test_settlement_of_other_channel_differs(make_channel):
    channel = make_channel("together")
    other = channel.settlement(channel__id="0x" + "1" * 64)

    result = channel.recording.verify(other).result

    assert result.verdict == "differs"
    assert "another channel" in result.reasons[0]


def test_unreachable_chain_raises(make_channel):
    channel = make_channel("left open")

    with pytest.raises(ChainUnreachableError):
        channel.recording.verify(chain=f"http://{UNREACHABLE_ADDRESS}")


def test_unreachable_chain_error_omits_credentials(make_channel):
    channel = make_channel("left open")

    with pytest.raises(ChainUnreachableError) as caught:
        channel.recording.verify(
            chain=f"http://ann:secret@{UNREACHABLE_ADDRESS}/secret?key=secret"
        )

    assert str(caught.value).startswith(f"--chain: http://{UNREACHABLE_ADDRESS}: ")
    assert "secret" not in str(caught.value)


def test_channel_on_other_chain_is_rejected(make_channel):
    channel = make_channel("left open")
    terms = replace(channel.recording.terms, chain_id=1)
    signed = channel.recording.signed(channel.recording.state.update, terms)

    with pytest.raises(InvalidQueryError, match="the channel is on 1"):
        channel.recording.with_evidence(STATE, signed).verify(chain=channel.url)


def test_trace_without_signed_state_skips_chain_query(recording):
    verified = recording.without_events(STATE).verify(
        chain=f"http://{UNREACHABLE_ADDRESS}"
    )

    assert (verified.result.verdict, verified.exit_code) == ("unpaid", 6)
    assert "Chain not queried" in [line for line, _ in verified.lines()][-1]

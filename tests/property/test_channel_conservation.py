"""Model-based test of the channel contract over random operations.

Each operation first runs as a call, which must revert exactly when the model does and
for the same reason. Valid operations are then sent, and the contract's balance must
equal the model's locked plus claimable funds.
"""

from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from kit.processes.devchain import signed
from zerostate.evidence.channel import ChannelTerms, state_digest
from zerostate.evidence.channel_update import ChannelUpdate, payment_hash
from zerostate.evidence.ethereum import EthAddress, EthKey, address_bytes
from zerostate.ids import PeerId
from zerostate.payment.chain._web3.abi import ContractAbi
from zerostate.payment.contract import (
    FinalState,
    Withdrawal,
    channel_contract,
    close_digest,
    peer_hash,
    withdrawal_digest,
)
from zerostate.payment.devchain.chain import DevChain, Genesis
from zerostate.payment.devchain.execution import Call, call
from zerostate.payment.devchain.keyvalue import SqliteKeyValueStore
from zerostate.payment.devchain.methods import dispatch
from zerostate.payment.devchain.wire import RpcError
from zerostate.testing import FakeClock
from zerostate.units import Minor

KEYS = tuple(EthKey(bytes((n,)) * 32) for n in (1, 2, 3))
"""The payer, the payee and a third party."""

CHANNELS = 6
"""More than one run can settle, so that a usable channel always remains."""
WINDOW_S = 50
ABI = ContractAbi()

senders = st.sampled_from(range(len(KEYS)))
which = st.tuples(
    st.sampled_from(range(CHANNELS)), st.sampled_from([True, True, True, True, False])
)
"""A channel index, and whether to prefer a channel with a suitable status."""

newer = st.sampled_from([1, 1, 1, 2, 3, 0, -1])
nets = st.integers(0, 60) | st.integers(0, 400)
amounts = st.integers(0, 60)
flags = st.sampled_from([False, False, True])


@dataclass
class Channel:
    """The model's state of one channel, which the contract must match."""

    status: str = "unknown"
    deposits: list[int] = field(default_factory=lambda: [0, 0])
    withdrawn: list[int] = field(default_factory=lambda: [0, 0])
    nonce: int = 0
    net: int = 0
    deadline_s: int = 0

    def shares(self) -> list[int] | None:
        payer = self.deposits[0] - self.withdrawn[0] - self.net
        payee = self.deposits[1] - self.withdrawn[1] + self.net
        return [payer, payee] if payer >= 0 and payee >= 0 else None

    @property
    def locked(self) -> int:
        if self.status in {"unknown", "settled"}:
            return 0
        return sum(self.deposits) - sum(self.withdrawn)


class Conservation(RuleBasedStateMachine):
    """Runs the contract and the model side by side."""

    @initialize()
    def begin(self) -> None:
        self.folder = TemporaryDirectory()
        self.clock = FakeClock()
        self.chain = DevChain(
            SqliteKeyValueStore.open(Path(self.folder.name) / "chain.db"),
            Genesis(balances={key.address: 10**24 for key in KEYS}),
            self.clock,
        )
        self.nonces = [0] * len(KEYS)
        receipt = self.mined(0, None, 0, channel_contract().bytecode, 3_000_000)
        self.contract = EthAddress(receipt["contractAddress"])
        self.channels = [Channel() for _ in range(CHANNELS)]
        self.terms = [self.terms_of(n) for n in range(CHANNELS)]
        self.claimable = [0] * len(KEYS)
        for number in range(CHANNELS // 2):
            self.open((number, False))

    def teardown(self) -> None:
        if hasattr(self, "chain"):
            self.chain.close()
            self.folder.cleanup()

    def terms_of(self, number: int) -> ChannelTerms:
        return ChannelTerms(
            chain_id=31337,
            contract=self.contract,
            payer=PeerId("payer"),
            payer_address=KEYS[0].address,
            payer_binding=b"",
            payee=PeerId("payee"),
            deposit=Minor(50 + 50 * number),
            salt=bytes((number,)) * 32,
        )

    def has(self, status: str) -> bool:
        return any(channel.status == status for channel in self.channels)

    def picked(self, pick, *statuses: str) -> int:
        """Return a channel index, usually one whose status is in `statuses`."""
        number, fits = pick
        fitting = [n for n, c in enumerate(self.channels) if c.status in statuses]
        return fitting[number % len(fitting)] if fits and fitting else number

    def mined(self, sender, to, value, data, gas):
        raw = signed(KEYS[sender], self.nonces[sender], to, value, data=data, gas=gas)
        self.nonces[sender] += 1
        tx_hash = dispatch(self.chain, "eth_sendRawTransaction", [raw])
        receipt = dispatch(self.chain, "eth_getTransactionReceipt", [tx_hash])
        assert receipt["status"] == "0x1"
        return receipt

    def execute(
        self, sender: int, data: bytes, revert_reason: str, value: int = 0
    ) -> bool:
        """Check the expected revert reason; if there is none, mine the call and return True."""
        request = Call(
            address_bytes(KEYS[sender].address),
            address_bytes(self.contract),
            value,
            data,
            1_000_000,
        )
        try:
            call(self.chain, request, self.chain.head())
            actual = ""
        except RpcError as exc:
            actual = str(exc).removeprefix("execution reverted: ")
        assert actual == revert_reason
        if not revert_reason:
            self.mined(sender, self.contract, value, data, 1_000_000)
        return not revert_reason

    def id_of(self, number: int) -> bytes:
        return bytes.fromhex(self.terms[number].channel_id[2:])

    def now_s(self) -> int:
        return max(
            self.chain.head().timestamp + 1, self.clock.wall_ns() // 1_000_000_000
        )

    def state(self, number: int, nonce: int, net: int) -> tuple[object, ...]:
        update = ChannelUpdate(nonce, Minor(net))
        digest = state_digest(self.terms[number], update)
        return nonce, net, payment_hash(update), *self.signatures(digest)

    def signatures(self, digest: bytes) -> tuple[bytes, bytes]:
        return KEYS[0].sign(digest).signature, KEYS[1].sign(digest).signature

    @precondition(lambda self: self.has("unknown"))
    @rule(pick=which)
    def open(self, pick) -> None:
        number = self.picked(pick, "unknown")
        channel, terms = self.channels[number], self.terms[number]
        data = ABI.call(
            "open",
            self.id_of(number),
            KEYS[1].address,
            peer_hash(terms.payee),
            terms.salt,
            WINDOW_S,
        )
        revert_reason = "" if channel.status == "unknown" else "exists"
        if self.execute(0, data, revert_reason, terms.deposit):
            channel.status, channel.deposits = "open", [terms.deposit, 0]

    @rule(pick=which, sender=senders, amount=amounts, off=st.sampled_from([0, 0, 0, 1]))
    def deposit(self, pick, sender: int, amount: int, off: int) -> None:
        number = self.picked(pick, "open")
        channel = self.channels[number]
        before = channel.deposits[sender] if sender < 2 else 0
        total = before + amount + off
        revert_reason = ""
        if channel.status != "open":
            revert_reason = "status"
        elif amount == 0:
            revert_reason = "deposit"
        elif sender == 2:
            revert_reason = "party"
        elif off:
            revert_reason = "total"
        data = ABI.call("deposit", self.id_of(number), total)
        if self.execute(sender, data, revert_reason, amount):
            channel.deposits[sender] = total

    @rule(pick=which, sender=senders, newer=newer, net=nets)
    def close(self, pick, sender: int, newer: int, net: int) -> None:
        number = self.picked(pick, "open", "closing")
        channel = self.channels[number]
        nonce = max(0, channel.nonce + newer)
        after = replace(channel, nonce=nonce, net=net)
        revert_reason = ""
        if channel.status not in {"open", "closing"}:
            revert_reason = "status"
        elif nonce <= channel.nonce:
            revert_reason = "stale"
        elif after.shares() is None:
            revert_reason = "overspend"
        digest = close_digest(
            31337,
            self.contract,
            self.terms[number].channel_id,
            FinalState(nonce, Minor(net)),
        )
        data = ABI.call(
            "close", self.id_of(number), nonce, net, *self.signatures(digest)
        )
        if self.execute(sender, data, revert_reason):
            self.settled(number, after)

    @rule(
        pick=which,
        sender=senders,
        newer=newer,
        net=nets,
        more=st.tuples(st.integers(-5, 60), st.integers(-5, 60)),
    )
    def withdraw(self, pick, sender, newer, net, more) -> None:
        number = self.picked(pick, "open")
        channel = self.channels[number]
        nonce = max(0, channel.nonce + newer)
        totals = [max(0, a + b) for a, b in zip(channel.withdrawn, more, strict=True)]
        after = replace(channel, nonce=nonce, net=net, withdrawn=totals)
        revert_reason = ""
        if channel.status != "open":
            revert_reason = "status"
        elif nonce <= channel.nonce:
            revert_reason = "stale"
        elif any(a < b for a, b in zip(totals, channel.withdrawn, strict=True)):
            revert_reason = "total"
        elif after.shares() is None:
            revert_reason = "overspend"
        withdrawal = Withdrawal(nonce, Minor(net), *map(Minor, totals))
        digest = withdrawal_digest(
            31337, self.contract, self.terms[number].channel_id, withdrawal
        )
        values = (nonce, net, *totals, *self.signatures(digest))
        data = ABI.call("withdraw", self.id_of(number), *values)
        if self.execute(sender, data, revert_reason):
            for party in (0, 1):
                self.claimable[party] += totals[party] - channel.withdrawn[party]
            self.channels[number] = after

    @rule(pick=which, sender=senders, newer=newer, net=nets, known=flags)
    def start_close(self, pick, sender, newer, net, known) -> None:
        number = self.picked(pick, "open")
        channel = self.channels[number]
        nonce = max(0, channel.nonce + newer)
        nonce, net = (channel.nonce, channel.net) if known else (nonce, net)
        after = replace(channel, nonce=nonce, net=net)
        if nonce == channel.nonce:
            after = replace(channel)  # the submitted state is ignored
        revert_reason = ""
        if channel.status != "open":
            revert_reason = "status"
        elif sender == 2:
            revert_reason = "party"
        elif nonce < channel.nonce:
            revert_reason = "stale"
        elif after.shares() is None:
            revert_reason = "overspend"
        data = ABI.call(
            "start_close", self.id_of(number), *self.state(number, nonce, net)
        )
        if self.execute(sender, data, revert_reason):
            after.status = "closing"
            after.deadline_s = self.chain.head().timestamp + WINDOW_S
            self.channels[number] = after

    @precondition(lambda self: self.has("closing"))
    @rule(pick=which, sender=senders, newer=newer, net=nets)
    def challenge(self, pick, sender: int, newer: int, net: int) -> None:
        number = self.picked(pick, "closing")
        channel = self.channels[number]
        nonce = max(0, channel.nonce + newer)
        after = replace(channel, nonce=nonce, net=net)
        revert_reason = ""
        if channel.status != "closing":
            revert_reason = "status"
        elif self.now_s() >= channel.deadline_s:
            revert_reason = "window over"
        elif nonce <= channel.nonce:
            revert_reason = "stale"
        elif after.shares() is None:
            revert_reason = "overspend"
        data = ABI.call(
            "challenge", self.id_of(number), *self.state(number, nonce, net)
        )
        if self.execute(sender, data, revert_reason):
            self.channels[number] = after

    @precondition(lambda self: self.has("closing"))
    @rule(pick=which, sender=senders)
    def settle(self, pick, sender: int) -> None:
        number = self.picked(pick, "closing")
        channel = self.channels[number]
        revert_reason = ""
        if channel.status != "closing":
            revert_reason = "status"
        elif self.now_s() < channel.deadline_s:
            revert_reason = "window open"
        if self.execute(sender, ABI.call("settle", self.id_of(number)), revert_reason):
            self.settled(number, replace(channel))

    @rule(sender=senders, receiver=senders)
    def claim(self, sender: int, receiver: int) -> None:
        revert_reason = "" if self.claimable[sender] else "nothing"
        if self.execute(
            sender, ABI.call("claim", KEYS[receiver].address), revert_reason
        ):
            self.claimable[sender] = 0

    @rule(seconds=st.integers(1, WINDOW_S))
    def time_passes(self, seconds: int) -> None:
        self.clock.advance(seconds)

    def settled(self, number: int, after: Channel) -> None:
        shares = after.shares()
        assert shares is not None
        for party in (0, 1):
            self.claimable[party] += shares[party]
        after.status = "settled"
        self.channels[number] = after

    @invariant()
    def funds_are_conserved(self) -> None:
        if not hasattr(self, "claimable"):
            return
        owned = sum(self.claimable) + sum(c.locked for c in self.channels)
        balance = int(dispatch(self.chain, "eth_getBalance", [self.contract]), 16)
        assert balance == owned
        for key, amount in zip(KEYS, self.claimable, strict=True):
            request = Call(
                bytes(20),
                address_bytes(self.contract),
                0,
                ABI.call("claimable", key.address),
                1_000_000,
            )
            output = call(self.chain, request, self.chain.head())
            assert int.from_bytes(output) == amount


def run(examples: int, steps: int) -> None:
    run_state_machine_as_test(
        Conservation,
        settings=settings(
            max_examples=examples,
            stateful_step_count=steps,
            deadline=None,
            suppress_health_check=list(HealthCheck),
        ),
    )


def test_contract_matches_model_and_conserves_funds() -> None:
    run(examples=6, steps=25)


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_contract_conserves_funds_over_thousands_of_operations() -> None:
    run(examples=150, steps=60)

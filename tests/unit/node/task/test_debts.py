"""`Debts`: retries of failed payments."""

import pytest
import trio

from kit.payment.parties import PAYEE, sealed_receipt
from zerostate.errors import (
    ChainUnreachableError,
    PriceError,
    StoreCorruptError,
)
from zerostate.evidence.identity import Identity
from zerostate.execution.manifest import Manifest, PriceTerms
from zerostate.execution.signed_manifest import seal_manifest
from zerostate.ids import new_channel_id, new_task_id
from zerostate.node.storage.archive import DEBT_NAME, MANIFEST_NAME, RECEIPT_NAME
from zerostate.node.task.payment import (
    INITIAL_BACKOFF_S,
    MAX_AGE_S,
    MAX_CONCURRENT,
    POLL_INTERVAL_S,
    Debt,
    Debts,
)
from zerostate.node.task.report import AmountDue, PaymentReport
from zerostate.node.task.transfer import LOOKUP_TIMEOUT_S
from zerostate.telemetry import TraceCarrier
from zerostate.testing import FakeClock
from zerostate.units import NS_PER_S, Minor

REQUESTER = Identity.generate()
NO_TRACE = TraceCarrier()
TERMS = PriceTerms(base=10, per_gigafuel=0, max_total=100)


class FakeArchive:
    """In-memory archive, because disk I/O does not mix with a virtual clock."""

    def __init__(self):
        self.files = {}

    async def add(self, task_id, name, data):
        self.files[task_id, name] = data

    async def read(self, task_id, name):
        return self.files.get((task_id, name))

    async def remove(self, task_id, name):
        self.files.pop((task_id, name), None)

    async def tasks_with_file(self, name):
        return tuple(task_id for task_id, file_name in self.files if file_name == name)


class FakeDht:
    async def find_peer(self, _peer_id):
        return ()


class FakePeers:
    peer_id = REQUESTER.peer_id
    dht = FakeDht()

    def connected(self):
        return frozenset()


class SlowDht:
    """A DHT whose lookups never return."""

    def __init__(self):
        self.searched = []
        self.searching = self.peak = 0

    async def find_peer(self, peer_id):
        self.searched.append(peer_id)
        self.searching += 1
        self.peak = max(self.peak, self.searching)
        try:
            await trio.sleep_forever()
        finally:
            self.searching -= 1


class SearchedPeers(FakePeers):
    """Connected to every peer except those in `absent`."""

    def __init__(self, absent):
        self.dht = SlowDht()
        self.absent = frozenset(absent)

    def connected(self):
        return AllPeersExcept(self.absent)


class AllPeersExcept:
    """The set of all peers except `absent`."""

    def __init__(self, absent):
        self.absent = absent

    def __contains__(self, peer_id):
        return peer_id not in self.absent


class FakePayments:
    """Raises `failures` in order, then succeeds; records payments and attempt times."""

    def __init__(self, *failures):
        self.failures = list(failures)
        self.paid = []
        self.tried_at_s = []

    async def pay(self, owed, on_paid, *, within=None):
        self.tried_at_s.append(trio.current_time())
        if self.failures:
            raise self.failures.pop(0)
        self.paid.append((owed.task_id, owed.due, within))
        on_paid(PaymentReport(new_channel_id(), owed.due, 1, verified=True))


class Requester:
    """A restartable requester with a persistent archive."""

    def __init__(self):
        self.archive, self.clock = FakeArchive(), FakeClock()
        self.deferred_payments = []

    def start(self, *failures, peers=None):
        self.payments = FakePayments(*failures)
        debts = Debts(self.payments, self.archive, peers or FakePeers(), self.clock)

        async def on_deferred_payment(task_id, payment):
            self.deferred_payments.append((task_id, payment.amount))

        debts.on_deferred_payment = on_deferred_payment
        return debts

    async def owe(self, executor=PAYEE):
        """Archive a task's evidence without a debt file, and return the amount owed."""
        receipt = sealed_receipt(new_task_id(), 10, executor=executor)
        owed = AmountDue.by(receipt, TERMS)
        module = {"module_sha256": "ab" * 32, "name": "it", "version": "1"}
        manifest = Manifest(**module, price=TERMS)
        sealed = seal_manifest(REQUESTER, manifest)
        await self.archive.add(owed.task_id, RECEIPT_NAME, receipt)
        await self.archive.add(owed.task_id, MANIFEST_NAME, sealed)
        return owed

    async def keep_debt(self, debts, owed, within=NO_TRACE):
        """Archive the debt file for `owed`."""
        for name, data in debts.file_for(owed, within).items():
            await self.archive.add(owed.task_id, name, data)


async def run_for(debts, seconds):
    with trio.move_on_after(seconds):
        await debts.run()


async def test_immediate_payment_leaves_no_debt():
    requester, payments = Requester(), []
    debts = requester.start()
    owed = await requester.owe()
    await requester.keep_debt(debts, owed)
    await debts.pay(owed, payments.append)
    assert [payment.amount for payment in payments] == [owed.due] == [10]
    assert await requester.archive.tasks_with_file(DEBT_NAME) == ()
    assert len(debts) == 0
    assert set(debts.stats().values()) == {0}


async def test_failed_payment_is_retried_with_backoff(autojump_clock):
    requester = Requester()
    gone = ChainUnreachableError("the chain is gone")
    debts = requester.start(gone, gone, gone)
    owed = await requester.owe()
    await requester.keep_debt(debts, owed)
    with pytest.raises(ChainUnreachableError):
        await debts.pay(owed, [].append)
    assert debts.is_retrying(owed.task_id)
    await run_for(debts, 10 * INITIAL_BACKOFF_S)

    assert [(task, due) for task, due, _ in requester.payments.paid] == [
        (owed.task_id, owed.due)
    ]
    assert requester.deferred_payments == [(owed.task_id, owed.due)]
    first, *later = requester.payments.tried_at_s
    expected = (INITIAL_BACKOFF_S, 2 * INITIAL_BACKOFF_S, 4 * INITIAL_BACKOFF_S)
    for pause_s, at_s in zip(expected, later, strict=True):
        assert pause_s <= at_s - first <= pause_s + POLL_INTERVAL_S
    assert len(debts) == 0
    assert (debts.stats()["debts.failed"], debts.stats()["debts.paid_later"]) == (2, 1)
    assert await requester.archive.tasks_with_file(DEBT_NAME) == ()


async def test_interrupted_payment_is_made_after_restart(
    autojump_clock,
):
    requester = Requester()
    owed = await requester.owe()
    await requester.keep_debt(requester.start(), owed)
    await run_for(requester.start(), 1)
    assert [task for task, _, _ in requester.payments.paid] == [owed.task_id]


async def test_deferred_payment_continues_task_trace(autojump_clock):
    requester = Requester()
    traceparent = f"00-{'ab' * 16}-{'cd' * 8}-01"
    owed = await requester.owe()
    await requester.keep_debt(requester.start(), owed, TraceCarrier(traceparent))
    await run_for(requester.start(), 1)
    ((_, _, within),) = requester.payments.paid
    assert within.traceparent == traceparent


def test_free_receipt_creates_no_debt():
    free = PriceTerms(base=0, per_gigafuel=0, max_total=0)
    owed = AmountDue.by(sealed_receipt(new_task_id(), 0), free)
    assert Requester().start().file_for(owed, NO_TRACE) == {}


async def test_permanent_error_is_not_retried():
    requester = Requester()
    debts = requester.start(PriceError("paid already, by another state"))
    owed = await requester.owe()
    await requester.keep_debt(debts, owed)
    with pytest.raises(PriceError):
        await debts.pay(owed, [].append)
    assert not debts.is_retrying(owed.task_id)
    assert await requester.archive.tasks_with_file(DEBT_NAME) == ()


async def test_expired_or_corrupt_debt_is_abandoned_and_counted(autojump_clock, caplog):
    requester = Requester()
    long_ago_ns = requester.clock.wall_ns() - round((MAX_AGE_S + 1) * NS_PER_S)
    for data in (Debt(long_ago_ns, "").as_bytes(), b"{}", b"["):
        owed = await requester.owe()
        await requester.archive.add(owed.task_id, DEBT_NAME, data)
    debts = requester.start()
    await run_for(debts, 1)
    assert (len(debts), debts.stats()["debts.given_up"]) == (0, 3)
    assert "could not be paid in time" in caplog.text
    assert requester.payments.paid == []


async def test_debt_with_evicted_evidence_is_abandoned_and_counted(
    autojump_clock, caplog
):
    requester = Requester()
    owed = await requester.owe()
    debt = Debt(requester.clock.wall_ns(), "")
    await requester.archive.add(owed.task_id, DEBT_NAME, debt.as_bytes())
    await requester.archive.remove(owed.task_id, RECEIPT_NAME)
    debts = requester.start()
    await run_for(debts, 1)
    assert (len(debts), debts.stats()["debts.given_up"]) == (0, 1)
    assert debts.stats()["debts.paid_later"] == 0
    assert f"payment for {owed.task_id}: the task's evidence was evicted" in caplog.text
    assert await requester.archive.tasks_with_file(DEBT_NAME) == ()


async def owing(requester, count):
    """Create `count` debts to distinct executors, and return their ids."""
    executors = []
    for _ in range(count):
        owed = await requester.owe(Identity.generate())
        debt = Debt(requester.clock.wall_ns(), "")
        await requester.archive.add(owed.task_id, DEBT_NAME, debt.as_bytes())
        executors.append(owed.executor)
    return executors


async def test_unreachable_executors_do_not_block_other_debts(autojump_clock):
    requester = Requester()
    *absent, _present = await owing(requester, MAX_CONCURRENT)
    debts = requester.start(peers=SearchedPeers(absent))
    await run_for(debts, 1)

    assert len(requester.payments.paid) == 1
    assert len(debts) == len(absent)


async def test_concurrent_retries_are_limited_and_not_duplicated(autojump_clock):
    requester = Requester()
    peers = SearchedPeers(await owing(requester, MAX_CONCURRENT + 2))
    debts = requester.start(peers=peers)
    await run_for(debts, 2 * LOOKUP_TIMEOUT_S - POLL_INTERVAL_S)

    assert len(peers.dht.searched) == MAX_CONCURRENT + 2
    assert len(requester.payments.paid) == peers.dht.peak == MAX_CONCURRENT
    assert len(debts) == 2


@pytest.mark.parametrize("data", [b"", b"[1]", b'{"version": 2}', b"\xff"])
def test_from_bytes_rejects_invalid_debt(data):
    with pytest.raises(StoreCorruptError, match="corrupt debt record"):
        Debt.from_bytes(data)


def test_amount_due_follows_terms_and_receipt():
    receipt = sealed_receipt(new_task_id(), 10)
    assert AmountDue.by(receipt, TERMS).due == Minor(10)


async def test_retry_now_ends_the_backoff(autojump_clock):
    requester = Requester()
    debts = requester.start(ChainUnreachableError("down"))
    owed = await requester.owe()
    await requester.keep_debt(debts, owed)
    with pytest.raises(ChainUnreachableError):
        await debts.pay(owed, print)

    with trio.move_on_after(1):
        debts.retry_now()
        await debts.run()

    assert requester.deferred_payments == [(owed.task_id, 10)]

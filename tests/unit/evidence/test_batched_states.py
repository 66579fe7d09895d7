"""A channel state that pays for several tasks; eth_account is the oracle."""

import hashlib
import importlib
import sys
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from zerostate.errors import EvidenceError
from zerostate.evidence import channel_pb2 as pb
from zerostate.evidence.binding import (
    BINDING_DOMAIN,
    BINDING_TYPE,
    MAX_BINDING_BYTES,
    make_binding,
)
from zerostate.evidence.channel import (
    MAX_STATE_BYTES,
    ChannelTerms,
    SignedState,
    decode_state,
    encode_state,
    encode_terms,
    state_digest,
    verify_cosigned,
    with_payee,
)
from zerostate.evidence.channel_update import (
    MAX_AMOUNT,
    MAX_BATCH_TASKS,
    ChannelUpdate,
    TaskPayment,
    check_update,
    payment_hash,
)
from zerostate.evidence.envelope import seal, unseal
from zerostate.evidence.ethereum import EthAddress, EthKey
from zerostate.evidence.identity import Identity
from zerostate.ids import TaskId, parse_task_id
from zerostate.units import Minor

PAYER, PAYEE = Identity(b"\x01" * 32), Identity(b"\x02" * 32)
PAYER_KEY, PAYEE_KEY = EthKey(b"\x01" * 32), EthKey(b"\x02" * 32)
PAYER_BINDING = make_binding(PAYER, PAYER_KEY)
PAYEE_BINDING = make_binding(PAYEE, PAYEE_KEY)


def task(number):
    return TaskId(f"task-{number:032x}")


def make_payments(*amounts, first=0):
    """Return one payment per amount, each for a different task."""
    return tuple(
        TaskPayment(task(number), f"{number:064x}", Minor(amount))
        for number, amount in enumerate(amounts, first)
    )


def update_of(payments, *, nonce=3, before=0):
    first, *others = payments
    return ChannelUpdate(
        nonce,
        Minor(before + sum(payment.amount for payment in payments)),
        first.task_id,
        first.receipt_sha256,
        first.amount,
        tuple(others),
    )


def make_terms(
    chain_id=31337,
    deposit=MAX_AMOUNT,
    payer_binding=PAYER_BINDING,
    payee_binding=PAYEE_BINDING,
):
    terms = ChannelTerms(
        chain_id=chain_id,
        contract=EthAddress("0x" + "ff" * 20),
        payer=PAYER.peer_id,
        payer_address=PAYER_KEY.address,
        payer_binding=payer_binding,
        payee=PAYEE.peer_id,
        deposit=Minor(deposit),
        salt=b"\xff" * 32,
    )
    return with_payee(terms, payee_binding)


TERMS = make_terms()


def cosigned(update, terms=TERMS):
    digest = state_digest(terms, update)
    return encode_state(
        SignedState(
            encode_terms(terms),
            update,
            PAYER_KEY.sign(digest).signature,
            PAYEE_KEY.sign(digest).signature,
        )
    )


@st.composite
def updates(draw, min_tasks=1):
    """Draw a valid update for one or more tasks."""
    ids = draw(
        st.lists(
            st.integers(0, 2**128 - 1),
            min_size=min_tasks,
            max_size=MAX_BATCH_TASKS,
            unique=True,
        )
    )
    payments = [
        TaskPayment(
            task(number),
            draw(st.binary(min_size=32, max_size=32)).hex(),
            Minor(draw(st.integers(1, MAX_AMOUNT // MAX_BATCH_TASKS))),
        )
        for number in ids
    ]
    nonce = draw(st.integers(1, MAX_AMOUNT))
    before = draw(
        st.integers(0, MAX_AMOUNT - sum(payment.amount for payment in payments))
    )
    return update_of(payments, nonce=nonce, before=before)


@settings(max_examples=60, deadline=None)
@given(updates())
def test_batched_state_round_trips(update):
    data = cosigned(update)

    evidence = verify_cosigned(data)

    assert evidence.update == update
    assert encode_state(decode_state(data)) == data
    assert update.total == sum(payment.amount for payment in update.payments)


@settings(max_examples=40, deadline=None)
@given(updates())
def test_for_task_narrows_state_to_each_payment(update):
    evidence = verify_cosigned(cosigned(update))

    for payment in update.payments:
        narrowed = evidence.for_task(payment.task_id)
        assert narrowed.update == ChannelUpdate(
            update.nonce,
            update.net,
            payment.task_id,
            payment.receipt_sha256,
            payment.amount,
        )
        assert (narrowed.channel_id, narrowed.terms) == (
            evidence.channel_id,
            evidence.terms,
        )
        assert narrowed.balance_payee == evidence.balance_payee


def test_for_task_returns_state_unchanged_for_unrelated_task():
    evidence = verify_cosigned(cosigned(update_of(make_payments(5, 6))))

    assert evidence.for_task(task(9)) is evidence
    assert evidence.update.payment_of(task(9)) is None


def test_single_task_state_keeps_original_encoding():
    update = update_of(make_payments(5))

    data = cosigned(update)

    assert pb.SignedState.FromString(data) == pb.SignedState(
        terms=encode_terms(TERMS),
        nonce=3,
        net=5,
        task_id=task(0),
        receipt_sha256=bytes(32),
        amount=5,
        payer_signature=decode_state(data).payer_signature,
        payee_signature=decode_state(data).payee_signature,
    )
    assert b"tasks" not in data


def typed_data(terms, update, payment):
    def fields(**kinds):
        return [{"name": name, "type": kind} for name, kind in kinds.items()]

    return {
        "types": {
            "EIP712Domain": fields(
                name="string",
                version="string",
                chainId="uint256",
                verifyingContract="address",
            ),
            "ChannelState": fields(
                channelId="bytes32", nonce="uint64", net="int256", payment="Payment"
            ),
            "Payment": fields(taskId="string", receiptHash="bytes32", amount="uint256"),
        },
        "primaryType": "ChannelState",
        "domain": {
            "name": "ZeroState Channel",
            "version": "1",
            "chainId": terms.chain_id,
            "verifyingContract": terms.contract,
        },
        "message": {
            "channelId": bytes.fromhex(terms.channel_id[2:]),
            "nonce": update.nonce,
            "net": update.net,
            "payment": payment,
        },
    }


@pytest.fixture(scope="module", autouse=True)
def _oracle():
    # Importing eth_account raises the interpreter's recursion limit to 100,000.
    limit = sys.getrecursionlimit()
    importlib.import_module("eth_account")
    sys.setrecursionlimit(limit)


@settings(max_examples=25, deadline=None)
@given(updates(min_tasks=2))
def test_batch_signature_matches_eth_account(update):
    from eth_account import Account
    from eth_account.messages import encode_typed_data

    encoded = b"".join(
        b"\x00\x25"
        + entry.task_id.encode("ascii")
        + bytes.fromhex(entry.receipt_sha256)
        + entry.amount.to_bytes(8, "big")
        for entry in update.payments
    )
    payment = {
        "taskId": f"{len(update.payments)} tasks",
        "receiptHash": hashlib.sha256(encoded).digest(),
        "amount": sum(entry.amount for entry in update.payments),
    }
    message = encode_typed_data(full_message=typed_data(TERMS, update, payment))

    signed = Account.sign_message(message, PAYER_KEY.secret)

    assert decode_state(cosigned(update)).payer_signature == bytes(signed.signature)


def test_batch_label_is_not_valid_task_id():
    with pytest.raises(ValueError, match="not a task id"):
        parse_task_id("3 tasks")


def test_payment_hash_covers_every_field_of_every_payment():
    parts = make_payments(5, 6, 7)
    update = update_of(parts)
    changed = [
        update,
        update_of((parts[0], parts[2], parts[1])),
        update_of((parts[1], parts[0], parts[2])),
        update_of(parts[:2], before=7),
        update_of((*parts, *make_payments(1, first=3))),
    ]
    for at, part in enumerate(parts):
        for change in (
            {"task_id": task(9)},
            {"receipt_sha256": "9" * 64},
            {"amount": Minor(part.amount + 1)},
        ):
            others = list(parts)
            others[at] = replace(part, **change)
            changed.append(replace(update_of(others), net=update.net))

    # Move an amount between two tasks, leaving the sum unchanged.
    moved = (replace(parts[0], amount=Minor(6)), replace(parts[1], amount=Minor(5)))
    changed.append(update_of((*moved, parts[2])))

    assert len({payment_hash(variant) for variant in changed}) == len(changed) == 15


@settings(max_examples=60, deadline=None)
@given(st.data())
def test_bit_flip_never_yields_different_valid_batch(data):
    update = update_of(make_payments(5, 6, 7))
    good = bytearray(cosigned(update))
    at = data.draw(st.integers(min_value=0, max_value=len(good) * 8 - 1))
    good[at // 8] ^= 1 << at % 8
    try:
        evidence = verify_cosigned(bytes(good))
    except EvidenceError:
        return
    assert (evidence.update, evidence.terms.deposit) == (update, MAX_AMOUNT)


def changed_other(**changes):
    first, second, third = make_payments(5, 6, 7)
    return replace(
        update_of((first, replace(second, **changes), third)), net=Minor(100)
    )


INVALID_UPDATES = {
    "17 tasks": (
        update_of(make_payments(*[1] * (MAX_BATCH_TASKS + 1))),
        "17 tasks; at most 16",
    ),
    "a task twice": (changed_other(task_id=task(2)), "duplicate task"),
    "the first task again": (changed_other(task_id=task(0)), "duplicate task"),
    "zero amount": (changed_other(amount=Minor(0)), "positive amount"),
    "zero first amount": (
        replace(update_of(make_payments(5, 6)), amount=Minor(0)),
        "positive amount",
    ),
    "a number too large": (changed_other(amount=Minor(MAX_AMOUNT + 1)), "exceeds 2"),
    "a sum too large": (
        replace(
            update_of(make_payments(*[MAX_AMOUNT // 2] * 3)), net=Minor(MAX_AMOUNT)
        ),
        "exceeds 2",
    ),
    "total above net": (
        replace(update_of(make_payments(5, 6)), net=Minor(10)),
        "must not exceed its net amount",
    ),
    "no first task": (
        replace(
            update_of(make_payments(5, 6)),
            task_id=None,
            receipt_sha256="",
            amount=Minor(0),
        ),
        "must pay for a task",
    ),
    "in state 0": (
        ChannelUpdate(0, Minor(0), others=make_payments(5)),
        "state 0 opens",
    ),
    "short receipt hash": (
        changed_other(receipt_sha256="5e" * 16),
        "malformed receipt hash",
    ),
    "no receipt": (changed_other(receipt_sha256=""), "malformed receipt hash"),
}


@pytest.mark.parametrize(
    ("update", "reason"), INVALID_UPDATES.values(), ids=INVALID_UPDATES
)
def test_inconsistent_update_is_rejected(update, reason):
    with pytest.raises(EvidenceError, match=reason):
        check_update(update)

    encoded = encode_state(SignedState(encode_terms(TERMS), update, b"", b""))
    with pytest.raises(EvidenceError, match=reason):
        decode_state(encoded)


def test_batched_payment_requires_valid_task_id():
    named = pb.SignedState.FromString(cosigned(update_of(make_payments(5, 6, 7))))
    for name in ("", "3 tasks", "task-5"):
        named.others[0].task_id = name
        with pytest.raises(EvidenceError, match="not a task id"):
            decode_state(named.SerializeToString())


def test_batch_of_sixteen_tasks_is_accepted():
    update = update_of(make_payments(*[1] * MAX_BATCH_TASKS))

    check_update(update)

    assert MAX_BATCH_TASKS == 16


def padded(identity, key):
    """Return a binding padded to the maximum size with an unknown field."""
    own = make_binding(identity, key)
    payload = unseal(own, domain=BINDING_DOMAIN, payload_type=BINDING_TYPE).payload
    for size in range(127, MAX_BINDING_BYTES):
        field_header = (
            b"\x7a" + (size & 0x7F | 0x80).to_bytes(1) + (size >> 7).to_bytes(1)
        )
        binding = seal(
            identity,
            domain=BINDING_DOMAIN,
            payload_type=BINDING_TYPE,
            payload=payload + field_header + bytes(size),
        )
        if len(binding) == MAX_BINDING_BYTES:
            return binding
    raise AssertionError("no size gives the longest binding")


def test_largest_state_fits_in_span_event():
    amount = MAX_AMOUNT // MAX_BATCH_TASKS
    terms = make_terms(
        2**64 - 1, MAX_AMOUNT, padded(PAYER, PAYER_KEY), padded(PAYEE, PAYEE_KEY)
    )
    largest = update_of(
        make_payments(*[amount] * MAX_BATCH_TASKS),
        nonce=MAX_AMOUNT,
        before=MAX_AMOUNT % MAX_BATCH_TASKS,
    )
    single = replace(largest, others=())

    data = cosigned(largest, terms)

    assert verify_cosigned(data).update == largest
    assert len(data) < MAX_STATE_BYTES
    # The per-task size documented on MAX_SHARED.
    assert len(data) - len(cosigned(single, terms)) <= 85 * (MAX_BATCH_TASKS - 1)

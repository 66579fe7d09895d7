"""Co-signed payment channel states: encoding and verification.

A channel is a deposit and a sequence of states, each signed by both parties. On chain,
the contract `Channel.vy` holds the deposit and settles the latest state. Without a chain,
the channel is unfunded and the contract address is zero. In both cases a signature cannot
be replayed on another chain, contract or channel. The EIP-712 types are::

    EIP712Domain(string name,string version,uint256 chainId,address verifyingContract)
    ChannelState(bytes32 channelId,uint64 nonce,int256 net,Payment payment)
    Payment(string taskId,bytes32 receiptHash,uint256 amount)

Rationale:

* The contract interprets only ``nonce`` and ``net`` (the cumulative amount paid to the
  payee), so later deposits never invalidate a signed state.
* ``Payment`` binds the state to one or more tasks and their receipt hashes (see
  `zerostate.evidence.channel_update`). EIP-712 encodes a nested struct as one word, so
  the contract treats it as opaque while a wallet can display it. ``amount`` makes each
  state self-describing.
* Final states (cooperative close) and withdrawals are separate struct types rather than
  flags (see `zerostate.payment.contract`), so a regular state can never pass for one.
* The channel id hashes the immutable terms: chain, contract, payer address, payee peer
  id, deposit and salt. A co-signed state therefore cannot be presented with a different
  deposit.
"""

from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final

from google.protobuf.message import DecodeError

from zerostate.errors import EnvelopeError, EvidenceError, SignatureError
from zerostate.evidence import channel_pb2 as pb
from zerostate.evidence.binding import verify_binding
from zerostate.evidence.channel_update import (
    MAX_AMOUNT,
    PAYMENT_FIELDS,
    ChannelUpdate,
    TaskPayment,
    check_update,
    payment_hash,
)
from zerostate.evidence.ethereum import (
    EthAddress,
    address_bytes,
    address_from_bytes,
    keccak256,
    recover,
)
from zerostate.evidence.identity import parse_peer_id
from zerostate.ids import ChannelId, PeerId, TaskId, parse_task_id
from zerostate.units import Minor

MAX_STATE_BYTES: Final = 4096
"""Maximum size of a signed state, which must fit in a span event; typically about 1 KiB."""

SALT_BYTES: Final = 32
"""Length of the random salt that makes channel ids unique."""

EIP712_NAME: Final = "ZeroState Channel"

EIP712_VERSION: Final = "1"

_DOMAIN_TYPE: Final = keccak256(
    b"EIP712Domain(string name,string version,"
    b"uint256 chainId,address verifyingContract)"
)
_STATE_TYPE: Final = keccak256(
    b"ChannelState(bytes32 channelId,uint64 nonce,int256 net,Payment payment)"
    + PAYMENT_FIELDS
)
_CHANNEL_TYPE: Final = keccak256(
    b"Channel(uint256 chainId,address verifyingContract,address payer,"
    b"string payee,uint256 deposit,bytes32 salt)"
)
_NAME_HASH: Final = keccak256(EIP712_NAME.encode())
_VERSION_HASH: Final = keccak256(EIP712_VERSION.encode())
_WORD_BYTES: Final = 32
_TERMS_TAG: Final = b"\x0a"
"""Protobuf tag of the ``terms`` field, with which an encoded state starts."""


@dataclass(frozen=True, slots=True)
class ChannelTerms:
    """The immutable parameters of a channel."""

    chain_id: int
    contract: EthAddress
    """The verifying contract, or the zero address if there is none."""

    payer: PeerId
    payer_address: EthAddress
    payer_binding: bytes
    """Proof that `payer` controls `payer_address`; see `zerostate.evidence.binding`."""

    payee: PeerId
    deposit: Minor
    """The amount that the payer locks, which is the most that the channel can pay."""

    salt: bytes
    payee_address: EthAddress | None = None
    """The payee's address; None until the payee has sent its binding."""

    payee_binding: bytes = b""

    channel_id: ChannelId = field(init=False)
    """The hash of these terms, without the payee's address and the bindings."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "channel_id", _channel_id(self))


@dataclass(frozen=True, slots=True)
class SignedState:
    """An unverified state, as transmitted and stored."""

    terms: bytes
    """Encoded terms, as received; see `open_terms`."""

    update: ChannelUpdate
    payer_signature: bytes
    payee_signature: bytes = b""
    """The payee's signature; empty in a proposal."""


@dataclass(frozen=True, slots=True)
class ChannelStateEvidence:
    """A state with valid signatures from both parties."""

    channel_id: ChannelId
    terms: ChannelTerms
    update: ChannelUpdate

    def for_task(self, task_id: TaskId) -> "ChannelStateEvidence":
        """Narrow the state to one task's payment.

        Returns `self` if the state does not pay for that task, or pays for no other task.
        """
        payment = self.update.payment_of(task_id)
        if payment is None or not self.update.others:
            return self
        update = ChannelUpdate(
            self.update.nonce,
            self.update.net,
            payment.task_id,
            payment.receipt_sha256,
            payment.amount,
        )
        return replace(self, update=update)

    @property
    def balance_payer(self) -> Minor:
        return Minor(self.terms.deposit - self.update.net)

    @property
    def balance_payee(self) -> Minor:
        return self.update.net


def state_digest(terms: ChannelTerms, update: ChannelUpdate) -> bytes:
    """Return the 32-byte EIP-712 digest that both parties sign."""
    return _state_digest(terms.chain_id, terms.contract, terms.channel_id, update)


# Cached because each step from proposal to counter-signature needs the digest.
@lru_cache(maxsize=1024)
def _state_digest(
    chain_id: int, contract: EthAddress, channel_id: ChannelId, update: ChannelUpdate
) -> bytes:
    state = keccak256(
        _STATE_TYPE
        + bytes.fromhex(channel_id[2:])
        + _word(update.nonce)
        + _word(update.net)
        + payment_hash(update)
    )
    return keccak256(b"\x19\x01" + _domain_separator(chain_id, contract) + state)


def encode_terms(terms: ChannelTerms) -> bytes:
    """Serialise `terms` deterministically."""
    return pb.ChannelTerms(
        chain_id=terms.chain_id,
        contract=address_bytes(terms.contract),
        payer_binding=terms.payer_binding,
        payee_peer_id=terms.payee,
        payee_binding=terms.payee_binding,
        deposit=terms.deposit,
        salt=terms.salt,
    ).SerializeToString(deterministic=True)


# Cached because every state repeats its channel's terms, and verifying their two
# bindings takes three times as long as verifying the state's two signatures.
@lru_cache(maxsize=256)
def open_terms(data: bytes) -> ChannelTerms:
    """Decode terms and verify the bindings in them.

    Raises:
        EvidenceError: The terms are malformed or out of range, or a binding is invalid.
    """
    try:
        message = pb.ChannelTerms.FromString(data)
        payer, payer_address = verify_binding(message.payer_binding)
        terms = ChannelTerms(
            chain_id=message.chain_id,
            contract=address_from_bytes(message.contract),
            payer=payer,
            payer_address=payer_address,
            payer_binding=message.payer_binding,
            payee=parse_peer_id(message.payee_peer_id),
            deposit=Minor(message.deposit),
            salt=message.salt,
        )
    except (DecodeError, ValueError, EnvelopeError) as exc:
        raise EvidenceError(f"invalid channel terms: {exc}") from exc
    if len(terms.salt) != SALT_BYTES or not 0 < terms.deposit <= MAX_AMOUNT:
        raise EvidenceError("channel terms: salt or deposit out of bounds")
    return with_payee(terms, message.payee_binding) if message.payee_binding else terms


def with_payee(terms: ChannelTerms, payee_binding: bytes) -> ChannelTerms:
    """Return `terms` with the payee's address, taken from its verified binding.

    Raises:
        EvidenceError: The binding is not the payee's, or both parties have the same
            address, in which case one key could produce both signatures.
    """
    try:
        payee, payee_address = verify_binding(payee_binding)
    except EnvelopeError as exc:
        raise EvidenceError(f"invalid payee address binding: {exc}") from exc
    if payee != terms.payee:
        raise EvidenceError(
            f"the address binding is for {payee}, but the payee is {terms.payee}"
        )
    if payee_address == terms.payer_address:
        raise EvidenceError(f"payer and payee have the same address {payee_address}")
    return replace(terms, payee_address=payee_address, payee_binding=payee_binding)


def encode_state(state: SignedState) -> bytes:
    """Serialise `state` deterministically."""
    update = state.update
    return pb.SignedState(
        terms=state.terms,
        nonce=update.nonce,
        net=update.net,
        task_id=update.task_id or "",
        receipt_sha256=bytes.fromhex(update.receipt_sha256),
        amount=update.amount,
        payer_signature=state.payer_signature,
        payee_signature=state.payee_signature,
        others=[
            pb.TaskPayment(
                task_id=payment.task_id,
                receipt_sha256=bytes.fromhex(payment.receipt_sha256),
                amount=payment.amount,
            )
            for payment in update.others
        ],
    ).SerializeToString(deterministic=True)


def decode_state(data: bytes) -> SignedState:
    """Decode a proposal or a co-signed state without verifying signatures.

    Raises:
        EvidenceError: The state is malformed, inconsistent or larger than
            `MAX_STATE_BYTES`.
    """
    if len(data) > MAX_STATE_BYTES:
        raise EvidenceError(
            f"state size {len(data)} exceeds the limit of {MAX_STATE_BYTES} bytes"
        )
    try:
        message = pb.SignedState.FromString(data)
        update = ChannelUpdate(
            nonce=message.nonce,
            net=Minor(message.net),
            task_id=parse_task_id(message.task_id) if message.task_id else None,
            receipt_sha256=message.receipt_sha256.hex(),
            amount=Minor(message.amount),
            others=_decode_other_payments(message),
        )
    except (DecodeError, ValueError) as exc:
        raise EvidenceError(f"not a channel state: {exc}") from exc
    check_update(update)
    return SignedState(
        message.terms, update, message.payer_signature, message.payee_signature
    )


def without_terms(state: bytes, terms: bytes) -> bytes:
    """Strip `terms` from an encoded state, so that they can be stored separately.

    A state with different terms is returned unchanged. `with_terms` reverses both cases.
    """
    return state.removeprefix(_terms_field(terms))


def with_terms(kept: bytes, terms: bytes) -> bytes:
    """Reinsert `terms` into a state that `without_terms` stripped."""
    return kept if kept.startswith(_TERMS_TAG) else _terms_field(terms) + kept


@lru_cache(maxsize=256)
def _terms_field(terms: bytes) -> bytes:
    # `encode_state` writes this field first.
    return pb.SignedState(terms=terms).SerializeToString(deterministic=True)


def verify_cosigned(data: bytes) -> ChannelStateEvidence:
    """Verify a co-signed state offline.

    Proves that both peers in the terms signed the state with their bound addresses. It
    does not check the chain or prove that the state is the latest.

    Raises:
        EvidenceError: Verification failed.
    """
    state = decode_state(data)
    terms = open_terms(state.terms)
    if terms.payee_address is None:
        raise EvidenceError("the payee has not signed this channel's terms")
    if state.update.net > terms.deposit:
        raise EvidenceError(
            f"net amount {state.update.net} exceeds the deposit of {terms.deposit}"
        )
    digest = state_digest(terms, state.update)
    _check_signer("payer", digest, state.payer_signature, terms.payer_address)
    _check_signer("payee", digest, state.payee_signature, terms.payee_address)
    return ChannelStateEvidence(terms.channel_id, terms, state.update)


def _check_signer(
    role: str, digest: bytes, signature: bytes, address: EthAddress
) -> None:
    try:
        recovered = recover(digest, signature)
    except SignatureError as exc:
        raise EvidenceError(f"the {role}'s signature is invalid: {exc}") from exc
    if recovered.signer != address:
        raise EvidenceError(f"the {role} ({address}) did not sign this state")


def _decode_other_payments(message: pb.SignedState) -> tuple[TaskPayment, ...]:
    return tuple(
        TaskPayment(
            parse_task_id(payment.task_id),
            payment.receipt_sha256.hex(),
            Minor(payment.amount),
        )
        for payment in message.others
    )


@lru_cache(maxsize=16)
def _domain_separator(chain_id: int, contract: EthAddress) -> bytes:
    words = (_DOMAIN_TYPE, _NAME_HASH, _VERSION_HASH)
    return keccak256(b"".join(words) + _word(chain_id) + _word(int(contract, 16)))


def _channel_id(terms: ChannelTerms) -> ChannelId:
    words = (
        _CHANNEL_TYPE,
        _word(terms.chain_id),
        _word(int(terms.contract, 16)),
        _word(int(terms.payer_address, 16)),
        keccak256(terms.payee.encode()),
        _word(terms.deposit),
        terms.salt,
    )
    return ChannelId("0x" + keccak256(b"".join(words)).hex())


def _word(number: int) -> bytes:
    return number.to_bytes(_WORD_BYTES)

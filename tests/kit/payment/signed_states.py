"""Channel states with real signatures, built without a channel manager."""

from dataclasses import replace

from kit.payment.parties import PAYEE, PAYER
from zerostate.evidence.binding import make_binding
from zerostate.evidence.channel import ChannelTerms, state_digest, with_payee
from zerostate.evidence.channel_update import ChannelUpdate
from zerostate.evidence.ethereum import ZERO_ADDRESS, EthKey
from zerostate.ids import TaskId
from zerostate.payment.state import ChannelState, CosignedUpdate, ProposedUpdate
from zerostate.units import Minor

PAYER_KEY, PAYEE_KEY = EthKey(b"\x01" * 32), EthKey(b"\x02" * 32)
UNBOUND = ChannelTerms(
    chain_id=31337,
    contract=ZERO_ADDRESS,
    payer=PAYER.peer_id,
    payer_address=PAYER_KEY.address,
    payer_binding=make_binding(PAYER, PAYER_KEY),
    payee=PAYEE.peer_id,
    deposit=Minor(100),
    salt=bytes(32),
)
"""The terms before the payee has sent its address."""

TERMS = with_payee(UNBOUND, make_binding(PAYEE, PAYEE_KEY))
RECEIPT_SHA256 = "ab" * 32


def task(number: int) -> TaskId:
    return TaskId(f"task-{number:032x}")


def update(nonce: int, net: int, amount: int = 10) -> ChannelUpdate:
    """Return an update that pays `amount` for the task with the number `nonce`."""
    return ChannelUpdate(nonce, Minor(net), task(nonce), RECEIPT_SHA256, Minor(amount))


def proposed(signed: ChannelUpdate, terms: ChannelTerms = TERMS) -> ProposedUpdate:
    return ProposedUpdate(signed, PAYER_KEY.sign(state_digest(terms, signed)))


def cosigned(signed: ChannelUpdate, terms: ChannelTerms = TERMS) -> CosignedUpdate:
    digest = state_digest(terms, signed)
    return CosignedUpdate(signed, PAYER_KEY.sign(digest), PAYEE_KEY.sign(digest))


PAID = ChannelState(TERMS, cosigned(update(1, 10)))
"""A channel after its first payment."""

IN_FLIGHT = replace(PAID, proposed=proposed(update(2, 20)))

"""A task's trace together with those that settle what it paid. Pure."""

from collections.abc import Callable
from dataclasses import dataclass

from zerostate.evidence.channel import ChannelStateEvidence
from zerostate.verification.attempts import last_attempt
from zerostate.verification.claims import read_claims
from zerostate.verification.evidence import take_evidence
from zerostate.verification.settlement import Settlement, settlement_of
from zerostate.verification.traces import Trace
from zerostate.verification.verdict import TraceVerdict, judge


@dataclass(frozen=True, slots=True)
class StoredStory:
    """A task's trace and those that settle what it paid, as a stack has them."""

    trace: Trace
    settlements: tuple[Trace, ...] = ()


def judge_story(
    story: StoredStory,
    ask_chain: Callable[[ChannelStateEvidence, Settlement], Settlement] | None = None,
) -> TraceVerdict:
    """Return the verdict on a trace by the evidence that it carries.

    Args:
        story: The trace. What its spans say of signatures is a claim like any other.
        ask_chain: Adds what the chain says about the channel that a state is of.

    Raises:
        QueryError: The trace has more evidence than is looked at.
    """
    trace, evidence = last_attempt(story.trace, take_evidence(story.trace))
    claims = read_claims(trace)
    found = judge(trace.trace_id, claims, evidence)
    payment = found.payment
    claimed = next(iter(claims.of("channel_id")), None)
    channel_id = payment.channel_id if payment else claimed
    settlement = settlement_of(channel_id, story.settlements)
    if ask_chain is not None and payment is not None:
        settlement = ask_chain(payment, settlement)
    return judge(trace.trace_id, claims, evidence, settlement)

"""Entry points for tests of peers that stop without a word."""

import os
import signal

from zerostate.cli import entry_point
from zerostate.payment.channel.payee import Payee
from zerostate.stack.__main__ import main as stack_main
from zerostate.stack.task_network.network import silence
from zerostate.telemetry.running_spans import running
from zerostate.units import NS_PER_S


def node_that_dies_when_paid():
    """Run a node that is killed before it countersigns its first payment."""

    async def die(*_arguments):
        os.kill(os.getpid(), signal.SIGKILL)

    Payee.on_payment_update = die
    return entry_point()


def node_before_its_first_heartbeat():
    """Run a node whose spans never get old enough for their periodic reports."""
    running.FIRST_HEARTBEAT_S = 3600
    return entry_point()


def impatient_stack():
    """Run a stack that misses a peer after seconds instead of minutes."""
    silence.PEER_SILENCE_NS = 4 * NS_PER_S
    return stack_main()

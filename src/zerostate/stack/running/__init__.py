"""Spans that have not finished: their reports, their table and the views over it.

They are kept outside the store, so both backends behave alike and no metric counts them.
"""

from zerostate.stack.running.intake import RunningIntake as RunningIntake
from zerostate.stack.running.maintenance import Maintenance as Maintenance
from zerostate.stack.running.readers import StateReader as StateReader
from zerostate.stack.running.readers import live_reader as live_reader
from zerostate.stack.running.table import RunningSpans as RunningSpans

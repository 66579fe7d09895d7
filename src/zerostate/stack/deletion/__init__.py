"""Deletion of traces and log records: previews, durable intents and their execution."""

from zerostate.stack.deletion.deleter import Deleter as Deleter
from zerostate.stack.deletion.deleter import Step as Step
from zerostate.stack.deletion.intents import Intent as Intent
from zerostate.stack.deletion.tombstones import Tombstones as Tombstones

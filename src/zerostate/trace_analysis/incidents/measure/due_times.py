"""The delays of scheduled messages, which are not part of their wait in the queue."""

import numpy as np

from zerostate.trace_analysis.reading.columns.spans import Array, find


def scheduled_delays_s(
    keys: Array, sent_s: Array, due_keys: Array, due_s: Array
) -> Array:
    """Return the time from the sending of each message until it was first due, or 0.

    `due_keys` and `due_s` are the times that producers and consumers recorded for messages.
    """
    if not len(due_keys):
        return np.zeros(len(keys))
    order = np.argsort(due_s, kind="stable")
    distinct, firsts = np.unique(due_keys[order], return_index=True)
    first_s = np.append(due_s[order][firsts], -np.inf)[find(distinct, keys)]
    return np.asarray(np.maximum(first_s - sent_s, 0))

"""Lets all runners of the tests have their workers from one process.

For who loads our code once and forks those that run it: loaded there, it works in all forks.
"""

from zerostate.execution.fork_server import share_nursery, worker_nursery

share_nursery()


def close() -> None:
    """End that process; for the one that loaded this module."""
    with worker_nursery() as nursery:
        nursery.close()

"""The task lifecycle from submission to payment, on the requester and the executor."""

from zerostate.node.task.requester import Requester as Requester

__all__ = ["Requester"]

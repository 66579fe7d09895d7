"""The span kinds of OTLP, for analyses that do not depend on the stack."""

from enum import IntEnum


class Kind(IntEnum):
    INTERNAL = 1
    SERVER = 2
    CLIENT = 3
    PRODUCER = 4
    CONSUMER = 5

"""The static types of TraceQL expressions."""

from enum import StrEnum


class Type(StrEnum):
    """What an expression yields, as error messages call it."""

    ANY = "an attribute"
    """Known for each span only."""

    BOOLEAN = "true or false"
    DURATION = "a duration"
    KIND = "a kind"
    NIL = "nil"
    NUMBER = "a number"
    STATUS = "a status"
    STRING = "text"

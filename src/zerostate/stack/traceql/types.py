"""The static types of TraceQL expressions."""

from enum import StrEnum


class Type(StrEnum):
    """The static type of an expression. Member values are used in error messages."""

    ANY = "an attribute"
    """Dynamically typed: the type is only known for each span."""

    BOOLEAN = "a boolean"
    DURATION = "a duration"
    KIND = "a kind"
    NIL = "nil"
    NUMBER = "a number"
    STATUS = "a status"
    STRING = "a string"

"""Error codes and the documented exception hierarchy."""

import re

from zerostate import errors
from zerostate.errors import ERROR_CODES, ZeroStateError


def subclasses(cls):
    classes = [cls]
    for sub in cls.__subclasses__():
        classes += subclasses(sub)
    return [sub for sub in classes if sub.__module__ == "zerostate.errors"]


def test_error_codes_are_unique():
    codes = [cls.code for cls in subclasses(ZeroStateError)]

    assert len(codes) == len(set(codes))
    assert set(codes) <= ERROR_CODES


def test_docstring_lists_every_error_and_its_retryability():
    documented = dict(
        re.findall(r"^ *[*.+-] (\w+Error)(\*?)", errors.__doc__, re.MULTILINE)
    )

    assert documented == {
        cls.__name__: "*" if cls.retryable else "" for cls in subclasses(ZeroStateError)
    }

"""OTTL converters: the functions that compute a value.

Each function's signature defines the arguments of the OTTL function. A parameter named
``pattern`` takes a string constant, which is compiled at startup.
"""

import hashlib
import ipaddress
import json
import math
import re
import time
from collections.abc import Callable, Mapping
from fractions import Fraction
from typing import Final

from zerostate.stack.patterns import Pattern
from zerostate.stack.pipelines.ottl.values import (
    EvaluationError,
    Value,
    as_text,
    compare,
    expect,
    storable,
)
from zerostate.stack.pipelines.settings import parse_duration
from zerostate.units import NS_PER_MS, NS_PER_S, NS_PER_US

_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,19}")
_CASES: Final = {"lower": str.lower, "upper": str.upper}


def _is_match(target: Value, pattern: Pattern) -> bool:
    text = as_text(target)
    return text is not None and pattern.search(text.encode()) is not None


def _concat(vals: Value, delimiter: Value) -> str:
    texts = ("<nil>" if item is None else as_text(item) for item in expect(vals, list))
    return str(expect(delimiter, str).join(texts))


def _convert_case(target: Value, to_case: Value) -> str:
    if expect(to_case, str) not in _CASES:
        raise EvaluationError("only the cases lower and upper are supported")
    convert = _CASES[to_case]
    if expect(target, str).isascii():
        return convert(target)
    # Go maps each character to one character, so ß does not become SS.
    return "".join(
        char if to_case == "upper" and converted[1:] else converted[0]
        for char in target
        for converted in [convert(char)]
    )


def _double(target: Value) -> float | None:
    if target is None:
        return None
    try:
        return float(target)
    except (TypeError, ValueError) as error:
        raise EvaluationError("not a number") from error


def _duration(duration: Value) -> int:
    try:
        return parse_duration(expect(duration, str))
    except ValueError as error:
        raise EvaluationError(f"expected {error}") from error


def _extract_patterns(target: Value, pattern: Pattern) -> dict[str, str]:
    match = pattern.search(expect(target, str))
    return (
        {name: text or "" for name, text in match.groupdict().items()} if match else {}
    )


def _int(target: Value) -> int | None:
    if target is None:
        return None
    if isinstance(target, str) and not _INTEGER.fullmatch(target):
        raise EvaluationError("not an integer")
    if isinstance(target, float) and math.isfinite(target):
        return int(target)
    return int(target if isinstance(target, int) else expect(target, str))


def _is_in_cidr(target: Value, networks: Value) -> bool:
    try:
        address = ipaddress.ip_address(expect(target, str))
    except ValueError:
        return False
    address = getattr(address, "ipv4_mapped", None) or address
    try:
        return any(
            address in ipaddress.ip_network(expect(network, str), strict=False)
            for network in expect(networks, list)
        )
    except ValueError as error:
        raise EvaluationError("expected a network such as 10.0.0.0/8") from error


def _fnv(target: Value) -> int:
    """Return the 64-bit FNV-1a hash as a signed integer."""
    digest = 0xCBF29CE484222325
    for byte in expect(target, str).encode():
        digest = (digest ^ byte) * 0x100000001B3 % 2**64
    return int.from_bytes(digest.to_bytes(8), signed=True)


def _whole(unit_ns: int) -> Callable[[Value], int]:
    """Return a converter from a duration to a number of units, truncated towards zero."""
    return lambda duration: int(Fraction(expect(duration, int), unit_ns))


def _fractional(unit_ns: int) -> Callable[[Value], float]:
    return lambda duration: float(expect(duration, int) / unit_ns)


def _since_epoch(unit_ns: int) -> Callable[[Value], int]:
    return lambda time: int(expect(time, int) // unit_ns)


def _length(target: Value) -> int:
    if isinstance(target, list | dict | bytes):
        return len(target)
    return len(expect(target, str).encode())


def _parse_json(target: Value) -> Value:
    try:
        # The Collector decodes every JSON number as a double.
        parsed = json.loads(expect(target, str), parse_int=float)
    except (ValueError, RecursionError) as error:
        raise EvaluationError("malformed JSON") from error
    return storable(parsed if isinstance(parsed, list) else expect(parsed, dict))


def _split(target: Value, delimiter: Value) -> list[str]:
    text: str = expect(target, str)
    return text.split(delimiter) if expect(delimiter, str) else list(text)


def _substring(target: Value, start: Value, length: Value) -> str:
    data: bytes = expect(target, str).encode()
    if not 0 <= expect(start, int) < start + expect(length, int) <= len(data):
        raise EvaluationError("range is out of bounds")
    return data[start : start + length].decode(errors="ignore")


def _digest(name: str) -> Callable[[Value], str]:
    return lambda target: hashlib.new(name, expect(target, str).encode()).hexdigest()


def _typed(kind: type) -> Callable[[Value], bool]:
    return lambda target: type(target) is kind


CONVERTERS: Final[Mapping[str, Callable[..., Value]]] = {
    "IsMatch": _is_match,
    "HasPrefix": lambda target, prefix: expect(target, str).startswith(
        expect(prefix, str)
    ),
    "HasSuffix": lambda target, suffix: expect(target, str).endswith(
        expect(suffix, str)
    ),
    "IsString": _typed(str),
    "IsInt": _typed(int),
    "IsDouble": _typed(float),
    "IsBool": _typed(bool),
    "IsList": _typed(list),
    "IsMap": _typed(dict),
    "IsEmpty": lambda target: not target,
    "IsInCIDR": _is_in_cidr,
    "Coalesce": lambda values: next(
        (value for value in expect(values, list) if value is not None), None
    ),
    "Concat": _concat,
    "ContainsValue": lambda target, item: any(
        compare("==", member, item) for member in expect(target, list)
    ),
    "ConvertCase": _convert_case,
    "Double": _double,
    "Duration": _duration,
    "ExtractPatterns": _extract_patterns,
    "FNV": _fnv,
    "Int": _int,
    "Keys": lambda target: list(expect(target, dict)),
    "Len": _length,
    "MD5": _digest("md5"),
    "Now": lambda: time.time_ns(),  # noqa: PLW0108  # a builtin has no signature
    "ParseJSON": _parse_json,
    "SHA1": _digest("sha1"),
    "SHA256": _digest("sha256"),
    "SHA512": _digest("sha512"),
    "Split": _split,
    "String": lambda target: as_text(target),  # noqa: PLW0108  # names the parameter
    "Substring": _substring,
    "ToLowerCase": lambda target: _convert_case(target, "lower"),
    "ToUpperCase": lambda target: _convert_case(target, "upper"),
    "Trim": lambda target, replacement=" ": expect(target, str).strip(
        expect(replacement, str)
    ),
    "TrimPrefix": lambda target, prefix: expect(target, str).removeprefix(
        expect(prefix, str)
    ),
    "TrimSuffix": lambda target, suffix: expect(target, str).removesuffix(
        expect(suffix, str)
    ),
    "Values": lambda target: list(expect(target, dict).values()),
    "Hours": _fractional(3600 * NS_PER_S),
    "Minutes": _fractional(60 * NS_PER_S),
    "Seconds": _fractional(NS_PER_S),
    "Milliseconds": _whole(NS_PER_MS),
    "Microseconds": _whole(NS_PER_US),
    "Nanoseconds": _whole(1),
    "UnixSeconds": _since_epoch(NS_PER_S),
    "UnixMilli": _since_epoch(NS_PER_MS),
    "UnixMicro": _since_epoch(NS_PER_US),
    "UnixNano": _since_epoch(1),
}

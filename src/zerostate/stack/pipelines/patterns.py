"""RE2 regular expressions for component settings."""

from collections.abc import Iterable

from zerostate.stack.patterns import Pattern, compile_pattern


def compile_patterns(setting: str, strings: Iterable[str]) -> list[Pattern]:
    patterns = []
    for text in strings:
        try:
            patterns.append(compile_pattern(text))
        except ValueError as error:
            raise ValueError(
                f"{setting}: {text!r} is not a valid RE2 regular expression: {error}"
            ) from error
    return patterns


def matches_any(patterns: Iterable[Pattern], text: str) -> bool:
    """Return whether any of the patterns matches a substring of `text`."""
    # With bytes, the library does not convert match offsets back to characters.
    data = text.encode()
    return any(pattern.search(data) for pattern in patterns)

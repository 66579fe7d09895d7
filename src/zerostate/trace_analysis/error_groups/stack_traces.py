"""Parsers of the stack traces of Python, the JVM, V8, Firefox, Safari, .NET, Go, Ruby, PHP and Elixir."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, NamedTuple

MAX_LINE_CHARS: Final = 1_000

_MAX_END_LINES: Final = 2_000
"""Number of lines that are read from each end of a stack trace."""

_MAX_GROUP_DEPTH: Final = 10
"""Python prints no deeper exception groups."""


class Frame(NamedTuple):
    path: str
    function: str
    line: int = 0
    column: int = 0


@dataclass(slots=True)
class Thrown:
    """One exception of a chain.

    Attributes:
        header: Its type and message, as ``Type: message``, if the format has them.
        frames: Its frames, innermost first.
        is_origin: False if the frames only show where an error value was recorded.
        source: The first line of the statement that raised it, which only Python prints.
    """

    header: str = ""
    frames: list[Frame] = field(default_factory=list)
    is_origin: bool = True
    source: str = ""


_PYTHON_FRAME: Final = re.compile(r' +File "([^"]+)", line (\d+), in (.+)')
PYTHON_LOCATION: Final = re.compile(r'[ |]*File "([^"]+)", line (\d+),?')
_PYTHON_LINE: Final = re.compile(r'[ |]+File "[^"]+", line \d+, in ')
_PYTHON_MEMBER: Final = re.compile(r" *(?:\+-)?\+-{16} (?:\d+|\.\.\.) -{16}")
_PYTHON_CAUSE: Final = "The above exception was the direct cause"
_PYTHON_CONTEXT: Final = "During handling of the above exception"

_AT_LINE: Final = re.compile(r"\s+at .*(?:\)|:\d)")
_JVM_FRAME: Final = re.compile(r"\s+at ([^\s(]+)\(([^():]*)(?::(\d+))?\)(?: ~?\[.*)?$")
_V8_FRAME: Final = re.compile(
    r"\s+at (?:async )?(?:([^(]+) \()?(.+?):(\d+):(\d+)\)?(?: \{|,)?$"
)
_V8_BUILT_IN: Final = re.compile(r"\s+at [^(]+ \((?:<anonymous>|index \d+|native)\)")
_BROWSER_FRAME: Final = re.compile(
    r"^([^@:\n]*)@([a-z-]+:\S+):(\d+):(\d+)$", re.MULTILINE
)
"""A frame of Firefox or Safari. Native and evaluated code has no URL, and is skipped."""

_V8_MEMBER_END: Final = re.compile(r"(?:\)|:\d+|^ +\}),$")
_DOTNET_FRAME: Final = re.compile(
    r"\s+at ([^(]+)\(.*?\)(?: in (.+):line (\d+))?(?:<---)?$"
)
_DOTNET_MEMBER: Final = re.compile(r"---> \([^()]*\d\)")
_TRANSLATED_FRAME: Final = re.compile(
    r"^   (?!at )(?:[^\W\d]+:? ){1,3}([^\s(.]+\.[^\s(]+\([^()\n]*\))(.*)", re.MULTILINE
)
"""A frame of .NET in another language than English, such as ``bei Shop.Pay()``."""

_TRANSLATED_LOCATION: Final = re.compile(
    r" ((?:[A-Za-z]:)?[\\/].*\.[a-z]+)\D+(\d+)\.?$"
)
_CAUSE: Final = re.compile(
    r"(?:[Cc]aused by:| *\[cause\]:| *cause:(?= \w*Error)| *--->(?! \()) (.+)"
)
_RUBY_FRAME: Final = re.compile(
    r"\s*(from )?(\S[^:]*(?::[^:]+)?):(\d+):in [`']([^']+)'(?:: (.*))?"
)
_RUBY_TYPE: Final = re.compile(r"(.*) \(([A-Z][\w:]*)\)$")
GO_LOCATION: Final = re.compile(r"\s+(\S+\.(?:go|s)):(\d+)")
_PHP_LINE: Final = re.compile(r"#\d+ (?:\{main\}|.+\(\d+\): )")
_PHP_HEADER: Final = re.compile(r"(?:.*?Uncaught |Next )?(.*) in (\S+):(\d+)$")
_PHP_FRAME: Final = re.compile(
    r"#\d+ (?:(.+?)\((\d+)\)|\[internal function\]): ([^(]+)"
)
_ELIXIR_FRAME: Final = re.compile(
    r"^ {4}(?:\(\w+(?: [^\s)]+)?\) )?([^\s:]+\.(?:exs?|h?eex|erl))(?::(\d+))?: "
    r"(?:anonymous fn/\d+ in )?([^\s(]+)",
    re.MULTILINE,
)
"""Such as ``(shop 0.1.0) lib/shop/pay.ex:12: Shop.Pay.charge/1``."""


def parse_stack_trace(text: str) -> list[Thrown]:
    """Return an exception's chain of causes, root cause first; empty for an unknown format.

    The cause of an exception group is its first member.
    """
    lines = text.splitlines()
    del lines[_MAX_END_LINES:-_MAX_END_LINES]
    lines = [line[:MAX_LINE_CHARS].rstrip() for line in lines]
    formats: tuple[tuple[re.Pattern[str], Callable[[list[str]], list[Thrown]]], ...] = (
        (_AT_LINE, _at_lines),
        (_PYTHON_LINE, _python),
        (GO_LOCATION, _go),
        (_PHP_LINE, _php),
        (_RUBY_FRAME, _ruby),
        (_ELIXIR_FRAME, _elixir),
    )
    # A message may quote another runtime's stack trace. Only Python prints messages last.
    if lines and lines[0].endswith("Traceback (most recent call last):"):
        return _python(lines)
    if any(map(_TRANSLATED_FRAME.match, lines)):
        lines = [_in_english(line) for line in lines]
    for line in reversed(lines):
        for pattern, parse in formats:
            if pattern.match(line):
                return parse(lines)
    return _browser(lines)


def frame_in(line: str) -> Frame | None:
    """Return the frame that starts in a line of any format but Go's, which takes two lines."""
    line = _in_english(line.rstrip())
    if match := PYTHON_LOCATION.match(line) or _PHP_FRAME.match(line):
        return Frame(match[1] or "", "")
    if _V8_BUILT_IN.match(line):
        return Frame("<native>", "")
    if _AT_LINE.match(line):
        return _at_frame(line)
    # The first frame of Ruby has the message, and no "from".
    if (match := _RUBY_FRAME.match(line)) and match[1]:
        return Frame(match[2], match[4])
    for thrown in (*_browser([line]), *_elixir([line])):
        if thrown.frames:
            return thrown.frames[0]
    return None


def _in_english(line: str) -> str:
    """Translate a line of .NET, whose indentation is the same in every language."""
    if line.startswith("   --- "):
        return "   --- End of inner exception stack trace ---"
    if (frame := _TRANSLATED_FRAME.match(line)) is None:
        return line
    if location := _TRANSLATED_LOCATION.search(frame[2]):
        return f"   at {frame[1]} in {location[1]}:line {location[2]}"
    return f"   at {frame[1]}"


def _number(digits: str | None) -> int:
    return int(digits[:9]) if digits else 0


def _python(lines: list[str], depth: int = 0) -> list[Thrown]:
    """Python prints the oldest exception first, and its innermost frame last."""
    chain: list[Thrown] = []
    for block, is_context in _python_blocks(lines):
        thrown, members = _python_exception(block)
        if is_context and chain and not _wraps(thrown, chain[-1]):
            # A handler failed on its own, whichever exception it was handling.
            chain = []
        if members and depth < _MAX_GROUP_DEPTH:
            causes = [_python(member, depth + 1) for member in members]
            causes.sort(
                key=lambda each: "Cancelled" in each[0].header.partition(":")[0]
            )
            chain = causes[0]
        chain.append(thrown)
    return chain


def _python_blocks(lines: list[str]) -> Iterator[tuple[list[str], bool]]:
    """Yield the lines of each exception, and whether it only has an implicit context."""
    block: list[str] = []
    is_context = False
    for line in lines:
        if line.startswith((_PYTHON_CAUSE, _PYTHON_CONTEXT)):
            yield block, is_context
            block, is_context = [], line.startswith(_PYTHON_CONTEXT)
        elif line == '"""' and len(block) == 1 and block[0].endswith("Traceback:"):
            # A process pool quotes its child's traceback as the message of a placeholder.
            block = []
        elif line:
            block.append(line)
    yield block, is_context


def _python_exception(block: list[str]) -> tuple[Thrown, list[list[str]]]:
    """Return an exception and its members' lines."""
    own: list[str] = []
    members: list[list[str]] = []
    margin = 0
    for line in block:
        if _PYTHON_MEMBER.match(line) and margin in (0, line.rindex("+") + 2):
            margin = line.rindex("+") + 2
            members.append([])
        elif members:
            # The box of a nested group is indented further, and keeps its border.
            members[-1].append(line[margin:] if line[margin - 2 :][:1] == "|" else line)
        else:
            own.append(re.sub(r"^ +[|+] ", "", line))
    thrown = Thrown()
    for line in own:
        if match := _PYTHON_FRAME.match(line):
            thrown.frames.insert(0, Frame(match[1], match[3], _number(match[2])))
            thrown.source = ""
        elif line.startswith(" "):
            thrown.source = thrown.source or line.strip()
        elif not line.endswith("(most recent call last):"):
            thrown.header = line
            break
    return thrown, members


def _wraps(later: Thrown, handled: Thrown) -> bool:
    """Return whether the handler of an exception raised `later` without ``from``."""
    if not (later.frames and handled.frames):
        return True
    source = later.source
    is_raise = not source or re.search(r"(?:^|: )raise\b", source) is not None
    return is_raise and later.frames[0][:2] == handled.frames[-1][:2]


def _at_lines(lines: list[str]) -> list[Thrown]:
    """The JVM, V8 and .NET print the outermost exception first."""
    chain, level = [Thrown(lines[0])], 0
    is_skipping = False
    for previous, line in pairwise(["", *lines]):
        if line.lstrip().startswith("at "):
            if not is_skipping and (frame := _at_frame(line)):
                chain[level].frames.append(frame)
        elif (cause := _CAUSE.match(line)) or previous.endswith("[errors]: ["):
            chain.append(Thrown(cause[1] if cause else line.strip()))
            level, is_skipping = len(chain) - 1, False
        elif "--- End of inner exception" in line:
            level = max(0, level - 1)
        elif _DOTNET_MEMBER.search(line) or (
            level and chain[level].frames and _V8_MEMBER_END.search(previous)
        ):
            break  # the other members of an aggregate
        elif line.startswith(("\tSuppressed: ", "Original Stack Trace:")):
            # Reactor moves the frames of an exception behind a suppressed one.
            is_skipping = line.startswith("\t")
    return chain[::-1]


def _at_frame(line: str) -> Frame | None:
    if match := _V8_FRAME.match(line):
        return Frame(match[2], match[1] or "", _number(match[3]), _number(match[4]))
    if (match := _JVM_FRAME.match(line)) and (match[3] or line.startswith("\t")):
        # A class loader and a module, with its version, may precede the class.
        return Frame(match[2], match[1].rpartition("/")[2], _number(match[3]))
    if (match := _DOTNET_FRAME.match(line)) and not match[1].endswith(" "):
        return Frame(match[2] or "", match[1], _number(match[3]))
    return None


def _browser(lines: list[str]) -> list[Thrown]:
    """Firefox and Safari print only frames. Their functions are named as in V8."""
    frames = []
    for match in filter(None, map(_BROWSER_FRAME.match, lines)):
        # Firefox adds the enclosing functions, and the cause of an asynchronous call.
        name = re.split(r"[*/]", match[1])[-1].strip().removeprefix("async ")
        if name.endswith("<") or name in ("global code", "module code"):
            name = ""
        frames.append(Frame(match[2], name, _number(match[3]), _number(match[4])))
    return [Thrown(frames=frames)] if frames else []


def _go(lines: list[str]) -> list[Thrown]:
    """Go errors have no stack of their own, unless they are panics."""
    thrown = Thrown(is_origin=lines[0].startswith(("panic: ", "fatal error: ")))
    for previous, line in pairwise(["", *lines]):
        if thrown.frames and line.startswith(("goroutine ", "created by ")):
            break
        if match := GO_LOCATION.match(line):
            function = re.sub(r"\([^()]*\)$", "", previous.strip())
            if function in ("panic", "runtime.gopanic"):
                # The frames so far are those that recovered from it.
                thrown = Thrown()
            else:
                thrown.frames.append(Frame(match[1], function, _number(match[2])))
    return [thrown]


def _php(lines: list[str]) -> list[Thrown]:
    """PHP prints the oldest exception first, and each function beside its call site."""
    chain, path, number = [Thrown()], "", 0
    for line in lines:
        if match := _PHP_FRAME.match(line):
            chain[-1].frames.append(Frame(path, match[3], number))
            path, number = match[1] or "", _number(match[2])
        elif line.endswith(" {main}"):
            chain[-1].frames.append(Frame(path, "{main}", number))
            chain.append(Thrown())
        elif line and not chain[-1].frames:
            match = _PHP_HEADER.match(line)
            chain[-1].header = chain[-1].header or (match[1] if match else line)
            if match:
                path, number = match[2], _number(match[3])
    return [thrown for thrown in chain if thrown.frames]


def _ruby(lines: list[str]) -> list[Thrown]:
    """Ruby prints the outermost exception first, with its message on its first frame."""
    chain: list[Thrown] = []
    for match in filter(None, map(_RUBY_FRAME.match, lines)):
        if not chain or (match[5] is not None and not match[1]):
            typed = _RUBY_TYPE.match(match[5] or "")
            chain.append(Thrown(f"{typed[2]}: {typed[1]}" if typed else ""))
        chain[-1].frames.append(Frame(match[2], match[4], _number(match[3])))
    return chain[::-1]


def _elixir(lines: list[str]) -> list[Thrown]:
    """Elixir prints the innermost frame first, and has no chains of causes."""
    matches = filter(None, map(_ELIXIR_FRAME.match, lines))
    frames = [Frame(each[1], each[3], _number(each[2])) for each in matches]
    return [Thrown(frames=frames)]

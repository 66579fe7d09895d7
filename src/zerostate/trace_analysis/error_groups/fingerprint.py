"""The parts of an error that stay the same between its occurrences."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest
from sys import getsizeof
from typing import Final, NamedTuple

from zerostate._base.caches import memoise
from zerostate.trace_analysis.error_groups.stack_traces import (
    MAX_LINE_CHARS,
    Frame,
    Thrown,
    parse_stack_trace,
)

MAX_MESSAGE_CHARS: Final = 200
MAX_FRAMES: Final = 5
"""Innermost application frames that identify an error, whichever route led to them."""

_MAX_PACKAGES: Final = 4
"""Enough to reach the application through a driver, a pool and an ORM."""

_PACKAGE_FRAMES: Final = 2
"""The first frame of a package is often a function that all its callers share."""

_CACHE_BYTES: Final = 2 * 10**6
"""A diagnosis and its group both read the same stack trace."""

_MAX_VARIABLES: Final = 8

VARIABLE: Final = r"""'[^']*'|"[^"]*"|[^ /]*[0-9@][^ /]*"""
"""Quoted text, and words with a digit or ``@``. The syntax is common to `re` and RE2."""

_VARIABLE: Final = re.compile(VARIABLE.replace("|[^ /]*", """|(?<![^ /'"])[^ /]*"""))
"""The same matches. Without the lookbehind, `re` would scan a word from each of its letters."""

_PATH: Final = r"\B/[^ ]+|\b[A-Za-z]:\\[^ ]+|[^ /]+/[^ /]*[./][^ ]+"
"""An absolute path, a URL, or a relative path that is more than ``i/o``, for `re` and RE2."""

_PATH_OR_VARIABLE: Final = re.compile(
    _PATH.replace("|[^ /]+", """|(?<![^ /'"])(?!['"])[^ /]+""")
    + f"|{_VARIABLE.pattern}",
    re.ASCII,
)

FRAME_LINE: Final = (
    r'File "[^"\n]+", line [0-9]+, in [^\n]*|\n[ \t]+at [^\n]*'
    r"|\n   [^ \n][^\n(]* [^ \n(]+\([^\n]*"
    r"|[^ \t\n]+\.(?:e?rb|go|php|exs?)[:(][0-9]+(?::in [^ \n]*)?"
    r"|[A-Za-z0-9_$]*@[a-z-]+:[^ \n]+:[0-9]+"
    r"|(?:\n[ |]*|by: |\]: |> |\()[A-Za-z0-9_.:$]*(?:Error|Exception)"
)
"""The frames and the types of causes in a stack trace, without messages, for `re` and RE2."""

ERROR_CLASS: Final = "[A-Z][A-Za-z]*(?:Error|Exception)"
"""The name of an error in a program's standard error, for `re` and RE2."""

SCHEMA_OBJECT: Final = (
    r"""(?:relation|[Cc]olumn(?: name)?|constraint|[Tt]able|for key) ["'][A-Za-z_.]+"""
)
"""A quoted name in a database's message, without a partition's number, for `re` and RE2."""

BLANK_LINES: Final = r"[ \t\r\n]*\n"
"""The lines before a message's text, as Prisma writes them, for `re` and RE2."""

_BEFORE_TEXT: Final = re.compile(rf"{BLANK_LINES}(?=[ \t\r]*[^ \t\r\n])")

INSTALLATION: Final = (
    r"/(?:site-packages|dist-packages|node_modules|gems|vendor|pkg/mod|go/src"
    r"|lib(?:64)?/(?:python|ruby)[\d.t]*|Python\d*/Lib)/"
)
"""The directories in which libraries are installed."""

LIBRARY_FILE: Final = re.compile(
    rf"{INSTALLATION}|^(?:node:|internal/.*\.js$|<)"
    r"|@v\d.*\.go$|^(?:runtime|net|database|encoding|reflect|sync|testing)/.*\.(?:go|s)$"
    r"|^[A-Za-z]:.*/Lib/.*\.py$"
    r"|/\.?cargo/(?:registry|git)/|^/rustc/|/rustlib/src/"
)
_LIBRARY_FUNCTION: Final = re.compile(
    r"^(?:java|javax|jakarta|jdk|sun|com\.sun|kotlinx?|scala|reactor|okhttp3|feign|akka"
    r"|io\.(?:opentelemetry|netty|grpc|micrometer|undertow|vertx|quarkus|lettuce|ktor)"
    r"|com\.(?:zaxxer|fasterxml|mysql|mongodb|google\.common)|redis\.clients"
    r"|org\.(?:springframework|apache|eclipse|hibernate|postgresql|glassfish|jboss)"
    r"|System|Microsoft|Npgsql|Newtonsoft|StackExchange|Polly|Grpc|Castle|OpenTelemetry"
    r"|Illuminate|Symfony|Doctrine|GuzzleHttp|runtime(?:/debug)?|net/http)\."
    r"|\$\$(?:Lambda|\w*CGLIB|FastClass|Enhancer)|\$(?:Hibernate)?Proxy[\d$]|\$ByteBuddy\$"
    r"|_\$\$_|^lambda_method|^(?:Array|Hash|Integer|Kernel|Enumerable|Range)#"
    r"|^io\.(?:micronaut|smallrye)\.|\$quarkus\w*invoker\$"
    r"|(?:_Subclass|_ClientProxy|\$Intercepted)[.$]|\.\$[\w$]+\$Definition[.$]"
    r"|^(?:0x[0-9a-f]+|\d+)\.\w+$"  # a lambda of the JVM, whose name ends with an address
    r"|^(?::|(?:Phoenix|Plug|Bandit|ThousandIsland|Ecto|DBConnection|Postgrex|Oban|Enum|Stream|Map|Keyword|Access"
    r"|Kernel|Task|GenServer)\.).*/\d+$"  # Elixir
)

NO_SOURCE: Final = ("Unknown Source", "Native Method")
"""What the JVM prints instead of the file of generated and native code."""

_UNTYPED: Final = re.compile(
    r"\.?string|(?:\*\w+\.)?(?:errorString|wrapErrors?|joinError|fundamental|withStack)"
)
"""The types that Go's libraries give to all errors, and that of a panic with a string."""

_COMPREHENSIONS: Final = ("<listcomp>", "<dictcomp>", "<setcomp>")
"""Python has frames for these only before version 3.12."""

_RUBY_BLOCK: Final = re.compile(r"(?:block|rescue|ensure) ")

_GENERATED: Final = re.compile(
    r"(?<=\$)\d+"  # JVM: lambda$run$3, Shop$2
    r"|(?:(?<=DisplayClass)|(?<=__)|(?<=\|))[\d_]+"  # .NET: <Run>b__7_3; Rails templates
    r"|(?:(?<=\.func)|(?<=wrap)|(?<=-range))[\d.]+"  # Go: Handle.func2.1
    r"|(?<=\{closure).*|(?<=@anonymous).*"  # PHP, with a path and a line
    r"|^(?:(?:block|rescue|ensure) (?:\(\d+ levels\) )?in )+"  # Ruby
    r"|^Object\.| \[as .*"  # V8
)
"""The parts of function names that compilers number, or that unrelated edits change."""

_BUILD_ID: Final = re.compile(
    r"\?.*|[.-](?=[\w-]*(?:\d|[A-Z][\w-]*[A-Z]))[\w-]{8}(?=\.[cm]?js\b)"
    r"|[._-]?(?=[a-f]*\d)[0-9a-f]{6,}|^\d+(?=[.-])|-\d+(?:\.\d+)+"
)
"""Query strings, content hashes, chunk numbers and versions in file names."""

_COMMON_FILE: Final = re.compile(
    r"(?:__init__|views|models|tasks|utils|api|routes?|handlers?|services?|index|page)\."
)
"""File names that an application has in many directories."""

_QUALIFIED_FILE: Final = re.compile(r"(?:^|\.(?:java|kt|scala|cs|fs|go)|Source)$")
"""Files whose functions are qualified with a package. A build may omit their names."""

_MINIFIED_COLUMN: Final = 500
"""A frame beyond this column is in minified code, whose names change with each build."""

_OVERFLOW: Final = re.compile(
    r"StackOverflow|RecursionError|SystemStackError|Maximum call stack size"
)

_CANCELLATION: Final = re.compile(r"Cancell?ed(?:Error)?")
_TIMEOUT: Final = re.compile(r"Timeout|TooSlow")
"""The classes with which asyncio and Trio stop a task, and those that report its deadline."""

_HEADER: Final = re.compile(
    r"\[?((?:[\w$.\\`+]|::)+)(?: \[\w+\]| \(0x\w+\))?(?:: ?(.*))?$"
)

_PACKAGED_FILE: Final = re.compile(
    r"(?:^|\.(?:java|kt|scala|groovy|cs|fs|vb)|Source|^[^/]*\.php)$"
)
"""Files whose directory does not reveal whether they belong to a library."""

_PACKAGE: Final = re.compile(r"(?:[a-z]{2,3}\.(?=[a-z]))?\w+(?=\.)")
"""The owner of a function: ``com.shop`` in a reversed domain, or else the first name."""

_RAISED_TEXT: Final = re.compile(r"""\braise [\w.]+\([fr]?(["'])(.+?)\1""")

_GENERIC_CLASS: Final = re.compile(
    r"(?:Runtime|Standard|Application)?(?:Exception|Error)|Throwable"
)

_ADDRESS: Final = re.compile(r"://\w|[\w\]]:\d{2,5}\b|\b(?:host|port)[= ]['\"\d]")
_SOCKET_ERROR: Final = re.compile(
    r"(?i)refused|timed? ?out|reset|unreachable|broken pipe|no route|gaierror|socket"
    r"|unknownhost|ENOTFOUND"
)


class RootCause(NamedTuple):
    """The innermost exception of a chain, or the timeout that caused it.

    Attributes:
        frames: The innermost application frames; those of the nearest wrapping
            exception if it has none.
        location: The parts of `frames` that are the same in every build.
        is_located: Whether `location` distinguishes the error without its message.
        callers: Like `location`, for the packages that called it. Any package may be a
            library, so the innermost frames alone may be the same for unrelated errors.
        raised_text: The string literal of the application's ``raise`` statement.
        wrappers: The types and messages of the wrapping exceptions, innermost first.
    """

    type: str
    message: str
    frames: list[Frame]
    location: tuple[str, ...]
    is_located: bool
    callers: tuple[str, ...] = ()
    raised_text: str = ""
    wrappers: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        if self.message and _UNTYPED.fullmatch(self.type):
            return self.message
        return ": ".join(filter(None, (self.type, self.message)))

    @property
    def name(self) -> str:
        """The class, or ``Error`` if the type does not describe the error."""
        name = class_name(self.type)
        is_vague = not name or _is_code(name) or _UNTYPED.fullmatch(name)
        return "Error" if is_vague else name

    @property
    def is_ambiguous(self) -> bool:
        """Whether other errors are likely to have the same class and location."""
        if self.raised_text or not self.location:
            return False
        # Only the extension remains of a file that is named by a hash, as templates are.
        is_unnamed = self.location[0].startswith(".")
        return is_unnamed or bool(_GENERIC_CLASS.fullmatch(class_name(self.type)))


def class_name(kind: str) -> str:
    """Omit the module, which stack traces and attributes include inconsistently."""
    return re.split(r"[.\\]", kind[:MAX_MESSAGE_CHARS])[-1]


def named_type(kind: str, stacktrace: str) -> str:
    """Return an exception's type, or the class in its stack trace if the type is a number."""
    if not _is_code(kind):
        return kind
    header = _HEADER.match(stacktrace[:MAX_LINE_CHARS].partition("\n")[0])
    return header[1] if header else kind


def _is_code(kind: str) -> bool:
    return kind.lstrip("-").isdigit()


def skip_blank_lines(message: str) -> str:
    """Return a message from its first line with text, or unchanged if it has none."""
    blank = _BEFORE_TEXT.match(message, 0, MAX_LINE_CHARS)
    return message[blank.end() :] if blank else message


def dependency_message(error: str, wrappers: Iterable[str]) -> str:
    """Return the wrapping error that names the dependency, if a socket's error does not.

    That is the innermost one with an address, or else the outermost with another message.
    """
    error = error[:MAX_LINE_CHARS]
    if _ADDRESS.search(error) or not _SOCKET_ERROR.search(error):
        return ""
    outermost = ""
    for wrapper in wrappers:
        message = wrapper.partition(": ")[2]
        if _ADDRESS.search(message):
            return wrapper
        if message not in error:
            outermost = wrapper
    return outermost


def normalise_message(message: str) -> str:
    """Return a message's first line of text with ``*`` in place of ids, numbers and quoted text."""
    return "*".join(_constant_parts(message, _VARIABLE)[0])


def message_template(message: str) -> str:
    """Like `normalise_message`, but also without paths, which only distinguish operations."""
    return "*".join(_constant_parts(message, _PATH_OR_VARIABLE)[0])


def message_key(message: str) -> str:
    """Return the normalised message, or nothing if it is only a status code."""
    template = normalise_message(message)
    return "" if re.fullmatch(r"(?:HTTP |gRPC status )?\*?", template) else template


def message_pattern(message: str) -> str:
    """Return an RE2 pattern that fully matches the messages with the same `message_template`."""
    parts, is_truncated = _constant_parts(message, _PATH_OR_VARIABLE)
    escaped = (re.sub(r"[\\.+*?()|\[\]{}^$]", r"\\\g<0>", part) for part in parts)
    rest = "(?s:.*)" if is_truncated else r"(?:\n(?s:.*))?"
    start = "" if skip_blank_lines(message) == message else BLANK_LINES
    return start + f"(?:{_PATH}|{VARIABLE})".join(escaped) + rest


def _constant_parts(message: str, variable: re.Pattern[str]) -> tuple[list[str], bool]:
    """Return the text around the variable parts, and whether it is truncated."""
    line = skip_blank_lines(message).partition("\n")[0]
    parts = variable.split(line[:MAX_LINE_CHARS], _MAX_VARIABLES + 1)
    # Counted without the variable parts, so that their length does not move the cut.
    remaining = MAX_MESSAGE_CHARS
    for index, part in enumerate(parts):
        if len(part) >= remaining or index == _MAX_VARIABLES:
            return [*parts[:index], part[:remaining]], True
        remaining -= len(part)
    return parts, len(line) > MAX_LINE_CHARS


def _size_bytes(value: object) -> int:
    # A result has only a few frames, and other parts of its stack trace.
    return 2 * getsizeof(value) if isinstance(value, str) else MAX_LINE_CHARS


@memoise(_CACHE_BYTES, _size_bytes)
def root_cause(kind: str, message: str, stacktrace: str) -> RootCause:
    """Return the root cause of an exception, given its type, message and stack trace."""
    is_after_blank = skip_blank_lines(message) != message
    message = skip_blank_lines(message)
    chain = parse_stack_trace(stacktrace)
    # Node.js records the numeric code of a DOMException as its type, and Celery logs a wrapper.
    is_placeholder = _is_code(kind) or kind.endswith("ExceptionWithTraceback")
    headers = _from_timeout([thrown.header for thrown in chain])
    if (
        chain
        and (len(chain) > 1 or not kind or is_placeholder)
        and (own := _HEADER.match(headers[0]))
    ):
        kind = own[1]
        # A header has only the first line of its message.
        if own[2] or len(chain) > 1 or not is_after_blank:
            message = own[2] or ""
    wrappers = tuple(headers[1:])
    root = RootCause(kind, message, [], (), is_located=False, wrappers=wrappers)
    for thrown in chain:
        candidates = _application_frames(thrown.frames)
        if _OVERFLOW.search(kind) or _OVERFLOW.match(message):
            candidates = _cycle(candidates) or candidates
        if candidates:
            return _with_location(root, thrown, candidates)
    return root


def _from_timeout(headers: list[str]) -> list[str]:
    """Omit the cancellations with which a timeout stopped the work. Their frames still locate it."""
    for index, header in enumerate(headers):
        name = class_name(header.partition(":")[0])
        if not _CANCELLATION.fullmatch(name):
            return headers[index:] if _TIMEOUT.search(name) else headers
    return headers


def _with_location(
    root: RootCause, thrown: Thrown, candidates: Sequence[Frame]
) -> RootCause:
    # Recursion and nested lambdas count once.
    frames: dict[str, Frame] = {}
    for frame in candidates:
        frames.setdefault(_stable_name(frame), frame)
    location = tuple(frames)[:MAX_FRAMES]
    callers = tuple(name for name in _package_entries(frames) if name not in location)
    shown = callers[:_PACKAGE_FRAMES]
    shown = location[: MAX_FRAMES - len(shown)] + shown
    is_raised_by_application = any(_application_frames(thrown.frames[:1]))
    literal = _RAISED_TEXT.search(thrown.source) if is_raised_by_application else None
    return root._replace(
        frames=[frames[name] for name in shown],
        location=location,
        is_located=thrown.is_origin and candidates[0].column < _MINIFIED_COLUMN,
        callers=callers,
        raised_text=literal[2] if literal else "",
    )


def _package_entries(frames: dict[str, Frame]) -> Iterator[str]:
    """Yield the names of the innermost frames of each of the innermost packages."""
    counts: Counter[str] = Counter()
    for name, frame in frames.items():
        package = _PACKAGE.match(frame.function)
        if package is None or not _PACKAGED_FILE.search(frame.path):
            continue
        counts[package[0]] += 1
        if len(counts) > _MAX_PACKAGES:
            return
        if counts[package[0]] <= _PACKAGE_FRAMES:
            yield name


def is_library(frame: Frame) -> bool:
    path = frame.path.replace("\\", "/")
    return bool(LIBRARY_FILE.search(path) or _LIBRARY_FUNCTION.search(frame.function))


def _application_frames(frames: list[Frame]) -> list[Frame]:
    own = [
        frame._replace(path=frame.path.replace("\\", "/"))
        for frame in _without_native_ruby(frames)
        if not (is_library(frame) or frame.function in _COMPREHENSIONS)
    ]
    # In a build without debug information, no frame has a source.
    return [frame for frame in own if frame.path not in NO_SOURCE] or own


def _without_native_ruby(frames: list[Frame]) -> list[Frame]:
    """Omit the methods of Ruby that are written in C, which have the line of their caller.

    Only from version 3.4 on does their name show that they are not the application's.
    """
    return [
        frame
        for frame, caller in zip_longest(frames, frames[1:])
        if not (
            caller
            and frame.path.endswith("rb")
            and (frame.path, frame.line) == (caller.path, caller.line)
            and frame.function != caller.function
            and not _RUBY_BLOCK.match(frame.function)
        )
    ]


def _cycle(frames: list[Frame]) -> list[Frame]:
    """Return the frames that recur, by name, because a stack overflows at any of them."""
    counts = Counter(frames)
    return sorted((frame for frame in counts if counts[frame] > 1), key=_stable_name)


def _stable_name(frame: Frame) -> str:
    if frame.column >= _MINIFIED_COLUMN:
        return "minified"
    function = _GENERATED.sub("", frame.function)
    if _QUALIFIED_FILE.search(frame.path):
        return function
    *directories, name = frame.path.split("/")
    if name.endswith("rb"):
        # Ruby 3.4 added the class.
        function = re.split(r"[#.]", function)[-1]
    # Any other directory may be named after the release.
    if _COMMON_FILE.match(name) and directories[2:] and directories[-1].isalpha():
        name = f"{directories[-1]}/{name}"
    return f"{_BUILD_ID.sub('', name)} {function}"

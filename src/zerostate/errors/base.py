"""What every error has, and those that any package may raise."""

from typing import ClassVar, Self


class ZeroStateError(Exception):
    """Base of every error that ZeroState raises on purpose."""

    code: ClassVar[str] = "zerostate"
    retryable: ClassVar[bool] = False

    hint: str | None = None
    """The remedy, if this error has a more specific one than others with its code."""

    def with_hint(self, hint: str) -> Self:
        """Set `hint` and return this error."""
        self.hint = hint
        return self


class ConfigError(ZeroStateError):
    """What the operator wrote cannot be started with.

    Attributes:
        problems: Each problem, as ``where: what is wrong, and what to do``.
    """

    code = "config"

    def __init__(self, *problems: str) -> None:
        super().__init__("; ".join(problems))
        self.problems = problems


class UnsupportedPlatformError(ZeroStateError):
    """This part does not run on this operating system."""

    code = "unsupported_platform"


class WireError(ZeroStateError):
    """Bytes from outside that we refuse."""

    code = "wire"


class EnvelopeError(WireError):
    """Not a signed envelope, or its signature is wrong."""

    code = "envelope"


class EvidenceError(ZeroStateError):
    """A receipt or channel state does not prove what it should."""

    code = "evidence"


class InputFileError(ZeroStateError):
    """A file that the user named cannot be used."""

    code = "input_file"


class InternalError(ZeroStateError):
    """A bug of ours; please report it."""

    code = "internal"

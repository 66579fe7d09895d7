"""Lookup of settings in arguments, environment variables and defaults.

Variables are set by the operator, often machine-wide, so an invalid one is ignored with a
warning and never stops the application.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from logging import Logger
from typing import Final, TypeVar, final

from typing_extensions import override

from zerostate._base.url_credentials import mask_credentials
from zerostate.errors import ConfigError

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class SettingSource:
    """A setting's display value and source."""

    name: str
    """Field of `TelemetryConfig`."""

    value: str
    """Display value, with secrets masked."""

    source: str
    """``argument``, the variable's name, or ``default``."""


@dataclass(frozen=True, slots=True)
class VariableProblem:
    """An environment variable that is ignored or has an unexpected effect."""

    name: str

    reason: str
    """The cause. Quotes the value unless it may be secret."""

    instead: str
    """The fallback behaviour or the remedy."""

    @override
    def __str__(self) -> str:
        return f"{self.name}: {self.reason}; {self.instead}"


@final
class Settings:
    """Setting resolver that records the source of each value."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        self.environ = environ
        self.problems: list[str] = []
        """Invalid arguments; these are errors."""
        self.ignored: list[VariableProblem] = []
        """Invalid variables; these are warnings."""
        self.origins: list[SettingSource] = []

    def text(self, variable: str) -> str:
        """Return the value of `variable`, or "" if it is unset or blank."""
        return self.environ.get(variable, "").strip()

    def ignore(self, variable: str, reason: str, instead: str) -> None:
        self.ignored.append(VariableProblem(variable, reason, instead))

    def pick(
        self,
        name: str,
        argument: _T | None,
        variables: tuple[str, ...],
        parse: Callable[[str], _T],
        default: _T,
        *,
        show: Callable[[_T], str] = str,
        is_secret: bool = False,
        is_url: bool = False,
        default_source: str = "default",
    ) -> _T:
        """Return `argument`, the first valid variable, or `default`, in that order.

        `argument` is not validated. `parse` raises `ValueError` or `ConfigError` for an
        invalid variable, and `show` formats a value the way a variable would hold it.
        With `is_url`, credentials are masked even if the value has no scheme.
        """
        value, source = default, default_source
        unusable: list[tuple[str, str]] = []
        if argument is not None:
            value, source = argument, "argument"
            variables = ()
        for variable in variables:
            text = self.text(variable)
            if not text:
                continue
            try:
                value, source = parse(text), variable
                break
            except (ValueError, ConfigError) as exc:
                unusable.append((variable, str(exc)))

        def masked(shown: str) -> str:
            if is_secret and value:
                return "***"
            return mask_credentials(shown) if is_url or "://" in shown else shown

        for variable, reason in unusable:
            self.ignore(variable, reason, f"using {masked(show(value))} instead")
        self.origins.append(SettingSource(name, masked(str(value)), source))
        return value

    def variable(self, name: str) -> str | None:
        """Return the environment variable that supplied the setting `name`, or None."""
        source = next(o.source for o in self.origins if o.name == name)
        return source if source in self.environ else None

    def build(
        self,
        factory: Callable[[Mapping[str, str]], _T],
        environ: Mapping[str, str],
        defaults: Mapping[str, str],
    ) -> tuple[_T, Mapping[str, str]]:
        """Call `factory` with the valid part of `environ`.

        Args:
            factory: Raises `ConfigError` with problems of the form ``VARIABLE: reason``.
            environ: The variables to pass.
            defaults: The default for each variable that `factory` may reject.

        Returns:
            The result of `factory`, and the variables that were valid.
        """
        remaining = dict(environ)
        while True:
            try:
                return factory(remaining), remaining
            except ConfigError as exc:
                for problem in exc.problems:
                    variable, _, reason = problem.partition(": ")
                    del remaining[variable]
                    self.ignore(variable, reason, f"using {defaults[variable]} instead")


def warn_once(problems: Iterable[object], logger: Logger) -> None:
    """Log each problem as a warning, unless it was logged since `reset_warnings`."""
    for message in map(str, problems):
        if message not in _logged:
            _logged.add(message)
            logger.warning("telemetry: %s", message)


def reset_warnings() -> None:
    _logged.clear()


_logged: Final[set[str]] = set()
"""Warnings already logged.

Under ``opentelemetry-instrument`` tracing is initialised twice, which would duplicate
each warning.
"""

"""Selection of the global propagator from OTEL_PROPAGATORS.

ZeroState's peer-to-peer messages always use W3C formats, regardless of this setting.
"""

import os
from collections.abc import Iterator, Mapping
from logging import Logger
from typing import TYPE_CHECKING, Final

from opentelemetry.propagators.composite import CompositePropagator
from opentelemetry.propagators.textmap import TextMapPropagator

from zerostate.telemetry.global_textmap import PROPAGATORS_VARIABLE, propagate
from zerostate.telemetry.propagation import PROPAGATOR, W3CPropagator
from zerostate.telemetry.variables import VariableProblem

if TYPE_CHECKING:
    from importlib.metadata import EntryPoints

NO_PROPAGATOR: Final = W3CPropagator(carries_span=False, carries_baggage=False)
"""No-op propagator for ``none``."""

_BUILT_IN: Final[Mapping[str, TextMapPropagator]] = {
    "tracecontext": W3CPropagator(carries_baggage=False),
    "baggage": W3CPropagator(carries_span=False),
    "none": NO_PROPAGATOR,
}
_PACKAGES: Final = {
    "b3": "opentelemetry-propagator-b3",
    "b3multi": "opentelemetry-propagator-b3",
    "jaeger": "opentelemetry-propagator-jaeger",
    "ottrace": "opentelemetry-propagator-ot-trace",
    "xray": "opentelemetry-propagator-aws-xray",
    "xray-lambda": "opentelemetry-propagator-aws-xray",
}
_GROUP: Final = "opentelemetry_propagator"

_at_import: Final = propagate.get_global_textmap()
_installed: TextMapPropagator = PROPAGATOR


def install_configured_propagator(
    logger: Logger, environ: Mapping[str, str] = os.environ
) -> None:
    """Install the propagator configured by OTEL_PROPAGATORS.

    Does not replace a propagator that the application installed with
    ``set_global_textmap``.
    """
    global _installed  # noqa: PLW0603  # process-wide state
    current = propagate.get_global_textmap()
    configured = configured_propagator(logger, environ)
    if current in (PROPAGATOR, _installed) or _is_api_default(current, configured):
        propagate.set_global_textmap(configured)
        _installed = configured


def configured_propagator(
    logger: Logger, environ: Mapping[str, str] = os.environ
) -> TextMapPropagator:
    """Return the propagator configured by OTEL_PROPAGATORS; W3C by default.

    Unavailable propagators are skipped with a warning that names the package to install.
    """
    names = _names(environ)
    if "none" in names:
        return NO_PROPAGATOR
    if set(names) == {"tracecontext", "baggage"}:
        return PROPAGATOR
    propagators = [
        loaded
        for name in names
        if (loaded := _load_propagator(name, logger)) is not None
    ]
    if len(propagators) == 1:
        return propagators[0]
    return CompositePropagator(propagators) if propagators else PROPAGATOR


def _load_propagator(name: str, logger: Logger) -> TextMapPropagator | None:
    if name in _BUILT_IN:
        return _BUILT_IN[name]
    try:
        for entry_point in _entry_points(name):
            propagator: TextMapPropagator = entry_point.load()()
            return propagator
    except Exception:  # third-party code; the other propagators still load
        logger.exception("telemetry: %s: failed to load %r", PROPAGATORS_VARIABLE, name)
        return None
    logger.warning("telemetry: %s", _missing(name))
    return None


def missing_propagators(
    environ: Mapping[str, str] = os.environ,
) -> Iterator[VariableProblem]:
    """Yield the problems that `configured_propagator` would warn about."""
    for name in _names(environ):
        if name not in _BUILT_IN and not _entry_points(name):
            yield _missing(name)


def _entry_points(name: str) -> "EntryPoints":
    from importlib.metadata import entry_points  # noqa: PLC0415  # 2.5 MB; rarely needed

    return entry_points(group=_GROUP, name=name)


def _names(environ: Mapping[str, str]) -> dict[str, None]:
    listed = environ.get(PROPAGATORS_VARIABLE, "").split(",")
    return dict.fromkeys(name.strip().lower() for name in listed if name.strip())


def _missing(name: str) -> VariableProblem:
    package = _PACKAGES.get(name)
    remedy = (
        f"install the package {package}"
        if package
        else "no installed package provides it"
    )
    return VariableProblem(PROPAGATORS_VARIABLE, f"{name!r} is not available", remedy)


def _is_api_default(current: TextMapPropagator, configured: TextMapPropagator) -> bool:
    # The API builds a default propagator from the same variable on import. A user's
    # propagator is only mistaken for it if it predates this module and has the same
    # fields.
    return (
        current is _at_import
        and type(current) is CompositePropagator
        and current.fields in (configured.fields, PROPAGATOR.fields)
    )

"""Construction of the sampler from OTEL_TRACES_SAMPLER."""

import logging
import os
from collections.abc import Callable, Iterable, Mapping
from typing import Final
from urllib.parse import urlsplit

from zerostate.errors import ConfigError
from zerostate.telemetry.sampling.basic import (
    AlwaysOff,
    AlwaysOn,
    ConsistentProbability,
    ParentBased,
    parent_based,
)
from zerostate.telemetry.sampling.contract import ComposableSampler, Sampler
from zerostate.telemetry.setting_values import parse_boolean
from zerostate.telemetry.variables import Settings, SettingSource, warn_once
from zerostate.units import parse_number

SAMPLER_VARIABLE: Final = "OTEL_TRACES_SAMPLER"
ARGUMENT_VARIABLE: Final = "OTEL_TRACES_SAMPLER_ARG"
SERVICE_VARIABLE: Final = "OTEL_SERVICE_NAME"
OUTCOME_VARIABLE: Final = "ZEROSTATE_SAMPLE_BY_OUTCOME"

DEFAULT_SAMPLER: Final = "parentbased_always_on"
"""Default of OTEL_TRACES_SAMPLER in the OpenTelemetry specification."""

_DEFAULTS: Final = {SAMPLER_VARIABLE: DEFAULT_SAMPLER, ARGUMENT_VARIABLE: "1"}

_REMOTE: Final = "jaeger_remote"
"""Name suffix of the remote samplers."""

UNKNOWN_SERVICE: Final = "unknown_service"
"""OpenTelemetry's default service name."""

_ENDPOINTS: Final = (
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    "OTEL_EXPORTER_OTLP_ENDPOINT",
)
_HEADERS: Final = ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS")
_CA_FILES: Final = (
    "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_CERTIFICATE",
)

_REMOTE_ARGUMENTS: Final = {"endpoint", "pollingIntervalMs", "initialSamplingRate"}
_MS_PER_S: Final = 1000.0

_BY_NAME: Final[Mapping[str, Callable[[float], Sampler]]] = {
    "always_on": lambda _: AlwaysOn(),
    "always_off": lambda _: AlwaysOff(),
    "traceidratio": ConsistentProbability,
    "parentbased_always_on": lambda _: ParentBased(AlwaysOn()),
    "parentbased_always_off": lambda _: ParentBased(AlwaysOff()),
    "parentbased_traceidratio": parent_based,
}


def sampler_from_environment(
    environ: Mapping[str, str] = os.environ, service_name: str = ""
) -> Sampler:
    """Return the sampler configured in `environ`; parent-based always-on by default.

    Ratio samplers use `ConsistentProbability` and default to 1, as specified. A remote
    sampler requests the strategy for `service_name`, or for OTEL_SERVICE_NAME if that
    is empty.

    Raises:
        ConfigError: The sampler name is unknown or its argument is invalid.
    """
    name = environ.get(SAMPLER_VARIABLE, "").strip().lower() or DEFAULT_SAMPLER
    if name.removeprefix("parentbased_") == _REMOTE:
        service_name = service_name or environ.get(SERVICE_VARIABLE, "").strip()
        remote = _remote(environ, service_name)
        return remote if name == _REMOTE else ParentBased(remote)
    make = _BY_NAME.get(name)
    if make is None:
        known = ", ".join((*_BY_NAME, _REMOTE, f"parentbased_{_REMOTE}"))
        raise ConfigError(f"{SAMPLER_VARIABLE}: {name[:80]!r} is not one of {known}")
    if not name.endswith("traceidratio"):
        return make(1.0)
    text = environ.get(ARGUMENT_VARIABLE, "").strip() or "1"
    try:
        return make(float(text))
    except ValueError as exc:
        raise ConfigError(
            f"{ARGUMENT_VARIABLE}: {text[:80]!r} is not a ratio from 0 to 1"
        ) from exc


def usable_sampler(
    environ: Mapping[str, str] = os.environ,
    logger: logging.Logger | None = None,
) -> Sampler:
    """Return the sampler configured in `environ`.

    Never raises: invalid variables are ignored with a warning.
    """
    settings = Settings(environ)
    sampler = sampler_setting(settings)
    warn_once(settings.ignored, logger or logging.getLogger("zerostate.telemetry"))
    return sampler


def sampler_setting(settings: Settings, service_name: str = "") -> Sampler:
    """Return the sampler configured in the environment, ignoring invalid variables."""
    name = settings.text(SAMPLER_VARIABLE).lower()
    argument = settings.text(ARGUMENT_VARIABLE)
    environ = {
        SAMPLER_VARIABLE: name,
        ARGUMENT_VARIABLE: argument,
        SERVICE_VARIABLE: service_name or settings.text(SERVICE_VARIABLE),
        **{
            variable: settings.text(variable)
            for variable in (*_ENDPOINTS, *_HEADERS, *_CA_FILES)
        },
    }
    if argument and not name:
        settings.ignore(
            ARGUMENT_VARIABLE,
            f"has no effect unless {SAMPLER_VARIABLE} is set",
            f"using {DEFAULT_SAMPLER}",
        )
    defaults = dict(_DEFAULTS)
    if name.endswith(_REMOTE):
        defaults[ARGUMENT_VARIABLE] = "the defaults"
    sampler, valid = settings.build(sampler_from_environment, environ, defaults)
    shown = f"{valid.get(SAMPLER_VARIABLE) or DEFAULT_SAMPLER}"
    if shown.endswith("traceidratio"):
        shown += f" {valid.get(ARGUMENT_VARIABLE) or 1}"
    source = SAMPLER_VARIABLE if valid.get(SAMPLER_VARIABLE) else "default"
    settings.origins.append(SettingSource("sampler", shown, source))
    return sampler


def samples_by_outcome(head: Sampler, settings: Settings) -> bool:
    """Return whether `head`, the sampler of a rate, should also keep failed and slow work."""
    root = head.root if isinstance(head, ParentBased) else head
    if not (isinstance(root, ConsistentProbability) and 0 < root.rate < 1):
        return False
    return settings.pick(
        "sample_by_outcome",
        None,
        (OUTCOME_VARIABLE,),
        parse_boolean,
        default=True,
        show=lambda is_on: str(is_on).lower(),
    )


def _first(environ: Mapping[str, str], names: Iterable[str]) -> str:
    return next((text for name in names if (text := environ.get(name, "").strip())), "")


def _credentials_for(
    endpoint: str, environ: Mapping[str, str]
) -> tuple[Mapping[str, str], str | None]:
    """Return the OTLP headers and CA file if `endpoint` is on the span receiver's host.

    The headers may contain a token, which must not be sent to any other host.
    """
    from zerostate.telemetry.export.request_headers import (  # noqa: PLC0415  # rarely needed
        usable_headers,
    )

    receiver = _first(environ, _ENDPOINTS) or "http://localhost"
    if "://" not in receiver:
        receiver = f"//{receiver}"
    if urlsplit(receiver).hostname != urlsplit(endpoint).hostname:
        return {}, None
    text = _first(environ, _HEADERS)
    headers = usable_headers(text, is_grpc=False)[0] if text else {}
    return headers, _first(environ, _CA_FILES) or None


def _remote(environ: Mapping[str, str], service_name: str) -> ComposableSampler:
    """Return a remote sampler from ``endpoint=…,pollingIntervalMs=…,initialSamplingRate=…``."""
    from zerostate.telemetry.sampling.jaeger_remote import (  # noqa: PLC0415  # rarely needed
        DEFAULT_ENDPOINT,
        DEFAULT_POLL_S,
        DEFAULT_RATE,
        JaegerRemote,
        strategy_fetcher,
    )

    argument = environ.get(ARGUMENT_VARIABLE, "")
    pairs = (part.partition("=") for part in argument.split(",") if part.strip())
    options = {key.strip(): value.strip() for key, _, value in pairs}
    if unknown := sorted(options.keys() - _REMOTE_ARGUMENTS):
        raise ConfigError(f"{ARGUMENT_VARIABLE}: {unknown[0][:80]!r} is unknown")
    endpoint = options.get("endpoint") or DEFAULT_ENDPOINT
    poll_ms = options.get("pollingIntervalMs") or DEFAULT_POLL_S * _MS_PER_S
    try:
        headers, ca_file = _credentials_for(endpoint, environ)
        return JaegerRemote(
            strategy_fetcher(
                endpoint, service_name or UNKNOWN_SERVICE, headers, ca_file
            ),
            poll_s=parse_number(str(poll_ms), "a number of milliseconds") / _MS_PER_S,
            initial_rate=float(options.get("initialSamplingRate") or DEFAULT_RATE),
        )
    except (ConfigError, ValueError) as exc:
        raise ConfigError(f"{ARGUMENT_VARIABLE}: {exc}") from exc

"""The receivers of notifications, as a rules file defines them."""

import hashlib
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Literal, TypeAlias, get_args
from urllib.parse import urlsplit

import yaml

from zerostate.errors import ConfigError
from zerostate.stack.config.yaml_reader import YamlDocument
from zerostate.stack.pipelines.config.references import ReferenceExpander
from zerostate.stack.pipelines.exporters.http_client import origin_of
from zerostate.stack.pipelines.exporters.tls import ClientTlsSettings
from zerostate.stack.pipelines.headers import validate_headers
from zerostate.stack.pipelines.settings import SettingsReader
from zerostate.stack.store.model.service_identity import ENVIRONMENT_KEYS

Kind: TypeAlias = Literal["webhook", "slack", "alertmanager"]

MAX_DESTINATIONS: Final = 50
"""Each has its own connection and its own series in ``/metrics``."""

_ALERTMANAGER_PATH: Final = "/api/v2/alerts"

_ENVIRONMENT_LABELS: Final = (
    "environment",
    *(f"{scope}{key}" for scope in ("resource.", "") for key in ENVIRONMENT_KEYS),
)


@dataclass(frozen=True, slots=True)
class _Settings:
    url: str = field(default="", repr=False)
    environment: str = ""
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    proxy_url: str = field(default="", repr=False)
    tls: ClientTlsSettings = field(default_factory=ClientTlsSettings)


@dataclass(frozen=True, slots=True)
class Destination:
    """A receiver. Its `name` is its kind, with a number from the second of that kind on.

    `variant` numbers those that differ only in their headers, such as a tenant's name.
    """

    kind: Kind
    name: str
    settings: _Settings
    variant: int = 0

    @property
    def id(self) -> str:
        """A key that is the same when the destinations are reordered."""
        identity = repr((self.kind, self.settings.url, self.settings.environment))
        identity += str(self.variant or "")
        return hashlib.sha256(identity.encode()).hexdigest()[:16]

    @property
    def role(self) -> str:
        """A key that is the same when only the URL changes."""
        return f"{self.kind} {self.settings.environment}"

    @property
    def title(self) -> str:
        return f"{self.name} ({origin_of(self.settings.url)})"


def environment_of(labels: Mapping[str, str]) -> str:
    return next((labels[name] for name in _ENVIRONMENT_LABELS if name in labels), "")


def recipients(
    destinations: Sequence[Destination], environment: str
) -> list[Destination]:
    """Return the destinations of a notification.

    One without an environment may concern any, so it is never left without a destination.
    """
    own = [e for e in destinations if e.settings.environment in ("", environment)]
    return own if own or environment else list(destinations)


def read_destinations(
    source: YamlDocument, expander: ReferenceExpander | None
) -> tuple[list[Destination], list[str]]:
    """Return the destinations of a rules file, and a warning for each empty one.

    Without `expander`, references are not resolved and no file is read, so the result
    only shows that the definitions are valid.

    Raises:
        ConfigError: A destination is invalid.
    """

    def expand(text: str) -> str:
        # Only a value with a reference needs its dollar signs doubled.
        return expander.expand(text) if expander and "${" in text else text

    reader = SettingsReader(source, expand)
    found: dict[str, Destination] = {}
    warnings, counts = [], Counter[str]()
    for kind, node in _nodes(source, reader):
        if _has_scalar_headers(node):
            # The reader's message would quote the value.
            raise source.error(node, f"{kind}.headers: expected {{NAME: VALUE}}")
        settings = _read_settings(reader, kind, node)
        if not settings.url:
            unset = sorted(expander.unset) if expander else []
            cause = f" (not set: {', '.join(unset)})" if unset else ""
            warnings.append(
                f"{source.place(node)}{kind} is empty{cause}, so nothing is sent there"
            )
        elif expander or "${" not in settings.url + settings.proxy_url:
            counts[kind] += 1
            name = kind if counts[kind] == 1 else f"{kind}-{counts[kind]}"
            try:
                destination = Destination(kind, name, _validated(kind, settings))
                if expander and settings.tls != ClientTlsSettings():
                    settings.tls.context()
            except (ValueError, ConfigError) as error:
                raise source.error(node, f"{kind}: {error}") from error
            while (twin := found.get(destination.id)) and (
                twin.settings.headers != destination.settings.headers
            ):
                destination = replace(destination, variant=twin.variant + 1)
            found.setdefault(destination.id, destination)
        if len(found) > MAX_DESTINATIONS:
            raise source.error(node, f"more than {MAX_DESTINATIONS} destinations")
    return list(found.values()), warnings


def _nodes(
    source: YamlDocument, reader: SettingsReader
) -> Iterator[tuple[Kind, yaml.Node]]:
    for key, value in source.root.value if source.root else ():
        if (kind := key.value) in get_args(Kind):
            node = reader.included(value, kind)
            is_list = isinstance(node, yaml.SequenceNode)
            for item in (node.value or [_empty(node)]) if is_list else [node]:
                yield kind, _empty(item) if source.is_null(item) else item


def _empty(node: yaml.Node) -> yaml.Node:
    return yaml.ScalarNode("tag:yaml.org,2002:str", "", node.start_mark, node.end_mark)


def _has_scalar_headers(node: yaml.Node) -> bool:
    return isinstance(node, yaml.MappingNode) and any(
        key.value == "headers"
        and value.tag == "tag:yaml.org,2002:str"
        and not str(value.value).startswith("${")
        for key, value in node.value
    )


def _read_settings(reader: SettingsReader, kind: Kind, node: yaml.Node) -> _Settings:
    if not isinstance(node, yaml.MappingNode):
        key = yaml.ScalarNode("tag:yaml.org,2002:str", "url", node.start_mark)
        node = yaml.MappingNode("tag:yaml.org,2002:map", [(key, node)], node.start_mark)
    settings = reader.read(_Settings, node, kind)
    return replace(settings, url=settings.url.strip())


def _validated(kind: Kind, settings: _Settings) -> _Settings:
    # No message quotes a URL, because it may contain a secret.
    if re.search(r"[\s,;]https?://", settings.url):
        raise ValueError(
            "expected one URL; write several as a list, such as [URL, URL]"
        )
    if not _is_http_url(settings.url):
        raise ValueError("expected an HTTP URL such as http://127.0.0.1:9000/alerts")
    if settings.proxy_url and not _is_http_url(settings.proxy_url):
        raise ValueError("proxy_url: expected a URL such as http://proxy:3128")
    parts = urlsplit(settings.url)
    settings.tls.check_encryption(is_encrypted=parts.scheme == "https")
    if kind == "alertmanager":
        path = parts.path.rstrip("/").removesuffix(_ALERTMANAGER_PATH)
        url = parts._replace(path=path + _ALERTMANAGER_PATH).geturl()
        settings = replace(settings, url=url)
    return replace(settings, headers=validate_headers(settings.headers))


def _is_http_url(text: str) -> bool:
    try:
        parts = urlsplit(text)
        _ = parts.port
    except ValueError:
        return False
    return parts.scheme in ("http", "https") and bool(parts.hostname)

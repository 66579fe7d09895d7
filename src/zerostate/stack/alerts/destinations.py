"""The receivers of notifications, as a rules file or a saved address defines them."""

import hashlib
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final
from urllib.parse import urlsplit

import yaml

from zerostate.errors import ConfigError
from zerostate.stack.alerts.formats.kinds import KINDS, Delivery, Kind
from zerostate.stack.alerts.masking import masked
from zerostate.stack.alerts.notifications import Notification
from zerostate.stack.config.email_addresses import (
    parse_mailbox,
    split_mailboxes,
    with_port,
)
from zerostate.stack.config.yaml_reader import YamlDocument
from zerostate.stack.pipelines.config.references import ReferenceExpander
from zerostate.stack.pipelines.exporters.http_client import origin_of
from zerostate.stack.pipelines.exporters.tls import ClientTlsSettings
from zerostate.stack.pipelines.headers import validate_headers
from zerostate.stack.pipelines.settings import SettingsReader
from zerostate.trace_analysis.reading.service_names import ENVIRONMENT_KEYS

MAX_DESTINATIONS: Final = 50
"""Each has its own connection and its own series in ``/metrics``."""

SAVED_NAME: Final = r"saved-[a-z]+-\d{1,18}"
"""The pattern of a saved destination's name, which no name from a rules file matches."""

_HOST_NAME: Final = re.compile(r"[\w.-]+|\[[\w.:]+\]", re.ASCII)

_STRING: Final = "tag:yaml.org,2002:str"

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
    from_: str = ""
    to: str = ""
    port: str = ""
    hello: str = ""
    username: str = field(default="", repr=False)
    password: str = field(default="", repr=False)


@dataclass(frozen=True, slots=True)
class Destination:
    """A receiver. Its `name` is its kind, with a number from the second of that kind on.

    `variant` numbers those that differ only in their headers, such as a tenant's name.
    `is_saved` marks an address that came through the API. Its requests follow no redirect
    and reach no metadata service, and its errors never quote the receiver.
    """

    kind: str
    name: str
    settings: _Settings
    variant: int = 0
    is_saved: bool = False

    @property
    def traits(self) -> Kind:
        return KINDS[self.kind]

    @property
    def id(self) -> str:
        """A key that is the same when the destinations are reordered."""
        identity = repr((self.kind, self.settings.url, self.settings.environment))
        identity += self.settings.to + str(self.variant or "")
        return hashlib.sha256(identity.encode()).hexdigest()[:16]

    @property
    def role(self) -> str:
        """A key that a destination shares with those that may take over its backlog."""
        return f"{'saved' if self.is_saved else self.kind} {self.settings.environment}"

    @property
    def endpoint(self) -> str:
        """The URL to which requests are sent."""
        return self.traits.endpoint(self.settings.url)

    @property
    def host(self) -> str:
        """The host and any port, which are the only parts of the URL that may be shown."""
        return origin_of(self.settings.url).partition("://")[2]

    @property
    def title(self) -> str:
        return f"{self.name} ({origin_of(self.settings.url)})"

    def is_twin_of(self, other: "Destination") -> bool:
        """Return whether both have one address, whatever their kinds and credentials."""
        return any(
            _address(kind, self.settings.url) == _address(kind, other.settings.url)
            for kind in {self.kind, other.kind}
        )

    def posts_like(self, twin: "Destination") -> bool:
        """Return whether a twin has the same kind, and the same credentials in its URL."""
        own, other = urlsplit(self.endpoint), urlsplit(twin.endpoint)
        return self.kind == twin.kind and (
            (own.username, own.password, own.query)
            == (other.username, other.password, other.query)
        )

    def payload(
        self, batch: Sequence[Notification], page_url: str, now_ns: int
    ) -> object:
        """Return the body of a request, without secrets. A webhook gets one notification."""
        batch = [masked(each) for each in batch]
        return self.traits.payload(Delivery(batch, page_url, self.settings.url, now_ns))


@lru_cache(maxsize=8 * MAX_DESTINATIONS)  # Routing compares them for each notification.
def _address(kind: str, url: str) -> str:
    """Return a secret key that is the same for different spellings of `url`."""
    parts = urlsplit(KINDS[kind].endpoint(url) if kind == "discord" else url)
    port = parts.port or {"http": 80, "https": 443}.get(parts.scheme)
    query = parts.query.split("&")
    if kind == "ntfy":
        query = [each for each in query if not each.startswith("auth=")]
    path = parts.path.rstrip("/")
    return f"{parts.scheme} {parts.hostname} {port} {path} {'&'.join(query)}"


def saved_destination(kind: str, name: str, url: str) -> Destination:
    """Validate `url` like that of a rules file, or raise `ValueError`."""
    settings = _validated(KINDS[kind], _Settings(url=url))
    return Destination(kind, name, settings, is_saved=True)


def environment_of(labels: Mapping[str, str]) -> str:
    return next((labels[name] for name in _ENVIRONMENT_LABELS if name in labels), "")


def recipients(
    destinations: Sequence[Destination], environment: str
) -> list[Destination]:
    """Return the destinations of a notification.

    One without an environment may concern any, so a rules file always has a destination
    for it. Saved destinations do not affect the file's, and get what their twins do not.
    """
    of_file = [each for each in destinations if not each.is_saved]
    own = [each for each in of_file if each.settings.environment in ("", environment)]
    chosen = own if own or environment else of_file
    saved = (each for each in destinations if each.is_saved)
    return chosen + [each for each in saved if not any(map(each.is_twin_of, chosen))]


def read_destinations(
    source: YamlDocument, expander: ReferenceExpander | None
) -> tuple[list[Destination], list[str]]:
    """Return the destinations of a rules file, and warnings about their empty values.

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
    for kind, node, settings, gaps in _definitions(source, reader, expander):
        addresses = settings.url + settings.proxy_url + settings.from_ + settings.to
        cause = f" ({'; '.join(gaps)})" if gaps else ""
        if not settings.url:
            warnings.append(
                f"{source.place(node)}{kind} is empty{cause}, so nothing is sent there"
            )
            continue
        warnings += (f"{source.place(node)}{kind}: {gap}" for gap in gaps)
        if expander or "${" not in addresses + settings.port + settings.hello:
            counts[kind] += 1
            name = kind if counts[kind] == 1 else f"{kind}-{counts[kind]}"
            try:
                destination = Destination(kind, name, _validated(KINDS[kind], settings))
                if expander and settings.tls != ClientTlsSettings():
                    settings.tls.context()
            except (ValueError, ConfigError) as error:
                raise source.error(node, f"{kind}: {error}{cause}") from error
            while (twin := found.get(destination.id)) and (
                twin.settings.headers != destination.settings.headers
            ):
                destination = replace(destination, variant=twin.variant + 1)
            found.setdefault(destination.id, destination)
        if len(found) > MAX_DESTINATIONS:
            raise source.error(node, f"more than {MAX_DESTINATIONS} destinations")
    return list(found.values()), list(dict.fromkeys(warnings))


def _definitions(
    source: YamlDocument, reader: SettingsReader, expander: ReferenceExpander | None
) -> Iterator[tuple[str, yaml.Node, _Settings, list[str]]]:
    """Yield each destination's settings, with the reasons why some of them are empty."""
    empty = expander.empty if expander else []
    for kind, node in _nodes(source, reader):
        if _has_scalar_headers(node):
            # The reader's message would quote the value.
            raise source.error(node, f"{kind}.headers: expected {{NAME: VALUE}}")
        settings = _read_settings(source, reader, kind, node)
        gaps = [*dict.fromkeys(empty), *_swallowed(node)]
        empty.clear()
        if not gaps and bool(settings.username) != bool(settings.password):
            gaps = ["only one of username and password is set"]
        # A server accepts or rejects each recipient, so each is a separate destination.
        addresses = [] if "${" in settings.to else split_mailboxes(settings.to)
        for address in addresses or [settings.to]:
            yield kind, node, replace(settings, to=address), gaps


def _swallowed(node: yaml.Node, *, are_headers: bool = False) -> Iterator[str]:
    """Describe the secrets that YAML has read as a tag, an anchor or a comment."""
    for key, value in node.value if isinstance(node, yaml.MappingNode) else ():
        if key.value == "headers":
            yield from _swallowed(value, are_headers=True)
        elif are_headers or key.value in ("username", "password"):
            is_plain = isinstance(value, yaml.ScalarNode) and not value.style
            if is_plain and (not value.value or value.tag.startswith("!")):
                yield (
                    f"{key.value} is empty or incomplete; "
                    "put it in quotes if it starts with !, & or #"
                )


def _nodes(
    source: YamlDocument, reader: SettingsReader
) -> Iterator[tuple[str, yaml.Node]]:
    for key, value in source.root.value if source.root else ():
        if (kind := key.value) in KINDS:
            node = reader.included(value, kind)
            is_list = isinstance(node, yaml.SequenceNode)
            for item in (node.value or [_empty(node)]) if is_list else [node]:
                yield kind, _empty(item) if source.is_null(item) else item


def _empty(node: yaml.Node) -> yaml.Node:
    return yaml.ScalarNode(_STRING, "", node.start_mark, node.end_mark)


def _has_scalar_headers(node: yaml.Node) -> bool:
    return isinstance(node, yaml.MappingNode) and any(
        key.value == "headers"
        and value.tag == _STRING
        and not str(value.value).startswith("${")
        for key, value in node.value
    )


def _read_settings(
    source: YamlDocument, reader: SettingsReader, kind: str, node: yaml.Node
) -> _Settings:
    def joined(value: yaml.Node) -> yaml.Node:
        items = reader.included(value, f"{kind}.to")
        if not isinstance(items, yaml.SequenceNode):
            return value
        text = ", ".join(source.text(each, f"{kind}.to") for each in items.value)
        return yaml.ScalarNode(_STRING, text, value.start_mark)

    if isinstance(node, yaml.MappingNode):
        pairs = [(k, joined(v) if k.value == "to" else v) for k, v in node.value]
    else:
        pairs = [(yaml.ScalarNode(_STRING, "url", node.start_mark), node)]
    mapping = yaml.MappingNode("tag:yaml.org,2002:map", pairs, node.start_mark)
    settings = reader.read(_Settings, mapping, kind)
    return replace(settings, url=settings.url.strip())


def _validated(kind: Kind, settings: _Settings) -> _Settings:
    # No message quotes a URL, because it may contain a secret.
    if kind.protocol == "smtp":
        return _validated_email(settings)
    if settings.from_ or settings.to or settings.username or settings.password:
        raise ValueError("from, to, username and password apply only to email")
    if settings.port or settings.hello:
        raise ValueError(
            "port and hello apply only to email; a port belongs in the URL"
        )
    if re.search(r"[\s,;]https?://", settings.url):
        raise ValueError(
            "expected one URL; write several as a list, such as [URL, URL]"
        )
    if not _is_url(settings.url):
        raise ValueError("expected an HTTP URL such as http://127.0.0.1:9000/alerts")
    if settings.proxy_url and not _is_url(settings.proxy_url):
        raise ValueError("proxy_url: expected a URL such as http://proxy:3128")
    settings.tls.check_encryption(is_encrypted=urlsplit(settings.url).scheme == "https")
    url = kind.normalise_url(settings.url)
    return replace(settings, url=url, headers=validate_headers(settings.headers))


def _validated_email(settings: _Settings) -> _Settings:
    url = settings.url if "://" in settings.url else f"smtp://{settings.url}"
    if not _is_url(url, "smtp") or "@" in url:
        raise ValueError(
            "expected smtp://HOST:PORT or smtps://HOST:PORT; "
            "credentials belong in username and password"
        )
    parse_mailbox(settings.from_, "from")
    recipient = parse_mailbox(settings.to, "to").address
    if settings.hello and not _HOST_NAME.fullmatch(settings.hello):
        raise ValueError("hello: expected a host name such as stack.example.com")
    if settings.headers or settings.proxy_url or settings.tls.server_name_override:
        raise ValueError(
            "headers, proxy_url and tls.server_name_override apply only to HTTP"
        )
    credentials = settings.username + settings.password
    if credentials and settings.tls.insecure:
        raise ValueError("credentials are only sent over TLS; remove tls.insecure")
    return replace(settings, url=with_port(url, settings.port.strip()), to=recipient)


def _is_url(text: str, scheme: str = "http") -> bool:
    try:
        parts = urlsplit(text)
        _ = parts.port
    except ValueError:
        return False
    return parts.scheme in (scheme, f"{scheme}s") and bool(parts.hostname)

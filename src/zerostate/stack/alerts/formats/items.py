"""The text and links that people read about each notification, shortened to fit a message."""

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple
from urllib.parse import quote

from zerostate._base.control_characters import COLOUR_CODE, escape
from zerostate._base.redaction.messages import without_secrets
from zerostate.stack.alerts.notifications import (
    INCIDENT,
    NAME_LABEL,
    UPDATES,
    Notification,
    in_environment,
    link_of,
    when_fired,
)

MAX_ITEMS: Final = 10
"""Maximum number of notifications that a message shows. It counts the others."""

_MAX_DESCRIPTION_CHARS: Final = 2_000
"""A description holds the instructions of a rule's author, so it gets more room."""

_MAX_SECTION_CHARS: Final = 590

_BRIEF_SECTION_CHARS: Final = 200
"""The limit in a message that would otherwise be too long. It includes an incident's title."""

_MAX_RUNBOOK_CHARS: Final = 1_000
"""A longer address would leave no room for the text in the smallest message."""

_SERVICE_LABELS: Final = ("service", "resource.service.name", "service.name")

_WHITE_SPACE: Final = "\n\t\u00a0\u202f\u3000"
"""Unprintable by Python's definition, but usual in prose."""

_WEB_ADDRESS: Final = re.compile(r"https?://([\w.-]+)(:\d+)?([/?#].*)?", re.ASCII)

_URL_PUNCTUATION: Final = "%/:?#&=+,;@!$"
"""What stays unencoded in a runbook's address. None of it ends a link in any chat."""


class Link(NamedTuple):
    text: str
    url: str


class Item(NamedTuple):
    """A notification as plain text, with its page in the web UI and any runbook."""

    sections: tuple[str, ...]
    url: str
    runbook: Link | None = None

    @property
    def text(self) -> str:
        return "\n".join(self.sections)

    @property
    def links(self) -> list[Link]:
        page = Link("Open in ZeroState", self.url)
        return [page, self.runbook] if self.runbook else [page]


def fitted_items(
    batch: Sequence[Notification],
    page_url: str,
    fits: Callable[[Sequence[Item]], bool],
) -> list[Item]:
    """Return the most complete items that fit, or else the briefest."""
    items: list[Item] = []
    for items in _versions(batch, page_url):
        if fits(items):
            break
    return items


def truncated(text: str, max_chars: int) -> str:
    return f"{text[:max_chars]}…" if len(text) > max_chars else text


def _versions(batch: Sequence[Notification], page_url: str) -> Iterator[list[Item]]:
    """Yield the items of a message, first shortened and then reduced in number."""
    overview = f"{page_url}/alerts"
    whole = [_item(each, page_url) for each in batch[:MAX_ITEMS]]

    def version(items: Sequence[Item], max_chars: int) -> list[Item]:
        shown = [_shortened(each, max_chars) for each in items]
        if more := len(batch) - len(items):
            shown.append(Item((f"… and {more:,} more",), overview))
        return shown

    for count in range(len(whole), 0, -1):
        yield version(whole[:count], _MAX_DESCRIPTION_CHARS)
        yield version(whole[:count], _MAX_SECTION_CHARS)
        yield version(whole[:count], _BRIEF_SECTION_CHARS)
    # A link contains the labels of its alert, so it can be too long by itself.
    first = whole[0]._replace(url=overview)
    yield version([first], _BRIEF_SECTION_CHARS)
    yield version([Item((first.text,), overview)], _BRIEF_SECTION_CHARS)


def _shortened(item: Item, max_chars: int) -> Item:
    sections = tuple(truncated(each, max_chars) for each in item.sections)
    return item._replace(sections=sections)


def _item(notification: Notification, page_url: str) -> Item:
    sections, runbook = [_section(_summary(notification))], None
    if notification.is_news:
        sections += map(_section, _details(notification))
    elif notification.status == "firing":
        description = notification.annotations.get("description", "")
        sections.append(_section(description, _MAX_DESCRIPTION_CHARS))
        address = notification.annotations.get("runbook_url", "").strip()
        if address and not (runbook := _runbook_link(address)):
            sections.append(_section(f"Runbook: {address}"))
    return Item(tuple(filter(None, sections)), link_of(notification, page_url), runbook)


def _runbook_link(address: str) -> Link | None:
    """Return a link that names its host, because a template may have put span data there."""
    url = quote(address, _URL_PUNCTUATION, errors="replace")
    match = len(url) <= _MAX_RUNBOOK_CHARS and _WEB_ADDRESS.fullmatch(url)
    return Link(f"Runbook at {match[1]}", url) if match else None


def _section(text: str, max_chars: int = _MAX_SECTION_CHARS) -> str:
    """Remove colour codes, and escape other controls and unpaired surrogates."""
    if "\x1b" in text:
        # A code between a name and its value may have hidden a secret from the masking.
        text = without_secrets(COLOUR_CODE.sub("", text))
    plain = text.replace("\r\n", "\n").strip()
    return truncated(escape(plain, keep=_WHITE_SPACE), max_chars)


def _summary(notification: Notification) -> str:
    labels, annotations = dict(notification.labels), notification.annotations
    name = labels.pop(NAME_LABEL, "")
    text = annotations.get("summary", "")
    if name == INCIDENT:
        where = in_environment(labels.get("environment", ""))
        event = "updated" if notification.event in UPDATES else notification.event
        title = f": {annotations['title']}" if "title" in annotations else ""
        text = f"Incident {event}{where}{title}. {text}"
    elif not notification.is_news:
        pairs = ", ".join(f"{key}={value}" for key, value in labels.items())
        title = f"{notification.status.capitalize()}: {name}"
        names = (*map(labels.get, _SERVICE_LABELS), annotations.get("service"))
        if service := next(filter(None, names), ""):
            title += f" in {service}"
        if notification.status == "resolved":
            text = text or annotations.get("description", "")
            text = text and f"When it {when_fired(notification)}: {text}"
        text = "\n".join(filter(None, (title, text, pairs)))
    return text


def _details(notification: Notification) -> tuple[str, ...]:
    """Return the users, reasons and errors of an incident that its summary does not state."""
    annotations = notification.annotations
    reasons = annotations.get("reasons", "").splitlines()
    omitted = [each for each in reasons if each not in annotations["summary"]]
    errors = (f"Error: {each}" for each in annotations.get("errors", "").splitlines())
    return annotations.get("affected", ""), "\n".join(omitted), "\n".join(errors)

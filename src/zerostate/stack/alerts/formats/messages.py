"""The messages that people read, in chats and by email. Only their links are markup."""

import html
import json
import re
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, urlsplit

from zerostate._base.control_characters import escape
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

_MAX_SECTION_CHARS: Final = 590
"""Slack allows 3,000 characters per block, and escaping turns one into at most five."""

_BRIEF_SECTION_CHARS: Final = 200
"""The limit in a message that would otherwise be too long. It includes an incident's title."""

_MAX_SUBJECT_CHARS: Final = 120

_MAX_TEXT_BYTES: Final = 4_000
"""Discord's embeds and Telegram allow 4,096 characters, and ntfy as many bytes."""

_MAX_NTFY_JSON_BYTES: Final = 8_000
"""ntfy reads a request of twice the size of a message."""

_MAX_CARD_BYTES: Final = 20_000
"""Teams allows 28 KB, which includes what a workflow adds to the card."""

_MAX_SLACK_TEXT_CHARS: Final = 40_000

_SERVICE_LABELS: Final = ("service", "resource.service.name", "service.name")

_LINK_TEXT: Final = "Open in ZeroState"

_MENTION_OR_LINK: Final = re.compile(r"@(?=\w)|\](?=[(:])")

_SEPARATOR: Final = "\N{ZERO WIDTH SPACE}"


class _Item(NamedTuple):
    sections: tuple[str, ...]
    url: str

    @property
    def text(self) -> str:
        return "\n".join(self.sections)


def slack_payload(batch: Sequence[Notification], page_url: str) -> dict[str, object]:
    """Build a message whose text repeats its blocks, which compatible chats ignore."""

    def link(item: _Item) -> str:
        return f"<{_escape_html(item.url)}|{_LINK_TEXT}>"

    def render(item: _Item) -> str:
        # Those chats read the text as Markdown, in which a plain @name is a mention.
        text = _MENTION_OR_LINK.sub(rf"\g<0>{_SEPARATOR}", item.text)
        return f"{_escape_html(text)}\n{link(item)}"

    items = _fitted(
        batch, page_url, lambda own: len(_joined(own, render)) <= _MAX_SLACK_TEXT_CHARS
    )
    blocks: list[object] = []
    for item in items:
        for section in map(_escape_html, item.sections):
            plain = {"type": "plain_text", "text": section, "emoji": False}
            blocks.append({"type": "section", "text": plain})
        markup = {"type": "mrkdwn", "text": link(item)}
        blocks.append({"type": "context", "elements": [markup]})
    return {"text": _joined(items, render), "mrkdwn": False, "blocks": blocks}


def discord_payload(batch: Sequence[Notification], page_url: str) -> dict[str, object]:
    def render(item: _Item) -> str:
        # A code block has no markup, except for the backticks that end it.
        text = item.text.replace("`", f"`{_SEPARATOR}")
        return f"```\n{text}\n```\n[{_LINK_TEXT}]({item.url})"

    return {
        "embeds": [{"description": _fitted_text(batch, page_url, render)}],
        "allowed_mentions": {"parse": []},
    }


def telegram_payload(
    batch: Sequence[Notification], page_url: str, bot_url: str
) -> dict[str, object]:
    def render(item: _Item) -> str:
        # Outside code, Telegram turns @name into a mention and /path into a command.
        return f"<code>{_escape_html(item.text)}</code>\n{_escape_html(item.url)}"

    return {
        **dict(parse_qsl(urlsplit(bot_url).query)),
        "text": _fitted_text(batch, page_url, render),
        "parse_mode": "HTML",
        "link_preview_options": {"is_disabled": True},
    }


def teams_payload(batch: Sequence[Notification], page_url: str) -> dict[str, object]:
    def card(items: Sequence[_Item]) -> dict[str, object]:
        body: list[object] = []
        for item in items:
            for line in filter(None, item.text.splitlines()):
                # Unlike a TextBlock, a TextRun is not read as Markdown.
                run = {"type": "TextRun", "text": line}
                body.append({"type": "RichTextBlock", "inlines": [run]})
            link = {"type": "Action.OpenUrl", "title": _LINK_TEXT, "url": item.url}
            body.append({"type": "ActionSet", "actions": [link]})
        return {"type": "AdaptiveCard", "version": "1.2", "body": body}

    items = _fitted(
        batch, page_url, lambda own: len(json.dumps(card(own))) <= _MAX_CARD_BYTES
    )
    attachment = {
        "contentType": "application/vnd.microsoft.card.adaptive",
        "content": card(items),
    }
    return {"type": "message", "attachments": [attachment]}


def ntfy_payload(
    batch: Sequence[Notification], page_url: str, topic_url: str
) -> dict[str, object]:
    def payload(items: Sequence[_Item]) -> dict[str, object]:
        return {
            "topic": urlsplit(topic_url).path.rpartition("/")[2],
            # The default title would show the topic, which serves as a password.
            "title": "ZeroState",
            "message": _joined(items, _plain),
            "click": items[0].url,
        }

    def fits(items: Sequence[_Item]) -> bool:
        is_short = len(_joined(items, _plain).encode()) <= _MAX_TEXT_BYTES
        return is_short and len(json.dumps(payload(items))) <= _MAX_NTFY_JSON_BYTES

    return payload(_fitted(batch, page_url, fits))


def email_payload(batch: Sequence[Notification], page_url: str) -> dict[str, str]:
    items = _items(batch, page_url, MAX_ITEMS, _MAX_SECTION_CHARS)
    sentence = re.split(r"\n|\. ", items[0].text)[0]
    more = f" (and {len(batch) - 1:,} more)" if len(batch) > 1 else ""
    # In a header, "=?" starts an encoded word, which can hide a line break.
    subject = _truncated(escape(sentence).replace("=?", "= ?"), _MAX_SUBJECT_CHARS)
    return {"subject": f"[ZeroState] {subject}{more}", "text": _joined(items, _plain)}


def _plain(item: _Item) -> str:
    return f"{item.text}\n{item.url}"


def _joined(items: Sequence[_Item], render: Callable[[_Item], str]) -> str:
    return "\n\n".join(map(render, items))


def _fitted_text(
    batch: Sequence[Notification], page_url: str, render: Callable[[_Item], str]
) -> str:
    def fits(items: Sequence[_Item]) -> bool:
        return len(_joined(items, render).encode()) <= _MAX_TEXT_BYTES

    return _joined(_fitted(batch, page_url, fits), render)


def _fitted(
    batch: Sequence[Notification],
    page_url: str,
    fits: Callable[[Sequence[_Item]], bool],
) -> list[_Item]:
    """Return the items of a message, shortened and then reduced until they fit."""
    for count in range(MAX_ITEMS, 0, -1):
        for max_chars in (_MAX_SECTION_CHARS, _BRIEF_SECTION_CHARS):
            if fits(items := _items(batch, page_url, count, max_chars)):
                return items
    # A link contains the labels of its alert, so it can be too long by itself.
    items = _items(batch, page_url, 1, _BRIEF_SECTION_CHARS)
    return [_Item(each.sections[:1], f"{page_url}/alerts") for each in items]


def _items(
    batch: Sequence[Notification], page_url: str, count: int, max_chars: int
) -> list[_Item]:
    items = []
    for each in batch[:count]:
        texts = filter(None, (_summary(each), *_details(each)))
        sections = tuple(_truncated(text, max_chars) for text in texts)
        items.append(_Item(sections, link_of(each, page_url)))
    if more := len(batch) - len(items):
        items.append(_Item((f"… and {more:,} more",), f"{page_url}/alerts"))
    return items


def _summary(notification: Notification) -> str:
    labels, annotations = dict(notification.labels), notification.annotations
    name = labels.pop(NAME_LABEL, "")
    text = annotations.get("summary") or annotations.get("description") or ""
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
            text = text and f"When it {when_fired(notification)}: {text}"
        text = "\n".join(filter(None, (title, text, pairs)))
    return text


def _details(notification: Notification) -> tuple[str, ...]:
    """Return the users, reasons and errors of an incident that its summary does not state."""
    annotations = notification.annotations if notification.is_news else {}
    reasons = annotations.get("reasons", "").splitlines()
    omitted = [each for each in reasons if each not in annotations["summary"]]
    errors = (f"Error: {each}" for each in annotations.get("errors", "").splitlines())
    return annotations.get("affected", ""), "\n".join(omitted), "\n".join(errors)


def _truncated(text: str, max_chars: int) -> str:
    """Limit the length of `text`, and replace the unpaired surrogates of span data."""
    if len(text) > max_chars:
        text = f"{text[:max_chars]}…"
    return text.encode(errors="replace").decode()


def _escape_html(text: str) -> str:
    return html.escape(text, quote=False)

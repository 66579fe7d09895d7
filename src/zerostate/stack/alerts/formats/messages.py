"""The messages that people read, in chats and by email. Only their links are markup."""

import html
import json
import re
from collections.abc import Callable, Sequence
from typing import Final
from urllib.parse import parse_qsl, urlsplit

from zerostate._base.control_characters import escape
from zerostate.stack.alerts.formats.items import Item, fitted_items, truncated
from zerostate.stack.alerts.notifications import Notification

_MAX_SUBJECT_CHARS: Final = 120

_MAX_TEXT_BYTES: Final = 4_000
"""Discord's embeds and Telegram allow 4,096 characters, and ntfy as many bytes."""

_MAX_NTFY_JSON_BYTES: Final = 8_000
"""ntfy reads a request of twice the size of a message."""

_MAX_CARD_CHARS: Final = 13_000
"""Teams allows 28 KB. That leaves room for UTF-16, and for what a workflow adds."""

_MAX_CARD_ACTIONS: Final = 6
"""Teams may hide further buttons."""

_MAX_SLACK_BLOCKS: Final = 50
_MAX_SLACK_BLOCK_CHARS: Final = 3_000

_MAX_SLACK_TEXT_CHARS: Final = 12_000
"""Slack documents 40,000, but is known to reject blocks with about 13,000 in total."""

_MENTION_OR_LINK: Final = re.compile(r"@(?=\w)|\](?=[(:])")

_SEPARATOR: Final = "\N{ZERO WIDTH SPACE}"

_BETWEEN_LINKS: Final = " · "


def slack_payload(batch: Sequence[Notification], page_url: str) -> dict[str, object]:
    """Build a message whose text repeats its blocks, which compatible chats ignore."""

    def links(item: Item) -> str:
        markup = (f"<{_escape_html(url)}|{text}>" for text, url in item.links)
        return _BETWEEN_LINKS.join(markup)

    def render(item: Item) -> str:
        # Those chats read the text as Markdown, in which a plain @name is a mention.
        text = _MENTION_OR_LINK.sub(rf"\g<0>{_SEPARATOR}", item.text)
        return f"{_escape_html(text)}\n{links(item)}"

    def fits(items: Sequence[Item]) -> bool:
        texts = [_escape_html(text) for item in items for text in item.sections]
        texts += map(links, items)
        return (
            len(texts) <= _MAX_SLACK_BLOCKS
            and max(map(_utf16_length, texts)) <= _MAX_SLACK_BLOCK_CHARS
            and _utf16_length(_joined(items, render)) <= _MAX_SLACK_TEXT_CHARS
        )

    items = fitted_items(batch, page_url, fits)
    blocks: list[object] = []
    for item in items:
        for section in map(_escape_html, item.sections):
            plain = {"type": "plain_text", "text": section, "emoji": False}
            blocks.append({"type": "section", "text": plain})
        markup = {"type": "mrkdwn", "text": links(item)}
        blocks.append({"type": "context", "elements": [markup]})
    return {"text": _joined(items, render), "mrkdwn": False, "blocks": blocks}


def discord_payload(batch: Sequence[Notification], page_url: str) -> dict[str, object]:
    def render(item: Item) -> str:
        # A code block has no markup, except for the backticks that end it.
        text = item.text.replace("`", f"`{_SEPARATOR}")
        return f"```\n{text}\n```\n{_markdown_links(item)}"

    return {
        "embeds": [{"description": _fitted_text(batch, page_url, render)}],
        "allowed_mentions": {"parse": []},
    }


def telegram_payload(
    batch: Sequence[Notification], page_url: str, bot_url: str
) -> dict[str, object]:
    def render(item: Item) -> str:
        # Outside code, Telegram turns @name into a mention and /path into a command.
        text, links = map(_escape_html, (item.text, _plain_links(item)))
        return f"<code>{text}</code>\n{links}"

    return {
        **dict(parse_qsl(urlsplit(bot_url).query)),
        "text": _fitted_text(batch, page_url, render),
        "parse_mode": "HTML",
        "link_preview_options": {"is_disabled": True},
    }


def teams_payload(batch: Sequence[Notification], page_url: str) -> dict[str, object]:
    items = fitted_items(
        batch, page_url, lambda own: len(json.dumps(_card(own))) <= _MAX_CARD_CHARS
    )
    attachment = {
        "contentType": "application/vnd.microsoft.card.adaptive",
        "content": _card(items),
    }
    return {"type": "message", "attachments": [attachment]}


def _card(items: Sequence[Item]) -> dict[str, object]:
    has_buttons = sum(len(item.links) for item in items) <= _MAX_CARD_ACTIONS
    body: list[object] = []
    for item in items:
        for line in filter(None, item.text.splitlines()):
            # Unlike a TextBlock, a TextRun is not read as Markdown.
            run = {"type": "TextRun", "text": line}
            body.append({"type": "RichTextBlock", "inlines": [run]})
        if has_buttons:
            actions = [
                {"type": "Action.OpenUrl", "title": text, "url": url}
                for text, url in item.links
            ]
            body.append({"type": "ActionSet", "actions": actions})
        else:
            links = _markdown_links(item)
            body.append({"type": "TextBlock", "text": links, "wrap": True})
    return {"type": "AdaptiveCard", "version": "1.2", "body": body}


def ntfy_payload(
    batch: Sequence[Notification], page_url: str, topic_url: str
) -> dict[str, object]:
    def payload(items: Sequence[Item]) -> dict[str, object]:
        return {
            "topic": urlsplit(topic_url).path.rpartition("/")[2],
            # The default title would show the topic, which serves as a password.
            "title": "ZeroState",
            "message": _joined(items, _plain),
            "click": items[0].url,
        }

    def fits(items: Sequence[Item]) -> bool:
        is_short = len(_joined(items, _plain).encode()) <= _MAX_TEXT_BYTES
        return is_short and len(json.dumps(payload(items))) <= _MAX_NTFY_JSON_BYTES

    return payload(fitted_items(batch, page_url, fits))


def email_payload(batch: Sequence[Notification], page_url: str) -> dict[str, str]:
    items = fitted_items(batch, page_url, lambda _: True)
    sentence = re.split(r"\n|\. ", items[0].text)[0]
    more = f" (and {len(batch) - 1:,} more)" if len(batch) > 1 else ""
    # In a header, "=?" starts an encoded word, which can hide a line break.
    subject = truncated(escape(sentence).replace("=?", "= ?"), _MAX_SUBJECT_CHARS)
    return {"subject": f"[ZeroState] {subject}{more}", "text": _joined(items, _plain)}


def _plain(item: Item) -> str:
    return f"{item.text}\n{_plain_links(item)}"


def _plain_links(item: Item) -> str:
    return f"{item.url}\nRunbook: {item.runbook.url}" if item.runbook else item.url


def _markdown_links(item: Item) -> str:
    return _BETWEEN_LINKS.join(f"[{text}]({url})" for text, url in item.links)


def _joined(items: Sequence[Item], render: Callable[[Item], str]) -> str:
    return "\n\n".join(map(render, items))


def _fitted_text(
    batch: Sequence[Notification], page_url: str, render: Callable[[Item], str]
) -> str:
    def fits(items: Sequence[Item]) -> bool:
        return len(_joined(items, render).encode()) <= _MAX_TEXT_BYTES

    return _joined(fitted_items(batch, page_url, fits), render)


def _utf16_length(text: str) -> int:
    """Count an emoji as two characters, as the stricter reading of a limit does."""
    return len(text.encode("utf-16-le")) // 2


def _escape_html(text: str) -> str:
    return html.escape(text, quote=False)

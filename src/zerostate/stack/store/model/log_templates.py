"""Log message templates, such as ``Order {OrderId} was declined``.

.NET and Serilog send the template as the body of a record, and the values as attributes.
Records are stored as sent. `fill_template` displays them, and each backend has SQL
that does the same for searches.
"""

import re
from typing import Final

from zerostate.stack.otlp.log_model import LogRecord
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.trace_analysis.reading.log_fields import OBJECT_START

MAX_TEMPLATE_CHARS: Final = 2_000
"""Longer bodies are left alone and longer values truncated, which bounds the size of a message."""

PLACEHOLDER: Final = r"[{](@?[A-Za-z0-9_.]+)(?:[,:][^{}]*)?[}]"
"""An alignment or a format may follow the name. Neither is applied."""

TOKENS: Final = "[{][{]|" + PLACEHOLDER.replace("(@", "(?:@") + "|[{]|[^{]+"
"""Splits a template into escaped braces, placeholders and text. Valid in RE2."""


def fill_template(record: LogRecord) -> str | None:
    """Return the body with its placeholders filled in, or None if it has none with a value."""
    body = record.body
    if not isinstance(body, str) or "{" not in body or len(body) > MAX_TEMPLATE_CHARS:
        return None
    if OBJECT_START.match(body):
        return None
    values = dict(record.attributes)

    def fill(token: re.Match[str]) -> str:
        name = token[1] or ""
        # The @ of a destructured value is part of its key in .NET, but not in Serilog.
        value = values.get(name, values.get(name.removeprefix("@"))) if name else None
        text = attribute_text(value)
        if len(text) > MAX_TEMPLATE_CHARS:
            return f"{text[:MAX_TEMPLATE_CHARS]}…"
        return token[0] if value is None else text

    filled = re.sub("[{][{]|" + PLACEHOLDER, fill, body)
    return None if filled == body else filled

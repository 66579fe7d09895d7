"""Recognition of JSON in text."""

import json
import re
from typing import Final

MAX_JSON_CHARS: Final = 1 << 24
"""Maximum length of a string treated as JSON. Validation loads the entire document."""

STRING: Final = r'"(?:[^"\\]++|\\.)*+"'
"""Pattern of a string in valid JSON."""

# Numbers are not converted: int() rejects more than 4,300 digits.
DECODER: Final = json.JSONDecoder(parse_int=len, parse_float=len)

starts_like_json: Final = re.compile(r'[ \t\r\n]*+[{\["]').match


def is_json(text: str) -> bool:
    """Return whether `text` is one JSON object, array or string."""
    if len(text) > MAX_JSON_CHARS or not starts_like_json(text):
        return False
    try:
        DECODER.decode(text)
    except (ValueError, RecursionError):
        return False
    return True

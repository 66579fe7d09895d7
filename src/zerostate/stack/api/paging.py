"""Pages of search results: where one ends, and the next begins."""

import re
from typing import Final

from zerostate.errors import InvalidQueryError

_TOKEN: Final = re.compile(r"([0-9]{1,20})-([0-9a-f]{16}|[0-9a-f]{32})", re.ASCII)


def page_fields(
    after: tuple[int, bytes] | None, *, is_partial: bool
) -> dict[str, object]:
    """Return what an answer says about its page.

    Args:
        after: Start and id of the last result, if there may be more.
        is_partial: Whether the search was ended for taking too long.
    """
    fields: dict[str, object] = {}
    if after is not None:
        start_ns, last_id = after
        fields["nextPageToken"] = f"{start_ns}-{last_id.hex()}"
    if is_partial:
        fields["partial"] = True
    return fields


def parse_page_token(given: tuple[str, str] | None) -> tuple[int, bytes] | None:
    """Return where the page before ended, from the name and text of a parameter."""
    if given is None:
        return None
    name, text = given
    token = _TOKEN.fullmatch(text)
    if token is None:
        raise InvalidQueryError(
            f"parameter '{name}' must be a nextPageToken of an earlier answer, "
            f"is {text[:80]!r}"
        )
    return int(token[1]), bytes.fromhex(token[2])

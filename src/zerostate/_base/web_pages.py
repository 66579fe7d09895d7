"""Recognition of a web page in place of the response of an OTLP receiver."""

import codecs
from typing import Final

WEB_PAGE_PROBLEM: Final = (
    "a web page, not an OTLP response; check the endpoint and the credentials"
)


def is_web_page(content_type: str, body: bytes) -> bool:
    """Return whether a response is HTML, such as the sign-in page of a proxy.

    OTLP requires the content type of the request, but lenient receivers respond with text
    or nothing, which many web frameworks label as HTML.
    """
    is_markup = body.removeprefix(codecs.BOM_UTF8).lstrip().startswith(b"<")
    return is_markup and content_type.lower().startswith("text/html")

"""Discovery of the links whose text has a figure, and the values that such a text stands for."""

import re
from dataclasses import dataclass
from decimal import Decimal
from typing import Final, Self

from playwright.sync_api import Page, expect

NUMBER: Final = r"\d[\d,]*(?:\.\d+)?"
DURATION: Final = rf"{NUMBER} (?:ns|µs|ms|s|min|h)(?: \d+ (?:s|min))?"
RATE: Final = rf"{NUMBER}/(?:s|min|h)"

_UNITS_S: Final = {"ns": 1e-9, "µs": 1e-6, "ms": 1e-3, "s": 1, "min": 60, "h": 3600}

_LOADED: Final = '//main[.//h1][not(*[@inert] | .//*[@aria-busy or @class="loading"])]'
"""The router makes the previous view inert until the next one replaces it.

The browser evaluates XPath itself, which is much faster than Playwright's CSS in long lists.
"""

_HAS_NUMBER: Final = re.compile(rf"(?<![\w.]){NUMBER}(?!\w)")
_NAME_OR_TIME: Final = re.compile(
    r"""
    \d{4}-\d\d-\d\d\ \d\d:\d\d[\d:.]*\ UTC(,\ for\ .*)?
    | \d+\ \w+\ ago
    | ^[0-9a-f]{8,32}$  # a trace id
    | ^Partition\ \d+$
    """,
    re.VERBOSE,
)

# Names from telemetry are in `bdi` elements, tooltips in `title` elements, and the HTTP
# status of a trace is a mark in its link.
_READ_LINKS: Final = """links => {
  const textOf = (node) =>
    node.nodeType === Node.TEXT_NODE ? node.data
    : node.matches("bdi, title, .map-name, .trace-link .mark") ? ""
    : [...node.childNodes].map(textOf).join(" ");
  const labelOf = (link) => {
    const cell = link.closest("td, dd");
    if (!cell) return "";
    if (cell.matches("dd")) return cell.previousElementSibling.textContent;
    return cell.closest("table").tHead?.rows[0].cells[cell.cellIndex]?.textContent ?? "";
  };
  // Within the row of a service, its health checks or retries are a span that starts with a rate.
  const groupOf = (link) => {
    const parent = link.parentElement;
    const isSeparate = parent.matches("span") && /^[\\d.,]+[/]/.test(parent.textContent);
    return isSeparate ? parent : link.closest("tr, dl");
  };
  return links.map((link) => ({
    text: textOf(link).replace(/\\s+/g, " ").trim(),
    url: new URL(link.getAttribute("href"), location.href).href,
    label: labelOf(link),
    group: [...(groupOf(link)?.querySelectorAll("a") ?? [])]
      .filter((other) => groupOf(other) === groupOf(link))
      .map((other) => [textOf(other).trim(), other.href]),
    listed: link.closest(".card")?.querySelectorAll(".entries > li").length ?? 0,
  }));
}"""


@dataclass(frozen=True)
class Figure:
    """A link with a number in its text.

    Attributes:
        label: The heading of its column, or its term in a list.
        group: The text and URL of each link that describes the same subject.
        listed: The number of entries in its card.
    """

    text: str
    url: str
    label: str
    group: list[tuple[str, str]]
    listed: int


def wait_until_loaded(page: Page) -> None:
    """Wait until the view and all its sections have their data."""
    expect(page.locator(_LOADED)).to_be_visible()


def linked_figures(page: Page) -> list[Figure]:
    """Return every link of the view that has a number, other than in a name or a time."""
    links = page.locator("main a[href]").evaluate_all(_READ_LINKS)
    return [
        Figure(**link)
        for link in links
        if _HAS_NUMBER.search(_NAME_OR_TIME.sub("", link["text"]))
    ]


@dataclass(frozen=True)
class Rounded:
    """The values that are displayed as one number."""

    low: float
    high: float

    @classmethod
    def parse(cls, text: str, digits: int) -> Self:
        """Read a number that was rounded to `digits` significant digits, or to an integer."""
        value = Decimal(text.replace(",", ""))
        if not value:
            return cls(0, 0)
        # The margin covers the error of floating-point numbers.
        half = 0.500001 * min(1, 10 ** (value.adjusted() + 1 - digits))
        return cls(float(value) - half, float(value) + half)

    def times(self, factor: float) -> Self:
        return type(self)(self.low * factor, self.high * factor)

    def __contains__(self, value: float) -> bool:
        return self.low <= value <= self.high


def per_second(text: str) -> Rounded:
    """Read a rate, such as "5.9/min"."""
    number, unit = text.split("/")
    return Rounded.parse(number, 2).times(1 / _UNITS_S[unit])


def ratio(text: str) -> Rounded:
    """Read a percentage, such as "46.7%"."""
    number = text.removesuffix("%")
    return Rounded.parse(number, 2 if float(number) < 10 else 3).times(0.01)


def seconds(text: str) -> float:
    """Read a duration, such as "1 min 37 s"."""
    words = text.split()
    parts = zip(words[::2], words[1::2], strict=True)
    return sum(float(number) * _UNITS_S[unit] for number, unit in parts)

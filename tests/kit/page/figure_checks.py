"""What each kind of linked figure states about the view that it opens."""

import math
import re
from datetime import datetime
from typing import Final

import httpx
from playwright.sync_api import expect

from kit.page.figures import (
    DURATION,
    NUMBER,
    RATE,
    Figure,
    Rounded,
    per_second,
    ratio,
    seconds,
)
from kit.page.listings import Listings

_RATIO: Final = rf"{NUMBER}%"
_NOUN: Final = "span|failed trace|error group|log record|service|connection|metric"

_SPAN_ERROR: Final = 0.01
_WAIT_ERROR: Final = 0.05
"""The documented accuracy of percentiles. A link starts as far below, so that it misses nothing."""

_ROUNDING_ERROR: Final = 0.01
"""A percentile and the listed durations are each rounded by up to 0.5%."""


class FigureChecks:
    """Assertions that follow figures. The stored spans start at the Unix time `first_s`."""

    def __init__(self, listings: Listings, first_s: float) -> None:
        self._listings, self._first_s = listings, first_s
        self._checks = {
            rf"({NUMBER})(?: of {NUMBER})?": self._count,
            rf"(?:View )?({NUMBER}) (?:{_NOUN})s?": self._count,
            rf"(?:Running|Abandoned) \(({NUMBER})\)": self._count,
            rf"at least ({NUMBER}) (?:{_NOUN})s": self._lower_bound,
            r"(\d+) (?:more )?error groups?, \d+ explained by incidents": self._rest,
            r"(\d+) more error groups?": self._rest,
            rf"({RATE})": self._rate,
            rf"({_RATIO})(?: failed| rejected)?": self._ratio,
            rf"({DURATION})": self._duration,
            rf"({RATE}) · {DURATION}": self._rate,
            rf"({RATE}) · {DURATION} ({_RATIO}) (?:errors|rejected)": self._edge_ratio,
            rf"({RATE}) · (?:p95 ({DURATION})|background)(?: ({_RATIO}))?": self._node,
        }

    def check(self, figure: Figure) -> None:
        """Follow a figure. One of an unknown kind fails."""
        for pattern, check in self._checks.items():
            if match := re.fullmatch(pattern, figure.text):
                check(figure, *match.groups())
                return
        raise AssertionError("unknown kind of figure")

    def _found(self, url: str) -> int:
        return len(self._listings.items(url))

    def _count(self, figure: Figure, count: str) -> None:
        found = self._found(figure.url)
        assert f"{found:,}" == count, f"found {found}"

    def _lower_bound(self, figure: Figure, count: str) -> None:
        found = self._found(figure.url)
        assert found >= int(count.replace(",", "")), f"found {found}"

    def _rest(self, figure: Figure, count: str) -> None:
        """Check the link from a card to all its entries, which counts those that it omits."""
        found = self._found(figure.url)
        assert found == figure.listed + int(count), f"found {found}"

    def _rate(self, figure: Figure, rate: str) -> None:
        found, stated = self._found(figure.url), self._counted(figure, rate)
        assert found in stated, f"found {found}, not {stated}"

    def _counted(self, figure: Figure, rate: str) -> Rounded:
        """Return a rate times the range of its link. Rates omit the time before the first span."""
        params = httpx.URL(figure.url).params
        assert "start" in params, "the range of the link moves, unlike that of the rate"
        start_s, end_s = (
            datetime.fromisoformat(params[name]).timestamp()
            for name in ("start", "end")
        )
        return per_second(rate).times(end_s - max(start_s, self._first_s))

    def _ratio(self, figure: Figure, share: str) -> None:
        found, total = self._found(figure.url), len(self._population(figure))
        assert found in ratio(share).times(total), f"found {found} of {total}"

    def _population(self, figure: Figure) -> list[str]:
        """Return the items of which a figure is a ratio or a percentile."""
        url = httpx.URL(figure.url)
        if "minWaitNano" in url.params:
            return self._listings.items(str(url.copy_remove_param("minWaitNano")))
        totals = [
            address
            for text, address in figure.group
            if re.fullmatch(f"{RATE}|{NUMBER}", text)
        ]
        assert len(totals) == 1, f"{len(totals)} rates or counts beside it"
        return self._listings.items(totals[0])

    def _duration(self, figure: Figure, duration: str) -> None:
        if rank := re.search(r"\bp(\d\d)", figure.label):
            self._percentile(figure, seconds(duration), int(rank[1]))
        elif figure.label.startswith("Oldest"):
            oldest = self._listings.items(figure.url)[0]
            assert oldest == duration, f"the oldest has waited {oldest}"
        elif figure.label.startswith(("This trace", "Baseline")):
            self._operation_total(figure, duration)
        else:
            self._span_duration(figure, duration)

    def _percentile(self, figure: Figure, stated_s: float, rank: int) -> None:
        times_s = sorted(map(seconds, self._population(figure)))
        position = math.ceil(len(times_s) * rank / 100) - 1
        actual_s = times_s[position]
        error = _WAIT_ERROR if figure.label.startswith("Wait") else _SPAN_ERROR
        assert abs(stated_s - actual_s) <= (error + _ROUNDING_ERROR) * actual_s, (
            f"p{rank} of the {len(times_s)} listed is {actual_s} s"
        )
        lowest_s = actual_s * (1 - 2 * error - _ROUNDING_ERROR)
        fewest, most = len(times_s) - position, sum(t >= lowest_s for t in times_s)
        found = self._found(figure.url)
        assert fewest <= found <= most, f"found {found}, not {fewest} to {most}"

    def _span_duration(self, figure: Figure, duration: str) -> None:
        """Check a figure of one span: its duration, or an attribute in nanoseconds."""
        assert "span" in httpx.URL(figure.url).params, "unknown kind of duration"
        detail = self._listings.open(figure.url).get_by_test_id("span-detail")
        expect(detail).to_be_visible()
        text = detail.inner_text()
        spellings = rf"{re.escape(duration)}|{round(seconds(duration) * 1e9)}"
        assert re.search(rf"(?<![\d.])({spellings})\b", text), text

    def _operation_total(self, figure: Figure, duration: str) -> None:
        """Check the time of an operation's spans in a trace. It opens the longest of them."""
        detail = self._listings.open(figure.url).get_by_test_id("span-detail")
        name = detail.locator("bdi").first.text_content()
        url = httpx.URL(figure.url).copy_with(params={"view": "statistics"})
        page = self._listings.open(str(url))
        row = page.get_by_role("row").filter(has=page.get_by_text(name, exact=True))
        shown = row.get_by_role("cell").all_text_contents()
        assert duration in shown, f"the statistics of {name} are {shown}"

    def _edge_ratio(self, figure: Figure, rate: str, share: str) -> None:
        """Check an edge of the graph that has failures or rejections, and opens only those."""
        found = self._found(figure.url)
        total, part = self._counted(figure, rate), ratio(share)
        assert total.low * part.low <= found <= total.high * part.high, f"found {found}"

    def _node(self, figure: Figure, *stated: str | None) -> None:
        """Check a node of the graph. It opens the service's row, whose figures are links."""
        url = httpx.URL(figure.url).copy_remove_param("table")
        name = url.params["focus"].removeprefix("service:")
        page = self._listings.open(str(url))
        row = page.locator(".service-tables tbody tr").filter(
            has=page.get_by_role("link", name=name, exact=True)
        )
        shown = row.get_by_role("link").all_text_contents()
        assert set(filter(None, stated)) <= set(shown), f"its row has {shown}"

"""Browser tests of the charts and footnotes that several views share."""

import pytest
from playwright.sync_api import Page, expect

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

_DRAW_LABELS = """async lane => {
  const { timeChart } = await import("/static/base/chart.js");
  const labels = [];
  CanvasRenderingContext2D.prototype.fillText = function (text, x) {
    const size = this.measureText(text);
    const [left, right] = [x - size.actualBoundingBoxLeft, x + size.actualBoundingBoxRight];
    labels.push({ text, fits: left >= 0 && right <= this.canvas.width });
  };
  const series = [{ label: "a", values: [1, 990] }];
  const unit = () => ({ size: 1, suffix: " ms" });
  document.body.append(
    timeChart({ title: "", timesS: [0, 60], endS: 120, series, format: String, unit, lane }),
  );
  while (!labels.length) await new Promise(requestAnimationFrame);
  return labels;
}"""

_DRAW_FIGURE = """async outcome => {
  const { inexactNote, traceLink } = await import("/static/services/figure_links.js");
  const figures = { traces: { all: "{}", failed: "{}", inexact: { failed: "A caveat." } } };
  const card = document.body.appendChild(document.createElement("div"));
  card.append(traceLink("1", figures, outcome, () => "/"), ...inexactNote([figures]));
}"""


@pytest.mark.parametrize("lane", [None, "last"])
def test_axis_labels_are_not_clipped(page: Page, ui: str, lane: str | None) -> None:
    page.goto(f"{ui}/about")

    labels = page.evaluate(_DRAW_LABELS, lane)

    assert "1,000 ms" in [each["text"] for each in labels]
    assert [each["text"] for each in labels if not each["fits"]] == []


@pytest.mark.parametrize("outcome", ["all", "failed"])
def test_footnote_needs_a_starred_figure(page: Page, ui: str, outcome: str) -> None:
    page.goto(f"{ui}/about")

    page.evaluate(_DRAW_FIGURE, outcome)

    expect(page.get_by_text("A caveat.")).to_be_visible(visible=outcome == "failed")

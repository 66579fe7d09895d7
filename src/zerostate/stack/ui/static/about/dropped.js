// @ts-check
// Table of the spans most recently dropped by pipelines.

/** @import { DroppedSpan } from "../../responses.js" */
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { dateMinute } from "../base/format.js";
import { dropReason } from "./labels.js";

/** Rows rendered before "Show more" is clicked. */
const FIRST_ROWS = 20;

/**
 * @param {DroppedSpan[]} spans Newest first.
 * @returns {Node[]} Empty if no spans were dropped.
 */
export function droppedSpans(spans) {
  if (!spans.length) return [];
  const body = h("tbody", {}, ...spans.slice(0, FIRST_ROWS).map(row));
  const rest = spans.slice(FIRST_ROWS);
  const more = h("button", { type: "button" }, `Show ${rest.length} more`);
  more.addEventListener("click", () => {
    body.append(...rest.map(row));
    more.remove();
  });
  return [
    h(
      "section",
      { class: "card" },
      h("h2", {}, "Dropped spans ", h("small", {}, "newest first")),
      h(
        "div",
        { class: "scroll" },
        h(
          "table",
          { class: "data blocks" },
          h(
            "thead",
            {},
            h(
              "tr",
              {},
              ...["Span", "Service", "Reason", "Time", "Trace"].map((name) =>
                h("th", { scope: "col" }, name),
              ),
            ),
          ),
          body,
        ),
      ),
      rest.length > 0 && more,
    ),
  ];
}

/** @param {DroppedSpan} span */
function row(span) {
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, untrustedName(span.name)),
    h("td", { "data-label": "Service" }, untrustedText(span.service)),
    h("td", { "data-label": "Reason" }, untrustedText(dropReason(span))),
    h("td", { "data-label": "Time" }, dateMinute(BigInt(span.timeNs))),
    // Other spans of the trace may still be stored.
    h(
      "td",
      { "data-label": "Trace" },
      h("a", { href: `/trace/${span.traceId}`, "data-nav": true }, span.traceId.slice(0, 16)),
    ),
  );
}

// @ts-check
// Time ranges and the range picker. A URL has either a relative range (`lookback=1h`) or an
// absolute one (`start=…&end=…`).

/** @import { Page } from "./page.js" */
import { afterPaint, h } from "./dom.js";

export const LOOKBACKS = /** @type {const} */ ([
  ["15m", "15 minutes", 15 * 60],
  ["1h", "hour", 3600],
  ["6h", "6 hours", 6 * 3600],
  ["24h", "24 hours", 24 * 3600],
  ["7d", "7 days", 7 * 86_400],
  ["30d", "30 days", 30 * 86_400],
]);
export const DEFAULT_LOOKBACK = "1h";

/**
 * @typedef {object} TimeRange
 * @property {number} startMs Since the Unix epoch.
 * @property {number} endMs
 * @property {string} lookback A key of `LOOKBACKS`; empty for an absolute range.
 * @property {string} [environment] Set only by the Overview and the service views, which filter by it.
 */

/**
 * @param {URLSearchParams} params
 * @param {number} nowMs
 * @returns {TimeRange}
 */
export function readRange(params, nowMs) {
  const [startMs, endMs] = ["start", "end"].map((name) => Date.parse(params.get(name) ?? ""));
  if (startMs < endMs) return { startMs, endMs, lookback: "" };
  const requested = params.get("lookback");
  const known =
    LOOKBACKS.find(([key]) => key === requested) ??
    LOOKBACKS.find(([key]) => key === DEFAULT_LOOKBACK);
  const [lookback, , lengthS] = /** @type {typeof LOOKBACKS[number]} */ (known);
  // Results are stored by minute, so a part of one would be counted from its spans.
  const firstMinute = Math.floor((nowMs - lengthS * 1000) / 60_000);
  return { startMs: firstMinute * 60_000, endMs: nowMs, lookback };
}

/**
 * @param {TimeRange} range
 * @returns {Record<string, string>} URL parameters for `readRange`.
 */
export function rangeParams({ startMs, endMs, lookback }) {
  if (lookback) return { lookback };
  return { start: new Date(startMs).toISOString(), end: new Date(endMs).toISOString() };
}

/**
 * Build a URL, omitting empty parameters.
 *
 * @param {string} path
 * @param {Record<string, string | number | null | undefined>} params
 */
export function buildUrl(path, params) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    if (value !== "" && value !== null && value !== undefined) query.set(name, String(value));
  }
  return query.size ? `${path}?${query}` : path;
}

/**
 * Render the time range picker and time zone. A change reloads the view with the new range.
 *
 * @param {Page} page
 * @param {TimeRange} range
 */
export function rangePicker(page, range) {
  /** @param {TimeRange} next */
  const go = (next) => {
    if (page.signal.aborted) return;
    const url = new URL(page.url);
    for (const name of ["start", "end", "lookback"]) url.searchParams.delete(name);
    for (const [name, value] of Object.entries(rangeParams(next)))
      url.searchParams.set(name, value);
    page.navigate(url.href);
  };
  const fixed = !range.lookback;
  const lookback = h(
    "select",
    { "aria-label": "Time range" },
    ...LOOKBACKS.map(([key, label]) =>
      h("option", { value: key, selected: key === range.lookback }, `Last ${label}`),
    ),
    h("option", { value: "", selected: fixed }, "Custom range"),
  );
  // Date inputs and the time zone name load the browser's locale data, which takes as long as
  // rendering a view, so both are deferred.
  const fields = h("span", { class: "range-ends", hidden: true });
  const showEnds = () => {
    if (fields.hidden) fields.append(...endFields(range, go));
    fields.hidden = false;
  };
  if (fixed) showEnds();
  lookback.addEventListener("change", () => {
    if (lookback.value) go({ ...range, lookback: lookback.value });
    else showEnds();
  });
  const zone = h("small", { class: "time-zone" });
  void afterPaint().then(() => zone.append(Intl.DateTimeFormat().resolvedOptions().timeZone));
  return h("div", { class: "range" }, lookback, fields, zone);
}

/**
 * @param {TimeRange} range
 * @param {(next: TimeRange) => void} go
 */
function endFields(range, go) {
  const ends = [range.startMs, range.endMs].map((atMs, index) =>
    h("input", {
      type: "datetime-local",
      step: "1",
      value: localTime(atMs),
      "aria-label": index ? "To" : "From",
    }),
  );
  // Every digit fires a change event, so typed input is applied on Enter or on leaving the fields.
  let isTyping = false;
  let isEdited = false;
  const apply = (/** @type {HTMLInputElement} */ end) => {
    if (!isEdited) return;
    isEdited = false;
    const [startMs, endMs] = ends.map((input) => new Date(input.value).getTime());
    const isOrdered = startMs < endMs;
    for (const input of ends)
      input.setCustomValidity(isOrdered ? "" : "Start time must be before end time.");
    if (isOrdered) go({ startMs, endMs, lookback: "" });
    else end.reportValidity();
  };
  for (const end of ends) {
    end.addEventListener("pointerdown", () => (isTyping = false));
    end.addEventListener("keydown", (event) => {
      isTyping = true;
      if (event.key !== "Enter") return;
      event.preventDefault();
      apply(end);
    });
    end.addEventListener("change", () => {
      isEdited = true;
      if (!isTyping) apply(end);
    });
    end.addEventListener(
      "blur",
      ({ relatedTarget }) => ends.some((input) => input === relatedTarget) || apply(end),
    );
  }
  return [ends[0], " to ", ends[1]];
}

/**
 * @param {number} atMs
 * @returns {string} The value for a `datetime-local` input.
 */
export function localTime(atMs) {
  const date = new Date(atMs);
  return new Date(atMs - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

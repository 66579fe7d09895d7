// @ts-check
// The time that a view looks at: in its address either `lookback=1h`, which moves on, or
// `start=…&end=…`, which stays.

/** @import { Page } from "./page.js" */
import { h, painted } from "./dom.js";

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
 * @property {string} lookback One of `LOOKBACKS`; empty when both ends are fixed.
 */

/**
 * @param {URLSearchParams} params
 * @param {number} nowMs
 * @returns {TimeRange}
 */
export function readRange(params, nowMs) {
  const [startMs, endMs] = ["start", "end"].map((name) => Date.parse(params.get(name) ?? ""));
  if (startMs < endMs) return { startMs, endMs, lookback: "" };
  const wanted = params.get("lookback");
  const known = LOOKBACKS.find(([key]) => key === wanted) ?? LOOKBACKS.find(([key]) => key === DEFAULT_LOOKBACK);
  const [lookback, , lengthS] = /** @type {typeof LOOKBACKS[number]} */ (known);
  return { startMs: nowMs - lengthS * 1000, endMs: nowMs, lookback };
}

/**
 * @param {TimeRange} range
 * @returns {Record<string, string>} What to put into an address, for `readRange`.
 */
export function rangeParams({ startMs, endMs, lookback }) {
  if (lookback) return { lookback };
  return { start: new Date(startMs).toISOString(), end: new Date(endMs).toISOString() };
}

/**
 * An address of this page with other parameters. Those without a value are left out.
 *
 * @param {string} path
 * @param {Record<string, string | number | null | undefined>} params
 */
export function address(path, params) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    if (value !== "" && value !== null && value !== undefined) query.set(name, String(value));
  }
  return query.size ? `${path}?${query}` : path;
}

/**
 * Controls for the range, with the time zone beside them. A change opens the same view at
 * the other range.
 *
 * @param {Page} page
 * @param {TimeRange} range
 */
export function rangePicker(page, range) {
  /** @param {TimeRange} next */
  const go = (next) => {
    const url = new URL(page.url);
    for (const name of ["start", "end", "lookback"]) url.searchParams.delete(name);
    for (const [name, value] of Object.entries(rangeParams(next))) url.searchParams.set(name, value);
    page.navigate(url.href);
  };
  const fixed = !range.lookback;
  const lookback = h(
    "select",
    { "aria-label": "Time range" },
    ...LOOKBACKS.map(([key, label]) => h("option", { value: key, selected: key === range.lookback }, `Last ${label}`)),
    h("option", { value: "", selected: fixed }, "Custom range"),
  );
  // Fields for dates and the name of the time zone make the browser load its locale data. That
  // takes as long as drawing a view, which should not wait for it.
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
  void painted().then(() => zone.append(Intl.DateTimeFormat().resolvedOptions().timeZone));
  return h("div", { class: "range" }, lookback, fields, zone);
}

/**
 * @param {TimeRange} range
 * @param {(next: TimeRange) => void} go
 */
function endFields(range, go) {
  const ends = [range.startMs, range.endMs].map((atMs, index) =>
    h("input", { type: "datetime-local", step: "1", value: localTime(atMs), "aria-label": index ? "To" : "From" }),
  );
  for (const end of ends) {
    end.addEventListener("change", () => {
      const [startMs, endMs] = ends.map((input) => new Date(input.value).getTime());
      const isOrdered = startMs < endMs;
      for (const input of ends) input.setCustomValidity(isOrdered ? "" : "Start time must be before end time.");
      if (isOrdered) go({ startMs, endMs, lookback: "" });
      else end.reportValidity();
    });
  }
  return [ends[0], " to ", ends[1]];
}

/**
 * @param {number} atMs
 * @returns {string} As `datetime-local` wants it.
 */
export function localTime(atMs) {
  const date = new Date(atMs);
  return new Date(atMs - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

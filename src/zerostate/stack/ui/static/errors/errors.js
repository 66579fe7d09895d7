// @ts-check
// Errors view: failed traces, grouped by the origin of their error.

/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
/** @import { ErrorGroup, ErrorGroups } from "./groups.js" */
import { getJson } from "../base/api.js";
import { sparkline } from "../base/chart.js";
import { h, notice, untrustedText } from "../base/dom.js";
import { ago, dateTime, number, percent, shortId } from "../base/format.js";
import { contentUpdate, liveControl } from "../base/live.js";
import { asyncSection, setTitle } from "../base/page.js";
import { buildUrl, rangeParams, rangePicker } from "../base/timerange.js";
import { analysisLoader, refinedSection } from "../findings/refine.js";
import { environmentPicker } from "../services/environment.js";
import { readView, withParams } from "../services/urls.js";
import { countText, impactMark, incompleteNotice, PREFIXES } from "./groups.js";

const MAX_ATTRIBUTES = 3;

/** Minimum difference in share; weaker ones usually only reflect when the error occurred. */
const MIN_DIFFERENCE = 0.5;

/** @param {Page} page */
export function show(page) {
  setTitle("Errors");
  let range = readView(page.url.searchParams);
  const service = page.url.searchParams.get("service") ?? "";
  const filters = rangePicker(page, range);
  filters.prepend(...environmentPicker(page, []));
  const filter = service && h("p", {}, "Service ", untrustedText(service), " · ", h("a", { href: withParams(page.url, { service: "" }), "data-nav": true }, "Show all services"));
  const counts = (/** @type {ErrorGroups} */ { groups }) => String(groups.map(({ id, count }) => [id, count]));
  let shown = "";
  /** @param {ErrorGroups} result */
  const draw = (result) => {
    shown = counts(result);
    if (!result.groups.length) return [notice("empty", "No errors in this time range", h("p", {}, "Try a wider range.")), ...incompleteNotice(result)];
    const selected = new URL(location.href).searchParams.get("group");
    const isEstimated = result.groups.some(({ precision }) => precision === "estimated");
    return [
      h("div", { class: "card error-groups" }, ...result.groups.map((group) => entry(page, range, group, group.id === selected))),
      h("p", { class: "hint" }, "Each failed trace counts once, at the origin of its error. Times and versions refer to this time range.", isEstimated && " ≈ marks an estimate."),
      ...incompleteNotice(result),
    ];
  };
  const content = refinedSection(page, analysisLoader("errors", range, page.signal, service), draw);
  const reload = async () => {
    const current = readView(page.url.searchParams);
    const result = await analysisLoader("errors", current, page.signal, service)(false);
    return contentUpdate(content, counts(result) !== shown, () => {
      range = current;
      return draw(result);
    });
  };
  page.view.replaceChildren(h("div", { class: "view-head" }, h("h1", {}, "Errors"), range.lookback && liveControl(page, reload), filters, filter), content);
}

/**
 * @param {Page} page
 * @param {TimeRange} range
 * @param {ErrorGroup} group
 * @param {boolean} isOpen
 */
function entry(page, range, group, isOpen) {
  const [firstNs, lastNs] = [group.firstSeenUnixNano, group.lastSeenUnixNano].map(BigInt);
  /** @type {(term: string, value: Node | string, title?: string) => HTMLElement} */
  const fact = (term, value, title) => h("span", { class: "error-fact", title }, h("small", {}, term), value);
  const summary = h(
    "summary",
    {},
    h("span", { class: "error-name" }, h("b", {}, untrustedText(group.title)), " ", impactMark(group), h("span", { class: "evidence clamped" }, untrustedText(group.operation), group.message && " – ", group.message && untrustedText(group.message))),
    fact("Traces", countText(group)),
    sparkline(group.trend, `Trend: peak ${number(Math.round(Math.max(...group.trend)))}`, group.impact === "request" ? "bad" : "quiet"),
    fact("First seen", PREFIXES[group.precision] + ago(firstNs, Date.now()), dateTime(firstNs)),
    fact("Last seen", ago(lastNs, Date.now()), dateTime(lastNs)),
    fact("First version", untrustedText(group.firstVersion && group.reportedBy !== group.service ? `${group.reportedBy} ${group.firstVersion}` : group.firstVersion, "", "unknown")),
  );
  const details = h("details", { "data-testid": "error-group", open: isOpen }, summary);
  details.addEventListener("toggle", () => {
    if (page.signal.aborted) return;
    const url = new URL(location.href);
    if (details.open || url.searchParams.get("group") === group.id) history.replaceState(null, "", withParams(url, { group: details.open ? group.id : "" }));
    if (!details.open) return;
    if (details.children.length === 1) details.append(body(page, range, group));
    details.scrollIntoView({ block: "nearest" });
  });
  return details;
}

/**
 * @param {Page} page
 * @param {TimeRange} range
 * @param {ErrorGroup} group
 */
function body(page, range, { frames, samples, traceql }) {
  const traces = samples.map(({ traceId, spanId, startTimeUnixNano }) =>
    h("li", {}, h("a", { class: "mono", href: `/trace/${traceId}?span=${spanId}`, "data-nav": true }, shortId(traceId)), ` ${dateTime(BigInt(startTimeUnixNano))}`),
  );
  const search = h("a", { href: buildUrl("/search", { traceql, ...rangeParams(range) }), "data-nav": true }, "Search for similar traces");
  const [start, end] = [range.startMs, range.endMs].map((ms) => new Date(ms).toISOString());
  const comparison = getJson(buildUrl("/api/zs/compare", { selection: traceql, start, end }), page.signal);
  return h(
    "div",
    { class: "error-body" },
    frames.length > 0 && h("section", {}, h("h2", {}, "Application frames"), h("ol", { class: "mono" }, ...frames.map((frame) => h("li", {}, untrustedText(frame))))),
    h("section", {}, h("h2", {}, "Distinguishing attributes"), asyncSection(page, comparison, drawAttributes)),
    h("section", {}, h("h2", {}, "Sample traces"), h("ul", {}, ...traces), search),
  );
}

/** @param {import("../services/comparisons.js").Comparison} comparison */
function drawAttributes({ attributes }) {
  const items = attributes
    .filter(({ restatesSelection, values: [top] }) => !restatesSelection && top.selection.share - top.baseline.share >= MIN_DIFFERENCE)
    .slice(0, MAX_ATTRIBUTES)
    .map(({ attribute, values: [top] }) =>
      h("li", {}, untrustedText(`${attribute} = ${top.value}`, "mono"), h("small", {}, `${percent(top.selection.share)} of these spans, ${percent(top.baseline.share)} of the others`)),
    );
  return [items.length ? h("ul", {}, ...items) : h("p", { class: "nothing" }, "None.")];
}

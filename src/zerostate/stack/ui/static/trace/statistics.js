// @ts-check
// Statistics tab: span metrics grouped by service, operation, kind or attribute.

/** @import { Column, SpanStats } from "./span_stats.js" */
/** @import { Span } from "./model.js" */
/** @import { TraceContext } from "./trace.js" */
import { getJson } from "../base/api.js";
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { duration, number, percent, plural } from "../base/format.js";
import { asyncSection } from "../base/page.js";
import { routePath } from "../base/prefix.js";
import { buildUrl } from "../base/timerange.js";
import { getValues } from "./api.js";
import { COLUMNS, sorted, spanStats } from "./span_stats.js";
import { operationKey } from "./operations.js";

const MAX_ROWS = 500;

const BY = /** @type {const} */ ([
  ["operation", "Operation"],
  ["service", "Service"],
  ["kind", "Kind"],
]);

/** @param {TraceContext} traceContext */
export function draw(traceContext) {
  const { page, trace } = traceContext;
  const params = page.url.searchParams;
  const by = params.get("by") || "operation";
  const isKnown = BY.some(([name]) => name === by);
  const go = (/** @type {string} */ next) =>
    page.navigate(
      buildUrl(`/trace/${trace.traceId}`, {
        view: "statistics",
        by: next,
        sort: params.get("sort"),
      }),
    );
  const tabs = BY.map(([name, label]) =>
    h(
      "a",
      {
        class: "chip",
        href: buildUrl(routePath(page.url), { view: "statistics", by: name }),
        "data-nav": true,
        "aria-current": name === by && "true",
      },
      label,
    ),
  );
  const names = h("datalist", { id: "attribute-names" });
  const attribute = h("input", {
    list: "attribute-names",
    placeholder: "http.request.method",
    spellcheck: "false",
    "aria-label": "Attribute",
    value: isKnown ? "" : by,
  });
  const form = h(
    "form",
    { class: "by-attribute" },
    attribute,
    names,
    h("button", { type: "submit" }, "Group by attribute"),
  );
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    if (attribute.value.trim()) go(attribute.value.trim());
  });
  attribute.addEventListener("focus", () => void suggest(names, page.signal), { once: true });
  const table = asyncSection(page, keys(traceContext, by), (keyOf) => [
    statsTable(traceContext, by, spanStats(trace.spans, keyOf)),
  ]);
  return {
    nodes: [
      h(
        "div",
        { class: "by-line" },
        h("nav", { class: "chips", "aria-label": "Group by" }, ...tabs),
        form,
      ),
      table,
    ],
  };
}

/**
 * @param {TraceContext} traceContext
 * @param {string} by
 * @returns {Promise<(span: Span) => string>} Returns a span's group key.
 */
async function keys({ page, trace }, by) {
  if (by === "service") return (span) => span.service;
  if (by === "kind") return (span) => span.kind;
  if (by === "operation") return operationKey;
  const values = await getValues(trace.traceId, by, page.signal);
  return (span) => String(values.get(span.spanId) ?? "");
}

/**
 * @param {HTMLElement} list
 * @param {AbortSignal} signal
 */
async function suggest(list, signal) {
  const { scopes = [] } = await getJson("/tempo/api/v2/search/tags", signal).catch(() => ({}));
  for (const scope of scopes) {
    if (!["span", "resource"].includes(scope.name)) continue;
    list.append(
      ...(scope.tags ?? []).map((/** @type {string} */ tag) =>
        h("option", { value: `${scope.name}.${tag}` }),
      ),
    );
  }
}

/**
 * @param {TraceContext} traceContext
 * @param {string} by
 * @param {SpanStats[]} figures
 */
function statsTable({ page, trace, colour }, by, figures) {
  const requested = page.url.searchParams.get("sort") ?? "selfNs";
  const isAscending = requested.startsWith("-");
  /** @type {Column} */
  const column =
    [...COLUMNS.map(([name]) => name), /** @type {const} */ ("key")].find(
      (name) => name === requested.replace("-", ""),
    ) ?? "selfNs";
  const allNs = figures.reduce((sum, group) => sum + group.selfNs, 0) || 1;
  const heading = (/** @type {Column} */ name, /** @type {string} */ label) => {
    const isHere = name === column;
    // Names sort ascending by default, numbers descending.
    const next = isHere ? !isAscending : name === "key";
    const url = new URL(page.url);
    url.searchParams.set("sort", `${next ? "-" : ""}${name}`);
    const order = isAscending ? "ascending" : "descending";
    const button = h(
      "button",
      { type: "button", class: "sort", onclick: () => page.navigate(url.href) },
      label,
    );
    return h(
      "th",
      { scope: "col", class: name === "key" ? "" : "n", "aria-sort": isHere && order },
      button,
    );
  };
  const row = (/** @type {SpanStats} */ group) => {
    const share = group.selfNs / allNs;
    const meter = h("i", { class: "self-share" });
    meter.style.setProperty("--share", String(share));
    const href = buildUrl(`/trace/${trace.traceId}`, { span: group.longest.spanId });
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, ...nameOf(by, group, colour)),
      h(
        "td",
        { class: "n" },
        meter,
        h("span", { class: "self-time" }, duration(group.selfNs)),
        h("small", { class: "part-of" }, share < 0.01 ? "<1%" : percent(share)),
      ),
      h("td", { class: "n" }, number(group.spanCount)),
      h("td", { class: group.errorCount ? "n bad" : "n" }, number(group.errorCount)),
      h("td", { class: "n" }, duration(group.minNs)),
      h("td", { class: "n" }, duration(group.medianNs)),
      h(
        "td",
        { class: "n" },
        h("a", { href, "data-nav": true, title: "Open the longest span" }, duration(group.maxNs)),
      ),
      h("td", { class: "n" }, duration(group.totalNs)),
    );
  };
  const label = BY.find(([name]) => name === by)?.[1] ?? by;
  const head = h(
    "tr",
    {},
    heading("key", label),
    ...COLUMNS.map(([name, text]) => heading(name, text)),
  );
  const rest = figures.length - MAX_ROWS;
  return h(
    "div",
    { class: "card scroll", tabindex: 0, role: "region", "aria-label": "Span statistics" },
    h(
      "table",
      { class: "data span-figures" },
      h("thead", {}, head),
      h("tbody", {}, ...sorted(figures, column, isAscending).slice(0, MAX_ROWS).map(row)),
    ),
    rest > 0 &&
      h(
        "p",
        { class: "note" },
        `${plural(rest, "more row")} not shown: sort by another column to see them.`,
      ),
  );
}

/**
 * @param {string} by
 * @param {SpanStats} figures
 * @param {(service: string) => string} colour
 */
function nameOf(by, { key, longest }, colour) {
  const dot = h("i", { class: `dot ${colour(longest.service)}` });
  if (by === "service") return [dot, untrustedText(longest.service)];
  if (by === "operation")
    return [dot, untrustedName(longest.name), " ", untrustedText(longest.service, "aside")];
  return [untrustedText(key, "", "not set")];
}

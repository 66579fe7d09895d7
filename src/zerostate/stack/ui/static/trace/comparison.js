// @ts-check
// Trace comparison view: added, removed, slower and faster operations.

/** @import { Summary } from "../base/api.js" */
/** @import { Page } from "../base/page.js" */
/** @import { Difference } from "./differences.js" */
/** @import { Span, Trace } from "./model.js" */
import { getServices, getSummaries } from "../base/api.js";
import { serviceColours } from "../base/colours.js";
import { h, notice, outside } from "../base/dom.js";
import { dateTime, duration, number, parseTraceId, percent, plural, shortId } from "../base/format.js";
import { failure, setTitle } from "../base/page.js";
import { address } from "../base/timerange.js";
import { getOutline } from "./api.js";
import { alike, differencesOf, summaryNs, usual } from "./differences.js";
import { buildTrace, titleSpan } from "./model.js";
import { operationsOf } from "./operations.js";

/** Baseline candidates must start within this interval of the trace. */
const LOOKBACK_MS = 3_600_000;

/** Maximum number of baseline candidates. */
const MAX_CANDIDATES = 200;

const MAX_ROWS = 400;

/** The summary names at most this many operations, each with at least this share of the difference. */
const MAX_NAMED = 3;
const WORTH_NAMING = 0.05;

const TEXTS = { new: "added", gone: "removed", slower: "slower", faster: "faster", alike: "" };

/** @param {Page} page URL parameters `a` and `b` are the trace IDs; `b` defaults to a typical trace. */
export async function show(page) {
  const params = page.url.searchParams;
  const [a, b] = ["a", "b"].map((name) => parseTraceId(params.get(name) ?? "")?.traceId);
  setTitle("Compare traces");
  if (!a) {
    page.view.replaceChildren(askForTraces(page));
    return;
  }
  page.view.replaceChildren(h("p", { class: "loading" }, "Loading traces…"));
  try {
    const [here, services] = await Promise.all([read(a, page), getServices(page.signal).catch(() => [])]);
    const others = await candidates(here, page);
    const chosen = b ?? usual(others, here.services)?.traceId;
    if (!chosen) {
      page.view.replaceChildren(...alone(here, page));
      return;
    }
    const there = await read(chosen, page);
    if (page.signal.aborted) return;
    if (!b) history.replaceState(null, "", address("/compare", { a: here.traceId, b: chosen }));
    const colour = serviceColours([...services, ...here.services.keys(), ...there.services.keys()]);
    page.view.replaceChildren(...drawn(page, here, there, others, colour));
  } catch (error) {
    if (!page.signal.aborted) page.view.replaceChildren(failure(error, page, "Failed to compare traces"));
  }
}

/**
 * @param {string} traceId
 * @param {Page} page
 */
async function read(traceId, page) {
  return buildTrace(await getOutline(traceId, page.signal));
}

/**
 * @param {Trace} trace
 * @param {Page} page
 */
async function candidates(trace, page) {
  const root = titleSpan(trace);
  if (!root) return [];
  const startMs = Number(trace.startNs / 1_000_000n);
  const query = new URLSearchParams({
    "query.serviceName": root.service,
    "query.operationName": root.name,
    "query.startTimeMin": new Date(startMs - LOOKBACK_MS).toISOString(),
    "query.startTimeMax": new Date(startMs + LOOKBACK_MS).toISOString(),
    "query.searchDepth": String(MAX_CANDIDATES),
  });
  return alike(await getSummaries(query, page.signal), { ...root, traceId: trace.traceId });
}

/** @param {Page} page */
function askForTraces(page) {
  const fields = ["a", "b"].map((name, at) =>
    h("label", {}, at ? "Baseline trace ID (optional) " : "Trace ID ", h("input", { name, class: "mono", spellcheck: "false", required: !at })),
  );
  const form = h("form", { class: "pair-form" }, ...fields, h("button", { type: "submit", class: "primary" }, "Compare"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const given = new FormData(form);
    page.navigate(address("/compare", { a: String(given.get("a")).trim(), b: String(given.get("b")).trim() }));
  });
  return h("section", { class: "card" }, h("h1", {}, "Compare traces"), form);
}

/**
 * @param {Trace} trace
 * @param {Page} page
 */
function alone(trace, page) {
  const text = "No other trace has the same root operation within one hour of this trace. Enter a baseline trace ID.";
  const back = h("a", { href: `/trace/${trace.traceId}`, "data-nav": true }, "Back to trace");
  return [askForTraces(page), notice("empty", "No baseline trace found", h("p", {}, text), h("p", {}, back))];
}

/**
 * @param {Page} page
 * @param {Trace} here
 * @param {Trace} there
 * @param {Summary[]} others
 * @param {(service: string) => string} colour
 */
function drawn(page, here, there, others, colour) {
  const [whole, other] = [operationsOf(here), operationsOf(there)];
  const differences = differencesOf(whole, other);
  const name = titleSpan(here)?.name ?? "";
  const swap = h("a", { href: address("/compare", { a: there.traceId, b: here.traceId }), "data-nav": true }, "Swap");
  const head = h("header", { class: "view-head" }, h("h1", {}, "Compare ", outside(name)), swap);
  const pair = h("div", { class: "cards pair" }, card("This trace", here), card("Baseline", there, chooser(page, here, there, others)));
  return [head, pair, h("p", { class: "where", "data-testid": "difference" }, ...summary(here, there, differences)), table(differences, here, there, colour)];
}

/**
 * @param {string} title
 * @param {Trace} trace
 * @param {HTMLElement | null} [more]
 */
function card(title, trace, more = null) {
  return h(
    "section",
    { class: "card" },
    h("h2", {}, title),
    h("p", {}, h("b", {}, duration(trace.durationNs)), ` · ${plural(trace.spans.length, "span")} · ${plural(trace.errorCount, "error")}`),
    h("p", { class: "aside" }, dateTime(trace.startNs), " · ", h("a", { href: `/trace/${trace.traceId}`, "data-nav": true, class: "mono" }, shortId(trace.traceId))),
    more,
  );
}

/**
 * @param {Page} page
 * @param {Trace} here
 * @param {Trace} there
 * @param {Summary[]} others Shortest first.
 */
function chooser(page, here, there, others) {
  if (!others.length) return null;
  /** @type {Record<number, string>} */
  const special = { [others.length - 1]: "longest", 0: "shortest", [others.length >> 1]: "median" };
  const options = others.map((one, at) => {
    const label = `${duration(summaryNs(one))}${special[at] ? ` (${special[at]})` : ""} · ${shortId(one.traceId)}`;
    return h("option", { value: one.traceId, selected: one.traceId === there.traceId }, label);
  });
  if (!others.some((one) => one.traceId === there.traceId)) {
    options.unshift(h("option", { value: there.traceId, selected: true }, `${shortId(there.traceId)} (selected by ID)`));
  }
  const choose = h("select", { "aria-label": "Baseline trace" }, ...options);
  choose.addEventListener("change", () => page.navigate(address("/compare", { a: here.traceId, b: choose.value })));
  return choose;
}

/**
 * @param {Trace} here
 * @param {Trace} there
 * @param {Difference[]} differences
 */
function summary(here, there, differences) {
  const moreNs = here.durationNs - there.durationNs;
  const text = moreNs ? difference(moreNs, there.durationNs) : "the same time";
  const most = [...differences]
    .filter((one) => one.moreSelfNs * moreNs > 0 && Math.abs(one.moreSelfNs) >= WORTH_NAMING * Math.abs(moreNs))
    .sort((a, b) => Math.abs(b.moreSelfNs) - Math.abs(a.moreSelfNs))
    .slice(0, MAX_NAMED);
  const parts = most.flatMap((one, at) => [at ? ", " : ", mostly due to ", outside(one.service), ": ", outside(one.name), ` (${signed(one.moreSelfNs)})`]);
  return ["This trace took ", h("b", {}, text), ...parts, "."];
}

/**
 * @param {number} moreNs
 * @param {number} thanNs
 */
function difference(moreNs, thanNs) {
  const times = thanNs ? moreNs / thanNs + 1 : 0;
  // A factor is easier to read than a percentage such as 5,421%.
  if (times >= 3) return `${duration(moreNs)} longer (${number(Math.round(times))}×)`;
  const share = thanNs ? ` (${percent(Math.abs(moreNs) / thanNs)})` : "";
  return `${duration(Math.abs(moreNs))}${share} ${moreNs > 0 ? "longer" : "shorter"}`;
}

/** @param {number} ns */
const signed = (ns) => (ns ? `${ns > 0 ? "+" : "−"}${duration(Math.abs(ns))}` : "0");

/**
 * @param {Difference[]} differences
 * @param {Trace} here
 * @param {Trace} there
 * @param {(service: string) => string} colour
 */
function table(differences, here, there, colour) {
  const titles = ["Change", "This trace", "Baseline", "Duration diff", "Self time diff"];
  const head = h("tr", {}, h("th", { scope: "col" }, "Operation"), ...titles.map((one, at) => h("th", { scope: "col", class: at ? "n" : "" }, one)));
  const rows = differences.slice(0, MAX_ROWS).map((one) => {
    const name = h("th", { scope: "row" }, h("i", { class: `dot ${colour(one.service)}` }), outside(one.name), " ", outside(one.service, "aside"));
    name.style.setProperty("--depth", String(Math.min(one.depth, 20)));
    return h(
      "tr",
      { class: `change-${one.change}`, "data-testid": "difference-row" },
      name,
      h("td", { "data-label": titles[0] }, ...marks(one)),
      cell(titles[1], here, one.here),
      cell(titles[2], there, one.there),
      h("td", { class: "n", "data-label": titles[3] }, signed(one.moreNs)),
      h("td", { class: "n", "data-label": titles[4] }, signed(one.moreSelfNs)),
    );
  });
  const rest = differences.length - rows.length;
  return h(
    "div",
    { class: "card scroll", tabindex: 0, role: "region", "aria-label": "Differences by operation" },
    h("table", { class: "data differences blocks" }, h("thead", {}, head), h("tbody", {}, ...rows)),
    rest > 0 && h("p", { class: "note" }, `${plural(rest, "more operation")} not shown.`),
  );
}

/** @param {Difference} difference */
function marks({ change, here, there }) {
  const [failsHere, failsThere] = [Boolean(here?.errorCount), Boolean(there?.errorCount)];
  return [
    TEXTS[change] && h("span", { class: `mark ${change}` }, TEXTS[change]),
    failsHere && !failsThere && h("span", { class: "mark error" }, "new error"),
    here && failsThere && !failsHere && h("span", { class: "mark faster" }, "no error"),
  ];
}

/**
 * @param {string} title Column title.
 * @param {Trace} trace
 * @param {{durationNs: number, spanCount: number, longest: Span | null} | undefined} operation
 */
function cell(title, trace, operation) {
  if (!operation?.longest) return h("td", { class: "n nothing", "data-label": title }, "–");
  const href = address(`/trace/${trace.traceId}`, { span: operation.longest.spanId });
  const times = operation.spanCount > 1 ? ` in ${plural(operation.spanCount, "span")}` : "";
  return h("td", { class: "n", "data-label": title }, h("a", { href, "data-nav": true }, duration(operation.durationNs)), h("small", {}, times));
}

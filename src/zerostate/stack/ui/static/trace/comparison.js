// @ts-check
// Trace comparison view: added, removed, slower and faster operations.

/** @import { Summary } from "../base/api.js" */
/** @import { Page } from "../base/page.js" */
/** @import { Difference } from "./differences.js" */
/** @import { Span, Trace } from "./model.js" */
import { getServices, getSummaries } from "../base/api.js";
import { serviceColours } from "../base/colours.js";
import { h, notice, untrustedName, untrustedText } from "../base/dom.js";
import {
  dateTime,
  duration,
  number,
  parseTraceId,
  percent,
  plural,
  shortId,
} from "../base/format.js";
import { errorNotice, setTitle } from "../base/page.js";
import { withPrefix } from "../base/prefix.js";
import { buildUrl } from "../base/timerange.js";
import { getOutline } from "./api.js";
import { baselineCandidates, defaultBaseline, differencesOf, summaryNs } from "./differences.js";
import { buildTrace, titleSpan } from "./model.js";
import { operationsOf } from "./operations.js";

/** Baseline candidates must start within this interval of the trace. */
const LOOKBACK_MS = 3_600_000;

/** Maximum number of baseline candidates. */
const MAX_CANDIDATES = 200;

const MAX_ROWS = 400;

/** The summary names at most this many operations, each with at least this share of the difference. */
const MAX_NAMED = 3;
const MIN_NAMED_SHARE = 0.05;

const CHANGE_LABELS = {
  new: "added",
  gone: "removed",
  slower: "slower",
  faster: "faster",
  alike: "",
};

/** @param {Page} page URL parameters `a` and `b` are the trace IDs; `b` defaults to a typical trace. */
export async function show(page) {
  const params = page.url.searchParams;
  const [a, b] = ["a", "b"].map((name) => parseTraceId(params.get(name) ?? "")?.traceId);
  setTitle("Compare traces");
  if (!a) {
    page.view.replaceChildren(traceIdForm(page));
    return;
  }
  page.view.replaceChildren(h("p", { class: "loading" }, "Loading traces…"));
  try {
    const [current, services] = await Promise.all([
      read(a, page),
      getServices(page.signal).catch(() => []),
    ]);
    const others = await candidates(current, page);
    const plain = new Map(
      [...current.services].map(([name, count]) => [current.plainNames.get(name) ?? name, count]),
    );
    const chosen = b ?? defaultBaseline(others, plain)?.traceId;
    if (!chosen) {
      page.view.replaceChildren(...noBaseline(current, page));
      return;
    }
    const baseline = await read(chosen, page);
    if (page.signal.aborted) return;
    if (!b)
      history.replaceState(
        null,
        "",
        withPrefix(buildUrl("/compare", { a: current.traceId, b: chosen })),
      );
    const colour = serviceColours([
      ...services,
      ...current.services.keys(),
      ...baseline.services.keys(),
    ]);
    page.view.replaceChildren(...drawComparison(page, current, baseline, others, colour));
  } catch (error) {
    if (!page.signal.aborted)
      page.view.replaceChildren(errorNotice(error, page, "Failed to compare traces"));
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
  const service = trace.plainNames.get(root.service) ?? root.service;
  const query = new URLSearchParams({
    "query.serviceName": service,
    "query.operationName": root.name,
    "query.startTimeMin": new Date(startMs - LOOKBACK_MS).toISOString(),
    "query.startTimeMax": new Date(startMs + LOOKBACK_MS).toISOString(),
    "query.searchDepth": String(MAX_CANDIDATES),
  });
  const found = await getSummaries(query, page.signal);
  // A very large trace has no title, and is compared by its root span.
  return baselineCandidates(
    trace.title ? found : found.map((each) => ({ ...each, title: undefined })),
    { name: trace.title?.name ?? root.name, service, traceId: trace.traceId },
  );
}

/** @param {Page} page */
function traceIdForm(page) {
  const fields = ["a", "b"].map((name, at) =>
    h(
      "label",
      {},
      at ? "Baseline trace ID (optional) " : "Trace ID ",
      h("input", { name, class: "mono", spellcheck: "false", required: !at }),
    ),
  );
  const form = h(
    "form",
    { class: "pair-form" },
    ...fields,
    h("button", { type: "submit", class: "primary" }, "Compare"),
  );
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const formData = new FormData(form);
    page.navigate(
      buildUrl("/compare", {
        a: String(formData.get("a")).trim(),
        b: String(formData.get("b")).trim(),
      }),
    );
  });
  return h("section", { class: "card" }, h("h1", {}, "Compare traces"), form);
}

/**
 * @param {Trace} trace
 * @param {Page} page
 */
function noBaseline(trace, page) {
  const text =
    "No other trace has the same root operation within one hour of this trace. Enter a baseline trace ID.";
  const back = h("a", { href: `/trace/${trace.traceId}`, "data-nav": true }, "Back to trace");
  return [
    traceIdForm(page),
    notice("empty", "No baseline trace found", h("p", {}, text), h("p", {}, back)),
  ];
}

/**
 * @param {Page} page
 * @param {Trace} current
 * @param {Trace} baseline
 * @param {Summary[]} others
 * @param {(service: string) => string} colour
 */
function drawComparison(page, current, baseline, others, colour) {
  const [whole, other] = [operationsOf(current), operationsOf(baseline)];
  const differences = differencesOf(whole, other);
  const name = current.title?.name ?? titleSpan(current)?.name ?? "";
  const swap = h(
    "a",
    { href: buildUrl("/compare", { a: baseline.traceId, b: current.traceId }), "data-nav": true },
    "Swap",
  );
  const head = h(
    "header",
    { class: "view-head" },
    h("h1", {}, "Compare ", untrustedName(name)),
    swap,
  );
  const pair = h(
    "div",
    { class: "cards pair" },
    card("This trace", current),
    card("Baseline", baseline, chooser(page, current, baseline, others)),
  );
  return [
    head,
    pair,
    h(
      "p",
      { class: "where", "data-testid": "difference" },
      ...summary(current, baseline, differences),
    ),
    table(differences, current, baseline, colour),
  ];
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
    h(
      "p",
      {},
      h("b", {}, duration(trace.durationNs)),
      ` · ${plural(trace.spans.length, "span")} · ${plural(trace.errorCount, "error")}`,
    ),
    h(
      "p",
      { class: "aside" },
      dateTime(trace.startNs),
      " · ",
      h(
        "a",
        { href: `/trace/${trace.traceId}`, "data-nav": true, class: "mono" },
        shortId(trace.traceId),
      ),
    ),
    more,
  );
}

/**
 * @param {Page} page
 * @param {Trace} current
 * @param {Trace} baseline
 * @param {Summary[]} others Shortest first.
 */
function chooser(page, current, baseline, others) {
  if (!others.length) return null;
  /** @type {Record<number, string>} */
  const special = { [others.length - 1]: "longest", 0: "shortest", [others.length >> 1]: "median" };
  const options = others.map((item, at) => {
    const label = `${duration(summaryNs(item))}${special[at] ? ` (${special[at]})` : ""} · ${shortId(item.traceId)}`;
    return h("option", { value: item.traceId, selected: item.traceId === baseline.traceId }, label);
  });
  if (!others.some((item) => item.traceId === baseline.traceId)) {
    options.unshift(
      h(
        "option",
        { value: baseline.traceId, selected: true },
        `${shortId(baseline.traceId)} (selected by ID)`,
      ),
    );
  }
  const choose = h("select", { "aria-label": "Baseline trace" }, ...options);
  choose.addEventListener("change", () =>
    page.navigate(buildUrl("/compare", { a: current.traceId, b: choose.value })),
  );
  return choose;
}

/**
 * @param {Trace} current
 * @param {Trace} baseline
 * @param {Difference[]} differences
 */
function summary(current, baseline, differences) {
  const deltaNs = current.durationNs - baseline.durationNs;
  const text = deltaNs ? difference(deltaNs, baseline.durationNs) : "the same time";
  const most = [...differences]
    .filter(
      (item) =>
        item.selfDeltaNs * deltaNs > 0 &&
        Math.abs(item.selfDeltaNs) >= MIN_NAMED_SHARE * Math.abs(deltaNs),
    )
    .sort((a, b) => Math.abs(b.selfDeltaNs) - Math.abs(a.selfDeltaNs))
    .slice(0, MAX_NAMED);
  const parts = most.flatMap((item, at) => [
    at ? ", " : ", mostly due to ",
    untrustedText(item.service),
    ": ",
    untrustedName(item.name),
    ` (${signed(item.selfDeltaNs)})`,
  ]);
  return ["This trace took ", h("b", {}, text), ...parts, "."];
}

/**
 * @param {number} deltaNs
 * @param {number} baselineNs
 */
function difference(deltaNs, baselineNs) {
  const times = baselineNs ? deltaNs / baselineNs + 1 : 0;
  // A factor is easier to read than a percentage such as 5,421%.
  if (times >= 3) return `${duration(deltaNs)} longer (${number(Math.round(times))}×)`;
  const share = baselineNs ? ` (${percent(Math.abs(deltaNs) / baselineNs)})` : "";
  return `${duration(Math.abs(deltaNs))}${share} ${deltaNs > 0 ? "longer" : "shorter"}`;
}

/** @param {number} ns */
const signed = (ns) => (ns ? `${ns > 0 ? "+" : "−"}${duration(Math.abs(ns))}` : "0");

/**
 * @param {Difference[]} differences
 * @param {Trace} current
 * @param {Trace} baseline
 * @param {(service: string) => string} colour
 */
function table(differences, current, baseline, colour) {
  const titles = ["Change", "This trace", "Baseline", "Duration diff", "Self time diff"];
  const head = h(
    "tr",
    {},
    h("th", { scope: "col" }, "Operation"),
    ...titles.map((item, at) => h("th", { scope: "col", class: at ? "n" : "" }, item)),
  );
  const rows = differences.slice(0, MAX_ROWS).map((item) => {
    const name = h(
      "th",
      { scope: "row" },
      h("i", { class: `dot ${colour(item.service)}` }),
      untrustedName(item.name),
      " ",
      untrustedText(item.service, "aside"),
    );
    name.style.setProperty("--depth", String(Math.min(item.depth, 20)));
    return h(
      "tr",
      { class: `change-${item.change}`, "data-testid": "difference-row" },
      name,
      h("td", { "data-label": titles[0] }, ...marks(item)),
      cell(titles[1], current, item.current),
      cell(titles[2], baseline, item.baseline),
      h("td", { class: "n", "data-label": titles[3] }, signed(item.deltaNs)),
      h("td", { class: "n", "data-label": titles[4] }, signed(item.selfDeltaNs)),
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
function marks({ change, current, baseline }) {
  const [currentFailed, baselineFailed] = [
    Boolean(current?.errorCount),
    Boolean(baseline?.errorCount),
  ];
  return [
    CHANGE_LABELS[change] && h("span", { class: `mark ${change}` }, CHANGE_LABELS[change]),
    currentFailed && !baselineFailed && h("span", { class: "mark error" }, "new error"),
    current && baselineFailed && !currentFailed && h("span", { class: "mark faster" }, "no error"),
  ];
}

/**
 * @param {string} title Column title.
 * @param {Trace} trace
 * @param {{durationNs: number, spanCount: number, longest: Span | null} | undefined} operation
 */
function cell(title, trace, operation) {
  if (!operation?.longest) return h("td", { class: "n nothing", "data-label": title }, "–");
  const href = buildUrl(`/trace/${trace.traceId}`, { span: operation.longest.spanId });
  const times = operation.spanCount > 1 ? ` in ${plural(operation.spanCount, "span")}` : "";
  return h(
    "td",
    { class: "n", "data-label": title },
    h("a", { href, "data-nav": true }, duration(operation.durationNs)),
    h("small", {}, times),
  );
}

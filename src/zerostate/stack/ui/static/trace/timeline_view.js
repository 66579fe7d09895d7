// @ts-check
// Timeline tab: waterfall, filters, search, minimap and span details.

/** @import { Filter } from "./filters.js" */
/** @import { Span, Trace } from "./model.js" */
/** @import { CriticalPath } from "./path.js" */
/** @import { Part } from "./zoom.js" */
/** @import { Shown } from "./trace.js" */
import { h } from "../base/dom.js";
import { getContents, getLogs, getMentions } from "./api.js";
import { spanDetail } from "./detail.js";
import { filterParams, fitting, inTreeOrder, named, readFilter, withAncestors } from "./filters.js";
import { Overview } from "./overview.js";
import { Timeline } from "./timeline.js";
import { finder, legend, zoomButtons } from "./tools.js";
import { partText, readPart, within } from "./zoom.js";

/** Debounce delay for the server-side attribute search. */
const PAUSE_MS = 250;

/** @param {Shown} shown */
export function draw({ page, trace, colour, path: whenPath, links }) {
  const { signal } = page;
  const params = page.url.searchParams;
  const side = h("div", { class: "side" });
  const message = h("p", { class: "field-error", role: "status" });
  /** @type {CriticalPath} */
  let path = new Map();
  let filter = readFilter(params);
  /** @type {Span[]} */
  let matches = [];

  const timeline = new Timeline(trace, colour, { onOpen: open, onClose: close, onZoom: zoom }, signal);
  const overview = new Overview(trace, colour, zoom, signal);
  const search = finder(params.get("find") ?? "", { onSearch: find, onStep: step });
  const layout = h("div", { class: "trace-layout" }, h("div", { class: "timeline" }, overview.element, timeline.element), side);

  /** @param {Span} span */
  function open(span) {
    const detail = spanDetail(
      { trace, span, colour: colour(span.service), path: path.get(span), links, contents: getContents(trace, span, signal), logs: getLogs(trace, span, signal) },
      { onClose: close, onSelect: jump },
    );
    side.replaceChildren(detail);
    layout.classList.add("with-detail");
    message.textContent = "";
    remember({ span: span.spanId });
  }
  function close() {
    side.replaceChildren();
    layout.classList.remove("with-detail");
    timeline.select(null);
    remember({ span: null });
    timeline.focus();
  }
  /** @param {string} spanId */
  function jump(spanId) {
    const span = trace.bySpanId.get(spanId);
    if (span) show(span);
    else message.textContent = `Span ${spanId} not found in this trace: it has not been exported yet, or its process crashed.`;
  }
  /** @param {Span} span */
  function show(span, focus = true) {
    open(span);
    timeline.select(span, { focus });
  }
  /** @param {Part} part */
  function zoom(part) {
    const shown = within(part, trace.durationNs);
    timeline.zoom(shown);
    overview.show(shown);
    remember({ part: partText(shown) });
  }
  /** @param {Filter} next */
  function keep(next) {
    filter = next;
    const fits = fitting(trace, filter, path);
    message.textContent = fits?.size === 0 ? "No spans match these filters." : "";
    timeline.keep(fits && withAncestors(fits));
    remember({ service: null, only: null }, filterParams(filter));
  }

  let searching = new AbortController();
  let at = -1;
  /** @param {string} text */
  function find(text) {
    searching.abort();
    searching = new AbortController();
    remember({ find: text });
    const found = text ? named(trace, text) : new Set();
    mark(found);
    if (!text) return;
    search.tell(found.size, false);
    void findValues(text, found, AbortSignal.any([signal, searching.signal]));
  }
  /** @param {Set<Span>} found */
  function mark(found) {
    at = -1;
    matches = inTreeOrder(trace, found);
    timeline.markFound(found);
  }
  /**
   * @param {string} text
   * @param {Set<Span>} found
   * @param {AbortSignal} until
   */
  async function findValues(text, found, until) {
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    if (until.aborted) return;
    try {
      const ids = await getMentions(trace.traceId, text, until);
      const spans = ids.flatMap((id) => trace.bySpanId.get(id) ?? []);
      const every = new Set([...found, ...spans]);
      if (every.size > found.size) mark(every);
      search.tell(every.size, true);
    } catch (error) {
      if (!until.aborted) message.textContent = `Attribute search failed: ${error instanceof Error ? error.message : error}`;
    }
  }
  /** @param {1 | -1} by */
  function step(by) {
    if (!matches.length) return;
    at = at < 0 && by < 0 ? matches.length - 1 : (at + by + matches.length) % matches.length;
    search.tellPlace(at);
    show(matches[at], false);
  }

  side.addEventListener("keydown", (event) => {
    if (event.key === "Escape") close();
  });
  const folding = h(
    "span",
    { class: "tools" },
    h("button", { type: "button", onclick: () => timeline.expandAll() }, "Expand all"),
    h("button", { type: "button", onclick: () => timeline.collapseAll() }, "Collapse all"),
  );
  const tools = h("div", { class: "tool-line" }, search.element, zoomButtons(() => timeline.part, zoom), folding);
  whenPath.then(
    (found) => {
      path = found;
      timeline.markPath(path);
      if (filter.isOnPath) keep(filter);
    },
    // The critical path is optional.
    () => {},
  );
  return {
    nodes: [legend(trace, colour, filter, keep), tools, message, layout],
    /** Apply the URL state. Call after attaching to the document, because it scrolls. */
    start() {
      if (fitting(trace, filter, path)) keep(filter);
      const part = readPart(params.get("part"));
      if (partText(part)) zoom(part);
      const text = params.get("find");
      if (text) find(text);
      const wanted = params.get("span");
      if (wanted) jump(wanted.toLowerCase());
    },
  };
}

/**
 * Store the view state in the URL so that it can be shared.
 *
 * @param {Record<string, string | null>} changes A null value removes the parameter.
 * @param {[string, string][]} [more]
 */
function remember(changes, more = []) {
  const url = new URL(location.href);
  for (const [name, value] of Object.entries(changes)) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  for (const [name, value] of more) url.searchParams.append(name, value);
  history.replaceState(null, "", url);
}

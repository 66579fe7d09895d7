// @ts-check
// Timeline tab: waterfall, filters, search, minimap and span details.

/** @import { Contents } from "./api.js" */
/** @import { Filter } from "./filters.js" */
/** @import { Span, Trace } from "./model.js" */
/** @import { CriticalPath } from "./critical_path.js" */
/** @import { Viewport } from "./zoom.js" */
/** @import { TraceContext } from "./trace.js" */
import { h } from "../base/dom.js";
import { isInUse, refreshElement } from "../base/poll.js";
import { getContents, getLogs, getMentions } from "./api.js";
import { spanDetail } from "./detail.js";
import {
  filterParams,
  filterSpans,
  findByName,
  inTreeOrder,
  readFilter,
  withAncestors,
} from "./filters.js";
import { taskSteps } from "./folds.js";
import { Minimap } from "./minimap.js";
import { elapsedText } from "./span_row.js";
import { Timeline } from "./timeline.js";
import { finder, legend, zoomButtons } from "./tools.js";
import { clampViewport, formatViewport, isFullViewport, parseViewport } from "./zoom.js";

/** Debounce delay for the server-side attribute search. */
const DEBOUNCE_MS = 250;

const SUMMARIES_OMITTED =
  "This trace is too large for statements and URLs in its rows, and for token totals. Select a span to see its attributes.";

/** @param {TraceContext} traceContext */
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

  const timeline = new Timeline(
    trace,
    colour,
    { onOpen: open, onClose: close, onZoom: zoom },
    signal,
  );
  const minimap = new Minimap(trace, colour, zoom, signal);
  const search = finder(params.get("find") ?? "", { onSearch: find, onStep: step });
  const layout = h(
    "div",
    { class: "trace-layout" },
    h("div", { class: "timeline" }, minimap.element, timeline.element),
    side,
  );

  /** @type {{span: Span, contents: Promise<Contents>} | null} */
  let opened = null;

  /**
   * @param {Span} span
   * @param {Promise<Contents>} contents
   */
  function detailOf(span, contents, logs = getLogs(trace, span, signal)) {
    opened = { span, contents };
    return spanDetail(
      { trace, span, colour: colour(span.service), path: whenPath, links, contents, logs },
      { onClose: close, onSelect: jump },
    );
  }
  /** Update the details of an unfinished span. They are rebuilt only if their content has changed. */
  async function refreshDetail() {
    const shown = opened;
    const span = shown?.span.state && trace.bySpanId.get(shown.span.spanId);
    if (!shown || !span) return;
    side.querySelector(".elapsed")?.replaceChildren(elapsedText(span));
    const [contents, logs] = [getContents(trace, span, signal), getLogs(trace, span, signal)];
    const [before, after] = await Promise.all([
      shown.contents.catch(() => null),
      contents,
      logs.catch(() => null),
    ]);
    const content = (/** @type {Contents | null} */ loaded) =>
      JSON.stringify({ ...loaded?.raw, endTimeUnixNano: "" });
    const old = side.firstElementChild;
    if (opened !== shown || !old || content(before) === content(after) || isInUse(old)) return;
    const detail = detailOf(span, contents, logs);
    await new Promise((resolve) => setTimeout(resolve));
    if (!old.isConnected) return;
    const { scrollTop } = old;
    const sections = old.querySelectorAll("details");
    const newSections = detail.querySelectorAll("details");
    if (sections.length === newSections.length)
      newSections.forEach((section, at) => (section.open = sections[at].open));
    old.replaceWith(detail);
    detail.scrollTop = scrollTop;
  }
  /** @param {Span} span */
  function open(span) {
    side.replaceChildren(detailOf(span, getContents(trace, span, signal)));
    layout.classList.add("with-detail");
    message.textContent = "";
    updateUrl({ span: span.spanId });
  }
  function close() {
    opened = null;
    side.replaceChildren();
    layout.classList.remove("with-detail");
    timeline.select(null);
    updateUrl({ span: null });
    timeline.focus();
  }
  /** @param {string} spanId */
  function jump(spanId) {
    const span = trace.bySpanId.get(spanId);
    if (span) show(span);
    else
      message.textContent = `Span ${spanId} not found in this trace: it has not been exported yet, or its process crashed.`;
  }
  /** @param {Span} span */
  function show(span, focus = true) {
    open(span);
    timeline.select(span, { focus });
  }
  /** @param {Viewport} part */
  function zoom(part) {
    const traceContext = clampViewport(part, trace.durationNs);
    timeline.zoom(traceContext);
    minimap.show(traceContext);
    updateUrl({ part: formatViewport(traceContext) });
  }
  /** @param {Filter} next */
  function applyFilter(next) {
    filter = next;
    const matching = filterSpans(trace, filter, path);
    message.textContent = matching?.size === 0 ? "No spans match these filters." : "";
    if (matching) timeline.expand(taskSteps(trace));
    timeline.keep(matching && withAncestors(matching));
    updateUrl({ service: null, only: null }, filterParams(filter));
  }

  let searching = new AbortController();
  let at = -1;
  /** @param {string} text */
  function find(text) {
    searching.abort();
    searching = new AbortController();
    updateUrl({ find: text });
    const result = text ? findByName(trace, text) : new Set();
    mark(result);
    if (!text) return;
    timeline.expand(taskSteps(trace));
    search.showCount(result.size, false);
    void findValues(text, result, AbortSignal.any([signal, searching.signal]));
  }
  /** @param {Set<Span>} result */
  function mark(result) {
    at = -1;
    matches = inTreeOrder(trace, result);
    timeline.markFound(result);
  }
  /**
   * @param {string} text
   * @param {Set<Span>} result
   * @param {AbortSignal} until
   */
  async function findValues(text, result, until) {
    await new Promise((resolve) => setTimeout(resolve, DEBOUNCE_MS));
    if (until.aborted) return;
    try {
      const ids = await getMentions(trace.traceId, text, until);
      const spans = ids.flatMap((id) => trace.bySpanId.get(id) ?? []);
      const every = new Set([...result, ...spans]);
      if (every.size > result.size) mark(every);
      search.showCount(every.size, true);
    } catch (error) {
      if (!until.aborted)
        message.textContent = `Attribute search failed: ${error instanceof Error ? error.message : error}`;
    }
  }
  /** @param {1 | -1} by */
  function step(by) {
    if (!matches.length) return;
    at = at < 0 && by < 0 ? matches.length - 1 : (at + by + matches.length) % matches.length;
    search.showIndex(at);
    show(matches[at], false);
  }

  side.addEventListener("keydown", (event) => {
    if (event.key === "Escape") close();
  });
  const folding = h(
    "span",
    { class: "tools" },
    h("button", { type: "button", onclick: () => timeline.expand() }, "Expand all"),
    h("button", { type: "button", onclick: () => timeline.collapseAll() }, "Collapse all"),
  );
  const tools = h(
    "div",
    { class: "tool-line" },
    search.element,
    zoomButtons(() => timeline.viewport, zoom),
    folding,
  );
  whenPath.then(
    (result) => {
      if (path.size) return;
      path = result;
      timeline.markPath(path);
      if (filter.isOnPath) applyFilter(filter);
    },
    // The critical path is optional.
    () => {},
  );
  return {
    nodes: [
      legend(trace, colour, filter, applyFilter),
      tools,
      message,
      layout,
      ...(trace.summariesOmitted ? [h("p", { class: "note" }, SUMMARIES_OMITTED)] : []),
    ],
    /**
     * @param {TraceContext} next
     * @param {() => void} updateHeader
     */
    async update(next, updateHeader) {
      const nextPath = await next.path;
      const { from, to } = timeline.viewport;
      // A zoomed view keeps its time range while the trace grows.
      const startNs = Number(trace.startNs - next.trace.startNs);
      const share = (/** @type {number} */ part) =>
        (startNs + part * trace.durationNs) / (next.trace.durationNs || 1);
      const viewport = isFullViewport(timeline.viewport)
        ? timeline.viewport
        : { from: share(from), to: share(to) };
      [trace, whenPath, path] = [next.trace, next.path, nextPath];
      timeline.setTrace(trace, () => {
        updateHeader();
        refreshElement(tools.previousElementSibling, legend(trace, colour, filter, applyFilter));
        const matching = filterSpans(trace, filter, path);
        const selected = opened && trace.bySpanId.get(opened.span.spanId);
        if (matching) timeline.keep(withAncestors(selected ? [...matching, selected] : matching));
        const text = new URL(location.href).searchParams.get("find");
        const found = new Set([
          ...matches.flatMap((span) => trace.bySpanId.get(span.spanId) ?? []),
          ...(text ? findByName(trace, text) : []),
        ]);
        if (found.size !== matches.length) search.showCount(found.size, true);
        matches = inTreeOrder(trace, found);
        timeline.markFound(found);
        timeline.markPath(path);
      });
      minimap.setTrace(trace);
      if (isFullViewport(viewport)) timeline.zoom(viewport);
      else zoom(viewport);
      await refreshDetail();
    },
    /** Apply the URL state. Call after attaching to the document, because it scrolls. */
    start() {
      if (filterSpans(trace, filter, path)) applyFilter(filter);
      const part = parseViewport(params.get("part"));
      if (formatViewport(part)) zoom(part);
      const text = params.get("find");
      if (text) find(text);
      const requestedSpanId = params.get("span");
      if (requestedSpanId) jump(requestedSpanId.toLowerCase());
    },
  };
}

/**
 * Store the view state in the URL so that it can be shared.
 *
 * @param {Record<string, string | null>} changes A null value removes the parameter.
 * @param {[string, string][]} [more]
 */
function updateUrl(changes, more = []) {
  const url = new URL(location.href);
  for (const [name, value] of Object.entries(changes)) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  for (const [name, value] of more) url.searchParams.append(name, value);
  history.replaceState(null, "", url);
}

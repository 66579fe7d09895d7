// @ts-check
// Trace view: header and tabs.

/** @import { Link, Outline } from "../../responses.js" */
/** @import { Key } from "../base/keyboard.js" */
/** @import { Trace } from "./model.js" */
/** @import { Page } from "../base/page.js" */
/** @import { CriticalPath } from "./critical_path.js" */
import { ApiError, getLinks, getOldest, getServices } from "../base/api.js";
import { serviceColours } from "../base/colours.js";
import { afterPaint, h, notice } from "../base/dom.js";
import { dateMinute, parseTraceId, shortId } from "../base/format.js";
import { setTitle } from "../base/page.js";
import { poll } from "../base/poll.js";
import { routePath, withPrefix } from "../base/prefix.js";
import { buildUrl } from "../base/timerange.js";
import { getOutline, getPath } from "./api.js";
import { head, headUpdate } from "./header.js";
import { buildTrace } from "./model.js";
import { readPath } from "./critical_path.js";

/**
 * @typedef {object} TraceContext State shared by the tabs.
 * @property {Page} page
 * @property {Trace} trace
 * @property {(service: string) => string} colour
 * @property {Promise<CriticalPath>} path
 * @property {Promise<Link[]>} links
 *
 * @typedef {object} TabContent
 * @property {Node[]} nodes
 * @property {() => void} [start] Called once the nodes are in the document.
 * @property {(next: TraceContext, updateHeader: () => void) => Promise<void>} [update] Shows a later
 *   version of the trace; makes the tab live.
 */

/** @type {Record<string, [string, () => Promise<{draw: (traceContext: TraceContext) => TabContent}>]>} */
const TABS = {
  timeline: ["Timeline", () => import("./timeline_view.js")],
  conversation: ["Conversation", () => import("./conversation.js")],
  flame: ["Flame graph", () => import("./flame_view.js")],
  logs: ["Logs", () => import("./logs_view.js")],
  statistics: ["Statistics", () => import("./statistics.js")],
  files: ["Export", () => import("./export_view.js")],
};

/** Cache lifetime across tab switches; more spans may still arrive. */
const REUSE_MS = 30_000;

/** A trace with missing parents is followed for this long after its last span, since they may be running. */
const RECENT_MS = 60_000;

/** Refreshes after a trace looks complete; other processes export in batches of 5 seconds. */
const SETTLING_REFRESHES = 3;

/**
 * The most recently loaded trace, reused when switching tabs.
 *
 * @type {{outline: Outline, services: string[], atMs: number} | null}
 */
let last = null;

/** @type {Key[]} */
export const KEYS = [
  ["↑ ↓", "Previous or next span"],
  ["← →", "Collapse or expand"],
  ["Enter", "Open span details (Escape to close)"],
  ["+ -", "Zoom in or out (0 to reset)"],
  [", .", "Pan left or right"],
];

/** @param {Page} page The path ends in a trace ID or prefix; the URL is updated to the full ID. */
export async function show(page) {
  const id = parseTraceId(routePath(page.url).split("/")[2]);
  if (!id) {
    page.view.replaceChildren(
      notice("error", "Invalid trace ID", h("p", {}, "Expected 1 to 32 hex digits.")),
    );
    return;
  }
  const { traceId } = id;
  const isOpen = page.view.querySelector(".trace-head")?.getAttribute("data-trace-id") === traceId;
  if (!isOpen || last?.outline.states || performance.now() - (last?.atMs ?? 0) > REUSE_MS)
    last = null;
  if (!isOpen) {
    setTitle(`Trace ${shortId(traceId)}`);
    page.view.replaceChildren(h("p", { class: "loading" }, "Loading trace…"));
  }
  const requested = page.url.searchParams.get("view") ?? "";
  const chosen = Object.hasOwn(TABS, requested) ? requested : null;
  // Load the likely tab's code while the trace loads.
  const loading = TABS[chosen ?? "timeline"][1]();
  try {
    last ??= await read(traceId, page.signal);
  } catch (error) {
    const oldest = await getOldest(page.signal);
    if (!page.signal.aborted) page.view.replaceChildren(failure(error, page, traceId, oldest));
    return;
  }
  const { outline, services } = last;
  const trace = buildTrace(outline, {
    isUnadjusted: page.url.searchParams.get("times") === "sent",
  });
  const view = chosen ?? (page.url.searchParams.has("span") ? "timeline" : defaultView(trace));
  const [{ draw }] = await Promise.all([TABS[view][1](), loading]);
  if (page.signal.aborted) return;
  drawTrace(page, trace, services, view, draw);
}

/**
 * The timeline of a single span is one bar, so its stack samples open first. A span that has
 * failed or is running stays on the timeline, which has its exception and its live position.
 *
 * @param {Trace} trace
 */
function defaultView(trace) {
  const isOnlyProfile = trace.spans.length === 1 && trace.profiledSpanIds.size === 1;
  const hasSucceeded = !trace.errorCount && !trace.unfinished.length && !isLive(trace);
  return isOnlyProfile && hasSucceeded ? "flame" : "timeline";
}

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 */
async function read(traceId, signal) {
  // The service list only keeps colours consistent with the search results.
  const [outline, services] = await Promise.all([
    getOutline(traceId, signal),
    getServices(signal).catch(() => []),
  ]);
  return { outline, services, atMs: performance.now() };
}

/**
 * @param {Page} page
 * @param {Trace} trace
 * @param {string[]} services
 * @param {string} view
 * @param {(traceContext: TraceContext) => TabContent} draw
 */
function drawTrace(page, trace, services, view, draw) {
  const { traceId } = trace;
  const url = new URL(page.url);
  url.pathname = withPrefix(`/trace/${traceId}`);
  if (url.href !== page.url.href) history.replaceState(null, "", url);
  // Defer until after paint: for a large trace, computing the path competes with rendering for CPU.
  const path = afterPaint()
    .then(() => getPath(traceId, page.signal))
    .then((columns) => readPath(trace, columns));
  const names = [...services, ...trace.services.keys()];
  const initialColour = serviceColours(names);
  const known = new Set(names);
  const traceContext = {
    page,
    trace,
    // A service that arrives later must not change the colours of the others.
    colour: (/** @type {string} */ service) =>
      (known.has(service) ? initialColour : serviceColours([...names, service]))(service),
    path,
    links: getLinks(traceId, page.signal),
  };
  const tabs = Object.entries(TABS)
    .filter(([name]) => name !== "conversation" || trace.hasMessages)
    .map(([name, [label]]) => {
      const href = buildUrl(routePath(url), {
        view: name === defaultView(trace) ? "" : name,
        times: url.searchParams.get("times"),
      });
      return h("a", { href, "data-nav": true, "aria-current": name === view && "page" }, label);
    });
  const { nodes, start, update } = draw(traceContext);
  const header = head(traceContext);
  page.view.replaceChildren(
    header,
    h("nav", { class: "tabs", "aria-label": "Trace views" }, ...tabs),
    ...nodes,
  );
  start?.();
  if (update && isLive(trace)) follow(traceContext, header, update);
}

/** @param {Trace} trace */
function isLive(trace) {
  const isRecent =
    Math.abs(Date.now() - Number(trace.startNs / 1_000_000n) - trace.durationNs / 1e6) < RECENT_MS;
  return (
    trace.unfinished.some((span) => span.state !== "abandoned") ||
    (isRecent && trace.orphanCount + trace.unfinished.length > 0)
  );
}

/**
 * Refresh the view until the trace is complete.
 *
 * @param {TraceContext} traceContext
 * @param {HTMLElement} header
 * @param {NonNullable<TabContent["update"]>} update
 */
function follow(traceContext, header, update) {
  const {
    page,
    trace: { traceId, isUnadjusted },
  } = traceContext;
  const status = header.appendChild(h("p", { class: "field-error", role: "status", hidden: true }));
  let previous = traceContext.trace;
  let remaining = SETTLING_REFRESHES;
  const refresh = async () => {
    const [outline, columns] = await Promise.all([
      getOutline(traceId, page.signal),
      getPath(traceId, page.signal),
    ]);
    const trace = buildTrace(outline, { isUnadjusted });
    const next = { ...traceContext, trace, path: Promise.resolve(readPath(trace, columns)) };
    if (last) last.outline = outline;
    await update(next, await headUpdate(header, next, previous));
    previous = trace;
    remaining = isLive(trace) ? SETTLING_REFRESHES : remaining - 1;
    return remaining > 0;
  };
  void poll(page.signal, refresh, (error) => {
    status.hidden = !error;
    status.textContent = error ? `Live update failed: ${error.message}` : "";
  });
}

/**
 * @param {unknown} error
 * @param {Page} page
 * @param {string} traceId
 * @param {bigint} oldest
 */
function failure(error, page, traceId, oldest) {
  const retry = h(
    "button",
    { type: "button", onclick: () => page.navigate(page.url.href) },
    "Retry",
  );
  const id = h("p", { class: "mono" }, traceId);
  if (error instanceof ApiError && error.status === 404) {
    const reach = oldest ? ` The oldest stored trace is from ${dateMinute(oldest)}.` : "";
    const text = `The trace has not arrived yet or has expired.${reach} Check the ID, or browse `;
    const search = h("a", { href: "/search", "data-nav": true }, "recent traces");
    return notice("error", "Trace not found", id, h("p", {}, text, search, "."), retry);
  }
  const message = error instanceof Error ? error.message : String(error);
  if (error instanceof ApiError && error.candidates) {
    const links = error.candidates.map((each) =>
      h("li", {}, h("a", { href: `/trace/${each}`, "data-nav": true, class: "mono" }, each)),
    );
    return notice("error", `Multiple traces match the prefix ${traceId}`, h("ul", {}, ...links));
  }
  return notice("error", "Failed to load trace", id, h("p", {}, message), retry);
}

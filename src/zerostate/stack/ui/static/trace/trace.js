// @ts-check
// Trace view: header and tabs.

/** @import { TraceLink } from "../base/api.js" */
/** @import { Key } from "../base/keyboard.js" */
/** @import { Outline } from "./api.js" */
/** @import { Trace } from "./model.js" */
/** @import { Page } from "../base/page.js" */
/** @import { CriticalPath } from "./critical_path.js" */
import { ApiError, getLinks, getOldest, getServices } from "../base/api.js";
import { serviceColours } from "../base/colours.js";
import { afterPaint, h, notice } from "../base/dom.js";
import { dateMinute, parseTraceId, shortId } from "../base/format.js";
import { setTitle } from "../base/page.js";
import { buildUrl } from "../base/timerange.js";
import { getOutline, getPath } from "./api.js";
import { head } from "./header.js";
import { buildTrace } from "./model.js";
import { readPath } from "./critical_path.js";

/**
 * @typedef {object} TraceContext State shared by the tabs.
 * @property {Page} page
 * @property {Trace} trace
 * @property {(service: string) => string} colour
 * @property {Promise<CriticalPath>} path
 * @property {Promise<TraceLink[]>} links
 *
 * @typedef {{nodes: Node[], start?: () => void}} TabContent `start` is called once the nodes are in the
 *   document.
 */

/** @type {Record<string, [string, () => Promise<{draw: (traceContext: TraceContext) => TabContent}>]>} */
const TABS = {
  "": ["Timeline", () => import("./timeline_view.js")],
  flame: ["Flame graph", () => import("./flame_view.js")],
  logs: ["Logs", () => import("./logs_view.js")],
  statistics: ["Statistics", () => import("./statistics.js")],
  files: ["Export", () => import("./export_view.js")],
};

/** Cache lifetime across tab switches; more spans may still arrive. */
const REUSE_MS = 30_000;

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
  const id = parseTraceId(page.url.pathname.split("/")[2]);
  if (!id) {
    page.view.replaceChildren(notice("error", "Invalid trace ID", h("p", {}, "Expected 1 to 32 hex digits.")));
    return;
  }
  const { traceId } = id;
  const isOpen = page.view.querySelector(".trace-head")?.getAttribute("data-trace-id") === traceId;
  if (!isOpen || performance.now() - (last?.atMs ?? 0) > REUSE_MS) last = null;
  if (!isOpen) {
    setTitle(`Trace ${shortId(traceId)}`);
    page.view.replaceChildren(h("p", { class: "loading" }, "Loading trace…"));
  }
  const view = page.url.searchParams.get("view") ?? "";
  const loading = (TABS[view] ?? TABS[""])[1]();
  try {
    last ??= await read(traceId, page.signal);
  } catch (error) {
    const oldest = await getOldest(page.signal);
    if (!page.signal.aborted) page.view.replaceChildren(failure(error, page, traceId, oldest));
    return;
  }
  const { draw } = await loading;
  if (page.signal.aborted) return;
  drawTrace(page, view, draw);
}

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 */
async function read(traceId, signal) {
  // The service list only keeps colours consistent with the search results.
  const [outline, services] = await Promise.all([getOutline(traceId, signal), getServices(signal).catch(() => [])]);
  return { outline, services, atMs: performance.now() };
}

/**
 * @param {Page} page
 * @param {string} view
 * @param {(traceContext: TraceContext) => TabContent} draw
 */
function drawTrace(page, view, draw) {
  const { outline, services } = /** @type {NonNullable<typeof last>} */ (last);
  const trace = buildTrace(outline, { isUnadjusted: page.url.searchParams.get("times") === "sent" });
  const { traceId } = trace;
  const url = new URL(page.url);
  url.pathname = `/trace/${traceId}`;
  if (url.href !== page.url.href) history.replaceState(null, "", url);
  // Defer until after paint: for a large trace, computing the path competes with rendering for CPU.
  const path = afterPaint()
    .then(() => getPath(traceId, page.signal))
    .then((columns) => readPath(trace, columns));
  const traceContext = {
    page,
    trace,
    colour: serviceColours([...services, ...trace.services.keys()]),
    path,
    links: getLinks(traceId, page.signal),
  };
  const tabs = Object.entries(TABS).map(([name, [label]]) => {
    const href = buildUrl(url.pathname, { view: name, times: url.searchParams.get("times") });
    return h("a", { href, "data-nav": true, "aria-current": name === view && "page" }, label);
  });
  const { nodes, start } = draw(traceContext);
  page.view.replaceChildren(head(traceContext), h("nav", { class: "tabs", "aria-label": "Trace views" }, ...tabs), ...nodes);
  start?.();
}

/**
 * @param {unknown} error
 * @param {Page} page
 * @param {string} traceId
 * @param {bigint} oldest
 */
function failure(error, page, traceId, oldest) {
  const retry = h("button", { type: "button", onclick: () => page.navigate(page.url.href) }, "Retry");
  const id = h("p", { class: "mono" }, traceId);
  if (error instanceof ApiError && error.status === 404) {
    const reach = oldest ? ` The oldest stored trace is from ${dateMinute(oldest)}.` : "";
    const text = `The trace has not arrived yet or has expired.${reach} Check the ID, or browse `;
    const search = h("a", { href: "/search", "data-nav": true }, "recent traces");
    return notice("error", "Trace not found", id, h("p", {}, text, search, "."), retry);
  }
  const message = error instanceof Error ? error.message : String(error);
  if (error instanceof ApiError && error.candidates) {
    const links = error.candidates.map((each) => h("li", {}, h("a", { href: `/trace/${each}`, "data-nav": true, class: "mono" }, each)));
    return notice("error", `Multiple traces match the prefix ${traceId}`, h("ul", {}, ...links));
  }
  return notice("error", "Failed to load trace", id, h("p", {}, message), retry);
}

// @ts-check
// The parts of the main navigation that depend on the stack's state.

/** @import { RuleStatus } from "../../responses.js" */
import { getJson } from "./api.js";
import { h } from "./dom.js";
import { poll } from "./poll.js";
import { routePath, withPrefix } from "./prefix.js";
import { ofEnvironment, spanFilter } from "./queries.js";
import { DEFAULT_LOOKBACK, buildUrl, rangeParams, readRange } from "./timerange.js";

const ALERTS_INTERVAL_MS = 10_000;

/** Span attributes that only peers of the task network record. */
const PEER_ATTRIBUTES = ["peer.id", "guild.id"];

const VIEWS_WITH_ENVIRONMENT = [
  "/",
  "/errors",
  "/queries",
  "/queues",
  "/services",
  "/service",
  "/service-metrics",
  "/logs",
];
const VIEWS_WITH_RANGE = [...VIEWS_WITH_ENVIRONMENT, "/search", "/tasks", "/network"];

/** The latest choices. They outlast the views that have no such filter, such as a trace. */
const chosen = { range: /** @type {Record<string, string>} */ ({}), environment: "" };

/**
 * Mark the link of the current view, and make all links keep its time range and environment.
 *
 * @param {string} path
 * @param {URLSearchParams} params
 */
export function updateLinks(path, params) {
  const range = readRange(params, Date.now());
  if (VIEWS_WITH_RANGE.includes(path))
    chosen.range = range.lookback === DEFAULT_LOOKBACK ? {} : rangeParams(range);
  if (VIEWS_WITH_ENVIRONMENT.includes(path)) chosen.environment = params.get("environment") ?? "";
  for (const link of /** @type {NodeListOf<HTMLAnchorElement>} */ (
    document.querySelectorAll(".top nav a, .top .brand")
  )) {
    const target = routePath(new URL(link.href));
    link.href = withPrefix(viewUrl(target));
    link.ariaCurrent = target === path || path.startsWith(`${target}/`) ? "page" : null;
  }
  revealCurrentLink();
}

/** @returns {import("./timerange.js").TimeRange} The chosen time range and environment. */
export function chosenRange() {
  const { range, environment } = chosen;
  return { ...readRange(new URLSearchParams(range), Date.now()), environment };
}

/**
 * Return the URL of a view with the chosen time range and environment.
 *
 * @param {string} path
 */
export function viewUrl(path) {
  const { range, environment } = chosen;
  if (path === "/search" && environment)
    return buildUrl(path, { traceql: spanFilter(ofEnvironment(environment)), ...range });
  return buildUrl(path, {
    ...(VIEWS_WITH_RANGE.includes(path) && range),
    environment: VIEWS_WITH_ENVIRONMENT.includes(path) ? environment : "",
  });
}

/**
 * Show the number of firing alerts, and the Tasks and Network links once a peer has sent spans.
 *
 * @param {AbortSignal} signal
 */
export function updateNavigation(signal) {
  const refresh = async () => {
    /** @type {{file: string | null, rules: RuleStatus[]}} */
    const { file, rules } = await getJson("/api/zs/alerts", signal);
    const count = rules
      .flatMap(({ alerts }) => alerts)
      .filter(({ state }) => state === "firing").length;
    const link = document.querySelector('.top nav a[href$="/alerts"]');
    link?.querySelector(".mark")?.remove();
    if (count)
      link?.append(
        h(
          "span",
          { class: "mark error" },
          count,
          h("span", { class: "visually-hidden" }, " firing"),
        ),
      );
    return file !== null;
  };
  // The views report an unreachable stack.
  refresh()
    .catch(() => true)
    .then((hasRules) =>
      hasRules ? poll(signal, refresh, () => {}, ALERTS_INTERVAL_MS) : undefined,
    );
  if (!document.body.classList.contains("has-peers")) detectPeers(signal).catch(() => {});
}

/** Keep the current view's link in view when the window is resized, or other links appear or grow. */
export function followCurrentLink() {
  const sizes = new ResizeObserver(revealCurrentLink);
  for (const part of document.querySelectorAll(".top nav, .top nav > *")) sizes.observe(part);
}

/** Scroll the navigation, which overflows on narrow screens, to the current view's link. */
function revealCurrentLink() {
  const link = document.querySelector(".top nav a[aria-current]");
  link?.closest("nav")?.scrollBy(link.getBoundingClientRect().left - innerWidth / 2, 0);
}

/** @param {AbortSignal} signal */
async function detectPeers(signal) {
  const { scopes, metrics } = await getJson("/tempo/api/v2/search/tags?scope=span", signal);
  const isTruncated = metrics.completedJobs < metrics.totalJobs;
  const hasPeers = scopes.some((/** @type {{tags: string[]}} */ { tags }) =>
    PEER_ATTRIBUTES.some((key) => tags.includes(key)),
  );
  document.body.classList.toggle("has-peers", hasPeers || isTruncated);
}

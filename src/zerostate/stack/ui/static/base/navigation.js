// @ts-check
// The parts of the main navigation that depend on the stack's state.

/** @import { Rule } from "../alerts/labels.js" */
import { getJson } from "./api.js";
import { h } from "./dom.js";
import { poll } from "./poll.js";

const ALERTS_INTERVAL_MS = 10_000;

/** Span attributes that only peers of the task network record. */
const PEER_ATTRIBUTES = ["peer.id", "guild.id"];

/**
 * Show the number of firing alerts, and the Tasks and Network links once a peer has sent spans.
 *
 * @param {AbortSignal} signal
 */
export function updateNavigation(signal) {
  const refresh = async () => {
    /** @type {{file: string | null, rules: Rule[]}} */
    const { file, rules } = await getJson("/api/zs/alerts", signal);
    const count = rules.flatMap(({ alerts }) => alerts).filter(({ state }) => state === "firing").length;
    const link = document.querySelector('.top nav a[href$="/alerts"]');
    link?.querySelector(".mark")?.remove();
    if (count) link?.append(h("span", { class: "mark error" }, count, h("span", { class: "visually-hidden" }, " firing")));
    return file !== null;
  };
  // The views report an unreachable stack.
  refresh().catch(() => true).then((hasRules) => (hasRules ? poll(signal, refresh, () => {}, ALERTS_INTERVAL_MS) : undefined));
  if (!document.body.classList.contains("has-peers")) detectPeers(signal).catch(() => {});
}

/** Scroll the navigation, which overflows on narrow screens, to the current view's link. */
export function revealCurrentLink() {
  const link = document.querySelector(".top nav a[aria-current]");
  link?.parentElement?.scrollBy(link.getBoundingClientRect().left - innerWidth / 2, 0);
}

/** @param {AbortSignal} signal */
async function detectPeers(signal) {
  const { scopes, metrics } = await getJson("/tempo/api/v2/search/tags?scope=span", signal);
  const isTruncated = metrics.completedJobs < metrics.totalJobs;
  const hasPeers = scopes.some((/** @type {{tags: string[]}} */ { tags }) => PEER_ATTRIBUTES.some((key) => tags.includes(key)));
  document.body.classList.toggle("has-peers", hasPeers || isTruncated);
  if (hasPeers || isTruncated) revealCurrentLink();
}

// @ts-check
// Gossip propagation card: a message selector and per-peer delivery latency.

/** @import { Page } from "../base/page.js" */
/** @import { Arrival, Message, Spread } from "./api.js" */
import { h, outside } from "../base/dom.js";
import { dateTime, duration, plural } from "../base/format.js";
import { part } from "../base/page.js";
import { peerName } from "../base/peers.js";
import { getMessages, getSpread } from "./api.js";

/**
 * @param {Page} page
 * @param {URLSearchParams} times
 */
export function gossipCard(page, times) {
  return part(page, getMessages(times, page.signal), (messages) => {
    const wanted = page.url.searchParams.get("message");
    const chosen = wanted ?? messages.find(({ reached }) => reached > 0)?.messageId;
    if (!chosen) return [];
    return [
      h(
        "section",
        { class: "card gossip" },
        h("h2", {}, "Gossip propagation"),
        choice(page, messages, chosen),
        part(page, getSpread(chosen, times, page.signal), (spread) => drawn(spread)),
      ),
    ];
  });
}

/**
 * @param {Page} page
 * @param {Message[]} messages
 * @param {string} chosen
 */
function choice(page, messages, chosen) {
  const options = messages.map((one) => {
    const text = `${dateTime(BigInt(one.atUnixNano)).slice(11)}  ${one.type ?? "message"} from ${one.author?.service ?? "unknown peer"}, reached ${plural(one.reached, "peer")}`;
    return h("option", { value: one.messageId, selected: one.messageId === chosen }, text);
  });
  if (!messages.some(({ messageId }) => messageId === chosen)) options.unshift(h("option", { value: chosen, selected: true }, "Linked message"));
  const select = h("select", { "aria-label": "Message" }, ...options);
  select.addEventListener("change", () => {
    const url = new URL(page.url);
    url.searchParams.set("message", select.value);
    page.navigate(url.href);
  });
  return select;
}

/** @param {Spread} spread */
function drawn({ author, type, arrivals, halfAfterNano, allAfterNano, notSeenAt, traceId, spanId }) {
  const trace = h("a", { href: `/trace/${traceId}?span=${spanId}`, "data-nav": true }, outside(type ?? "", "", "message"));
  if (!arrivals.length || halfAfterNano === null || allAfterNano === null) return [h("p", {}, trace, " from ", peerName(author), ": no deliveries recorded.")];
  const columns = ["Peer", "From", "Hops", "Latency"];
  return [
    h(
      "p",
      { class: "spread" },
      trace,
      " from ",
      peerName(author),
      ...(arrivals.length > 1
        ? [` reached 50% of ${plural(arrivals.length, "peer")} in `, h("strong", {}, duration(halfAfterNano)), " and 100% in "]
        : [" reached 1 peer in "]),
      h("strong", {}, duration(allAfterNano)),
      ".",
    ),
    h(
      "div",
      { class: "scroll", tabindex: 0, role: "region", "aria-label": "Deliveries" },
      h(
        "table",
        { class: "data arrivals blocks" },
        h("thead", {}, h("tr", {}, ...columns.map((name) => h("th", { scope: "col" }, name)))),
        h("tbody", {}, ...arrivals.map((one) => arrival(one, Math.max(1, allAfterNano)))),
      ),
    ),
    notSeenAt.length > 0 && h("p", { class: "hint" }, "No delivery recorded for ", ...notSeenAt.flatMap((peer, index) => [index ? ", " : "", peerName(peer)]), ". The message may not have targeted every peer."),
  ].filter((one) => one !== false);
}

/**
 * @param {Arrival} one
 * @param {number} longestNs
 */
function arrival(one, longestNs) {
  const bar = h("span", { class: "arrival-bar", "aria-hidden": "true" });
  bar.style.setProperty("--at", `${(100 * one.afterNano) / longestNs}%`);
  const error = one.clockErrorNano === null ? " clock skew unknown" : ` ± ${duration(one.clockErrorNano)}`;
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, peerName(one.peer)),
    h("td", { "data-label": "From" }, peerName(one.forwarder)),
    h("td", { "data-label": "Hops" }, one.hops ?? "–"),
    h("td", { class: "arrival-time" }, h("span", { class: "arrival-track" }, bar), h("a", { href: `/trace/${one.traceId}?span=${one.spanId}`, "data-nav": true }, duration(one.afterNano)), h("small", {}, error)),
  );
}

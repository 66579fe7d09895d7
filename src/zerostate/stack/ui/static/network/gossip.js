// @ts-check
// Gossip propagation card: a message selector and per-peer delivery latency.

/** @import { GossipArrival, GossipMessage, GossipSpread } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { h, untrustedText } from "../base/dom.js";
import { dateTime, duration, plural } from "../base/format.js";
import { asyncSection } from "../base/page.js";
import { peerName } from "../base/peers.js";
import { getMessages, getSpread } from "./api.js";

/**
 * @param {Page} page
 * @param {URLSearchParams} times
 */
export function gossipCard(page, times) {
  return asyncSection(page, getMessages(times, page.signal), (messages) => {
    const requested = page.url.searchParams.get("message");
    const chosen = requested ?? messages.find(({ reached }) => reached > 0)?.messageId;
    if (!chosen) return [];
    return [
      h(
        "section",
        { class: "card gossip" },
        h("h2", {}, "Gossip propagation"),
        messageSelect(page, messages, chosen),
        messages.some(({ sampling }) => sampling) &&
          h("p", { class: "hint" }, "Messages are sampled, so the list has only some of them."),
        asyncSection(page, getSpread(chosen, times, page.signal), (spread) => drawSpread(spread)),
      ),
    ];
  });
}

/**
 * @param {Page} page
 * @param {GossipMessage[]} messages
 * @param {string} chosen
 */
function messageSelect(page, messages, chosen) {
  const options = messages.map((message) => {
    const text = `${dateTime(BigInt(message.atUnixNano)).slice(11)}  ${message.type ?? "message"} from ${message.author?.service ?? "unknown peer"}, reached ${message.sampling === "partial" ? "at least " : ""}${plural(message.reached, "peer")}`;
    return h("option", { value: message.messageId, selected: message.messageId === chosen }, text);
  });
  if (!messages.some(({ messageId }) => messageId === chosen))
    options.unshift(h("option", { value: chosen, selected: true }, "Linked message"));
  const select = h("select", { "aria-label": "Message" }, ...options);
  select.addEventListener("change", () => {
    const url = new URL(page.url);
    url.searchParams.set("message", select.value);
    page.navigate(url.href);
  });
  return select;
}

/** @param {GossipSpread} spread */
function drawSpread({
  author,
  type,
  arrivals,
  halfAfterNano,
  allAfterNano,
  notSeenAt,
  traceId,
  spanId,
  sampling,
}) {
  const trace = h(
    "a",
    { href: `/trace/${traceId}?span=${spanId}`, "data-nav": true },
    untrustedText(type ?? "", "", "message"),
  );
  if (sampling === "partial") {
    const text = ": kept for a failure. It was not sampled, so its other deliveries are unknown.";
    return [h("p", {}, trace, " from ", peerName(author), text)];
  }
  if (!arrivals.length || halfAfterNano === null || allAfterNano === null)
    return [h("p", {}, trace, " from ", peerName(author), ": no deliveries recorded.")];
  const columns = ["Peer", "From", "Hops", "Latency"];
  return [
    h(
      "p",
      { class: "spread" },
      trace,
      " from ",
      peerName(author),
      ...(arrivals.length > 1
        ? [
            ` reached 50% of ${plural(arrivals.length, "peer")} in `,
            h("strong", {}, duration(halfAfterNano)),
            " and 100% in ",
          ]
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
        h("tbody", {}, ...arrivals.map((item) => arrival(item, Math.max(1, allAfterNano)))),
      ),
    ),
    notSeenAt.length > 0 &&
      h(
        "p",
        { class: "hint" },
        "No delivery recorded for ",
        ...notSeenAt.flatMap((peer, index) => [index ? ", " : "", peerName(peer)]),
        ". The message may not have targeted every peer.",
      ),
  ].filter((item) => item !== false);
}

/**
 * @param {GossipArrival} delivery
 * @param {number} longestNs
 */
function arrival(delivery, longestNs) {
  const bar = h("span", { class: "arrival-bar", "aria-hidden": "true" });
  bar.style.setProperty("--at", `${(100 * delivery.afterNano) / longestNs}%`);
  const error =
    delivery.clockErrorNano === null
      ? " clock skew unknown"
      : ` ± ${duration(delivery.clockErrorNano)}`;
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, peerName(delivery.peer)),
    h("td", { "data-label": "From" }, peerName(delivery.forwarder)),
    h("td", { "data-label": "Hops" }, delivery.hops ?? "–"),
    h(
      "td",
      { class: "arrival-time" },
      h("span", { class: "arrival-track" }, bar),
      h(
        "a",
        { href: `/trace/${delivery.traceId}?span=${delivery.spanId}`, "data-nav": true },
        duration(delivery.afterNano),
      ),
      h("small", {}, error),
    ),
  );
}

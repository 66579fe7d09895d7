// @ts-check
// How one gossip message spread, and which messages there are to choose from.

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
        h("h2", {}, "How a message spread ", h("small", {}, "by gossip, from neighbour to neighbour")),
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
    const text = `${dateTime(BigInt(one.atUnixNano)).slice(11)}  ${one.type ?? "message"} of ${one.author?.service ?? "a peer"}, reached ${one.reached}`;
    return h("option", { value: one.messageId, selected: one.messageId === chosen }, text);
  });
  if (!messages.some(({ messageId }) => messageId === chosen)) options.unshift(h("option", { value: chosen, selected: true }, "The message in the address"));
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
  if (!arrivals.length || halfAfterNano === null || allAfterNano === null) return [h("p", {}, trace, " of ", peerName(author), ": no span shows that it arrived anywhere.")];
  const columns = ["Peer", "From", "Hops", "After"];
  return [
    h(
      "p",
      { class: "spread" },
      trace,
      " of ",
      peerName(author),
      ...(arrivals.length > 1
        ? [` reached half of ${plural(arrivals.length, "peer")} after `, h("strong", {}, duration(halfAfterNano)), " and all of them after "]
        : [" reached one peer after "]),
      h("strong", {}, duration(allAfterNano)),
      ".",
    ),
    h(
      "div",
      { class: "scroll", tabindex: 0, role: "region", "aria-label": "Arrivals" },
      h(
        "table",
        { class: "data arrivals blocks" },
        h("thead", {}, h("tr", {}, ...columns.map((name) => h("th", { scope: "col" }, name)))),
        h("tbody", {}, ...arrivals.map((one) => arrival(one, Math.max(1, allAfterNano)))),
      ),
    ),
    notSeenAt.length > 0 && h("p", { class: "hint" }, "No span shows that it reached ", ...notSeenAt.flatMap((peer, index) => [index ? ", " : "", peerName(peer)]), ": it may not have been for everybody."),
  ].filter((one) => one !== false);
}

/**
 * @param {Arrival} one
 * @param {number} longestNs
 */
function arrival(one, longestNs) {
  const bar = h("span", { class: "arrival-bar", "aria-hidden": "true" });
  bar.style.setProperty("--at", `${(100 * one.afterNano) / longestNs}%`);
  const error = one.clockErrorNano === null ? " clocks never compared" : ` ± ${duration(one.clockErrorNano)}`;
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, peerName(one.peer)),
    h("td", { "data-label": "From" }, peerName(one.forwarder)),
    h("td", { "data-label": "Hops" }, one.hops ?? "–"),
    h("td", { class: "arrival-time" }, h("span", { class: "arrival-track" }, bar), h("a", { href: `/trace/${one.traceId}?span=${one.spanId}`, "data-nav": true }, duration(one.afterNano)), h("small", {}, error)),
  );
}

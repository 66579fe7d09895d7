// @ts-check
// Network view: peer connections, payments and gossip propagation.

/** @import { HealthCheck, Network, PeerConnection } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { Peer } from "../base/peers.js" */
import { h, notice, untrustedText } from "../base/dom.js";
import { ago, dateTime, duration, plural } from "../base/format.js";
import { asyncSection, setTitle } from "../base/page.js";
import { peerName } from "../base/peers.js";
import { routePath } from "../base/prefix.js";
import { rangePicker, readRange } from "../base/timerange.js";
import { getNetwork, getPayments } from "./api.js";
import { gossipCard } from "./gossip.js";
import { graph } from "./graph.js";
import { paymentsCard } from "./payments.js";

const COLUMNS = ["Peers", "State", "Route", "RTT", "Clock skew", "Connected", "Last health check"];

const ABSENCES = {
  disconnected: {
    testId: "disconnected",
    label: "Disconnected",
    mark: "error",
    when: (/** @type {bigint} */ atNs) => ago(atNs, Date.now()),
  },
  silent: { testId: "silent", label: "Not heard from", mark: "warn", when: since },
};

/** @param {bigint} atNs */
function since(atNs) {
  return `since ${dateTime(atNs).replace(/\.\d+/, "")}`;
}

/** @param {Page} page */
export function show(page) {
  setTitle("Network");
  const range = readRange(page.url.searchParams, Date.now());
  const times = new URLSearchParams({
    start: new Date(range.startMs).toISOString(),
    end: new Date(range.endMs).toISOString(),
  });
  const network = getNetwork(times, page.signal);
  page.view.replaceChildren(
    h("div", { class: "view-head" }, h("h1", {}, "Network"), rangePicker(page, range)),
    h(
      "div",
      { class: "cards network" },
      asyncSection(page, network, (topology) => [
        topology.connections.length ? graphCard(page, topology) : empty(),
      ]),
      gossipCard(page, times),
    ),
    asyncSection(
      page,
      getPayments(times, page.signal),
      (payments) => (payments.peers.length || payments.partial ? [paymentsCard(payments)] : []),
      "network-table",
    ),
    // The graph card above already reports a failure.
    asyncSection(
      page,
      network.catch(() => null),
      (topology) =>
        topology?.connections.length
          ? [connectionsCard(page, topology.peers, topology.connections)]
          : [],
      "network-table",
    ),
  );
}

function empty() {
  return notice(
    "empty",
    "No peers in this time range",
    h(
      "p",
      {},
      "This page shows the topology, round-trip times and clock skew of the ZeroState peer network.",
    ),
    h(
      "p",
      {},
      "To start local peers, run ",
      h("code", {}, "zerostate demo"),
      ". They appear within seconds of connecting.",
    ),
  );
}

/**
 * @param {Page} page
 * @param {Network} topology
 */
function graphCard(page, topology) {
  const { peers, connections, duplicatedPeers } = topology;
  const open = connections.filter(({ isOpen }) => isOpen).length;
  const silent = connections.filter(({ silentSinceUnixNano }) => silentSinceUnixNano).length;
  const counts = [
    plural(open, open < connections.length ? "open connection" : "connection"),
    silent && `${silent} not heard from`,
    connections.length > open + silent && `${connections.length - open - silent} closed`,
  ];
  return h(
    "section",
    { class: "card" },
    h(
      "h2",
      {},
      `${plural(peers.length, "peer")} `,
      h("small", {}, counts.filter(Boolean).join(", ")),
    ),
    ...peers
      .filter(({ peerId }) => duplicatedPeers.includes(peerId))
      .map((peer) =>
        h(
          "p",
          { "data-testid": "duplicated" },
          h("span", { class: "mark error" }, "Duplicate identity"),
          " Two running peers have the identity of ",
          peerName(peer),
          ". Stop one, and set it up again with an empty data directory.",
        ),
      ),
    absenceNote(peers, topology.disconnectedUnixNano, ABSENCES.disconnected),
    absenceNote(peers, topology.silentSinceUnixNano, ABSENCES.silent),
    graph(page, topology, page.url.searchParams.get("peer")),
  );
}

/**
 * @param {Peer[]} peers
 * @param {Record<string, string>} times The start of each absence, by peer ID.
 * @param {(typeof ABSENCES)["silent"]} kind
 */
function absenceNote(peers, times, { testId, label, mark, when }) {
  const entries = peers
    .filter(({ peerId }) => Object.hasOwn(times, peerId))
    .map((peer) => {
      const atNs = BigInt(times[peer.peerId]);
      return h("span", { title: dateTime(atNs) }, peerName(peer), ` ${when(atNs)}`);
    });
  if (!entries.length) return null;
  return h(
    "p",
    { class: "disconnected-peers", "data-testid": testId },
    h("span", { class: `mark ${mark}` }, label),
    ...entries,
  );
}

/**
 * @param {Page} page
 * @param {Peer[]} peers
 * @param {PeerConnection[]} connections
 */
function connectionsCard(page, peers, connections) {
  const peersById = new Map(peers.map((peer) => [peer.peerId, peer]));
  const chosen = page.url.searchParams.get("peer");
  const shown = chosen
    ? connections.filter((connection) => connection.peers.includes(chosen))
    : connections;
  const all = new URL(page.url);
  all.searchParams.delete("peer");
  const rows = shown
    .map((connection) => connectionRow(connection, peersById))
    .sort((a, b) => (a.textContent ?? "").localeCompare(b.textContent ?? ""));
  return h(
    "section",
    { class: "card" },
    h(
      "h2",
      {},
      "Connections ",
      chosen &&
        h(
          "small",
          {},
          "for ",
          peerName(peersById.get(chosen) ?? { peerId: chosen }),
          " · ",
          h("a", { href: routePath(all) + all.search, "data-nav": true }, "show all"),
        ),
    ),
    h(
      "div",
      { class: "scroll", tabindex: 0, role: "region", "aria-label": "Connections" },
      h(
        "table",
        { class: "data connections blocks" },
        h("thead", {}, h("tr", {}, ...COLUMNS.map((name) => h("th", { scope: "col" }, name)))),
        h("tbody", {}, ...rows),
      ),
    ),
  );
}

/** @type {Record<string, string>} */
const REASONS = {
  local: "local close",
  remote: "remote close or connection lost",
  watchdog: "timed out",
  banned: "banned",
};

/**
 * @param {PeerConnection} connection
 * @param {Map<string, Peer>} peersById
 */
function connectionRow(connection, peersById) {
  const name = (/** @type {Peer} */ peer) => peer.service ?? peer.peerId;
  const [first, second] = connection.peers
    .map((id) => peersById.get(id) ?? { peerId: id })
    .sort((a, b) => name(a).localeCompare(name(b)));
  const last = connection.checks.reduce(
    (/** @type {HealthCheck | null} */ newest, check) =>
      newest && BigInt(newest.atUnixNano) > BigInt(check.atUnixNano) ? newest : check,
    null,
  );
  const closed =
    connection.closedUnixNano &&
    `${REASONS[connection.closeReason ?? ""] ?? "closed"}, ${ago(BigInt(connection.closedUnixNano), Date.now())}`;
  const silentNs = connection.silentSinceUnixNano;
  const [label, mark] = connection.isOpen ? ["Open", "good"] : ["Closed", "quiet"];
  const state = [
    silentNs
      ? h("span", { class: "mark warn" }, "Not heard from")
      : h("span", { class: `mark ${mark}` }, label),
    silentNs && h("small", {}, ` ${since(BigInt(silentNs))}`),
    closed && h("small", {}, ` ${closed}`),
    connection.failedChecks > 0 &&
      h(
        "span",
        { class: "mark warn" },
        `${connection.estimated ? "~" : ""}${plural(connection.failedChecks, "health check")} failed`,
      ),
  ];
  const cells = [
    state,
    [
      connection.relay
        ? h(
            "span",
            {},
            "via ",
            peerName(peersById.get(connection.relay) ?? { peerId: connection.relay }),
          )
        : "direct",
    ],
    [last?.roundTripNano ? duration(last.roundTripNano) : "–"],
    clocks(last, peersById),
    [
      connection.sinceUnixNano
        ? h(
            "span",
            { title: dateTime(BigInt(connection.sinceUnixNano)) },
            ago(BigInt(connection.sinceUnixNano), Date.now()),
          )
        : "–",
    ],
    [
      last
        ? h(
            "a",
            { href: `/trace/${last.traceId}`, "data-nav": true },
            ago(BigInt(last.atUnixNano), Date.now()),
          )
        : "–",
    ],
  ];
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, peerName(first), " – ", peerName(second)),
    ...cells.map((children, index) => h("td", { "data-label": COLUMNS[index + 1] }, ...children)),
  );
}

/**
 * Describe the clock skew if it exceeds the measurement error.
 *
 * @param {HealthCheck | null} check
 * @param {Map<string, Peer>} peersById
 */
function clocks(check, peersById) {
  if (check?.clockOffsetNano === null || check?.clockOffsetNano === undefined) return ["–"];
  const [offsetNs, errorNs] = [Math.abs(check.clockOffsetNano), check.clockErrorNano ?? 0];
  const error = h("small", {}, ` ± ${duration(errorNs)}`);
  if (offsetNs <= errorNs) return ["none detected", error];
  const by = untrustedText(peersById.get(check.by)?.service ?? check.by);
  return [
    h(
      "span",
      { title: "Clock offset of the checking peer relative to the remote peer" },
      duration(offsetNs),
    ),
    error,
    h("small", {}, " ", by, check.clockOffsetNano > 0 ? " is behind" : " is ahead"),
  ];
}

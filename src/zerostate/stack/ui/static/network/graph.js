// @ts-check
// Peer topology graph. The connections table is its accessible equivalent.

/** @import { Network, PeerConnection } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { Peer } from "../base/peers.js" */
import { h, svg } from "../base/dom.js";
import { duration, escapeName, truncate } from "../base/format.js";
import { shortPeer } from "../base/peers.js";
import { routePath } from "../base/prefix.js";
import { HEIGHT, WIDTH, ringLayout } from "./layout.js";

/** Larger graphs are unreadable and are not drawn. */
const MAX_DRAWN = 40;

/** Path of a cross around the current point, so that colour is not the only sign. */
const CROSS = "m-3.5 -3.5l7 7m0 -7l-7 7";

/**
 * @param {Page} page
 * @param {Network} topology
 * @param {string | null} chosen The peer whose connections are highlighted.
 */
export function graph(page, topology, chosen) {
  const { peers, connections } = topology;
  if (peers.length > MAX_DRAWN)
    return h(
      "p",
      { class: "hint" },
      `The graph is limited to ${MAX_DRAWN} peers. See the connections table.`,
    );
  const at = ringLayout(
    peers.map(({ peerId }) => peerId),
    connections,
  );
  const lines = connections.flatMap((connection) => line(connection, at, chosen));
  const nodes = peers.map((peer) => node(page, peer, at, chosen, topology));
  return h(
    "div",
    { class: "network-graph" },
    svg(
      "svg",
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "group", "aria-label": "Peer topology" },
      ...lines,
      ...nodes,
    ),
    h(
      "p",
      { class: "hint" },
      "Solid: direct. Dashed: relayed. Faded: closed, or not heard from. Select a peer to filter its connections.",
    ),
  );
}

/**
 * @param {PeerConnection} connection
 * @param {ReturnType<typeof ringLayout>} at
 * @param {string | null} chosen
 */
function line(connection, at, chosen) {
  const [from, to] = connection.peers.map((peer) => at.get(peer));
  if (!from || !to) return [];
  const over = connection.relay ? at.get(connection.relay) : null;
  // Bend the edge so that its midpoint passes near the relay.
  const bend =
    over && `${controlPoint(over.x, from.x, to.x)} ${controlPoint(over.y, from.y, to.y)}`;
  const path = `M${from.x} ${from.y}${bend ? `Q${bend} ` : "L"}${to.x} ${to.y}`;
  const isPale = !connection.isOpen || (chosen !== null && !connection.peers.includes(chosen));
  const fastest = Math.min(
    ...connection.checks.map(({ roundTripNano }) => roundTripNano ?? Infinity),
  );
  const title = Number.isFinite(fastest) ? `RTT ${duration(fastest)}` : "RTT not measured";
  return [
    svg(
      "path",
      { d: path, class: `${connection.relay ? "relayed" : ""} ${isPale ? "pale" : ""}` },
      svg("title", {}, title),
    ),
  ];
}

/**
 * @param {number} relay
 * @param {number} from
 * @param {number} to
 */
function controlPoint(relay, from, to) {
  return Math.round(1.7 * relay - 0.35 * (from + to));
}

/**
 * @param {Page} page
 * @param {Peer} peer
 * @param {ReturnType<typeof ringLayout>} at
 * @param {string | null} chosen
 * @param {Network} topology
 */
function node(page, peer, at, chosen, { disconnectedUnixNano, silentSinceUnixNano }) {
  const isDisconnected = Object.hasOwn(disconnectedUnixNano, peer.peerId);
  const isSilent = Object.hasOwn(silentSinceUnixNano, peer.peerId);
  const state = (isDisconnected && ", disconnected") || (isSilent && ", not heard from") || "";
  const place = at.get(peer.peerId) ?? { x: 0, y: 0, anchor: "middle" };
  const isChosen = peer.peerId === chosen;
  const url = new URL(page.url);
  if (isChosen) url.searchParams.delete("peer");
  else url.searchParams.set("peer", peer.peerId);
  const name = truncate(escapeName(peer.service || shortPeer(peer.peerId)), 18);
  const isAbove = place.anchor === "middle" && place.y < HEIGHT / 2;
  const [dx, dy] =
    place.anchor === "middle" ? [0, isAbove ? -14 : 24] : [place.anchor === "start" ? 14 : -14, 4];
  return svg(
    "a",
    {
      href: routePath(url) + url.search,
      "data-nav": true,
      "aria-label": `${name} ${shortPeer(peer.peerId)}${state}`,
      class: isDisconnected ? "disconnected" : isSilent && "silent",
      "aria-current": isChosen && "true",
    },
    svg("circle", { cx: place.x, cy: place.y, r: 8 }),
    isDisconnected && svg("path", { d: `M${place.x} ${place.y}${CROSS}` }),
    svg("text", { x: place.x + dx, y: place.y + dy, "text-anchor": place.anchor }, name),
  );
}

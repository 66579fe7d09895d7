// @ts-check
// Display of peer names and their 52-character IDs.

import { h, untrustedText } from "./dom.js";

/** @typedef {{peerId: string, service?: string | null}} Peer */

/**
 * Abbreviate a peer ID to its suffix, since all IDs share a prefix.
 *
 * @param {string} peerId
 */
export function shortPeer(peerId) {
  return peerId.length > 12 ? `…${peerId.slice(-6)}` : peerId;
}

/**
 * Render a peer's service name and abbreviated ID.
 *
 * @param {Peer | null | undefined} peer
 */
export function peerName(peer) {
  if (!peer) return h("span", { class: "nothing" }, "unknown");
  const id = h("small", { class: "mono", title: peer.peerId }, shortPeer(peer.peerId));
  return h("span", { class: "peer" }, peer.service ? untrustedText(peer.service) : null, " ", id);
}

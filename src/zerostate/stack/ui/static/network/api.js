// @ts-check
// Client for `/api/zs/network`: peer connections and gossip propagation.

/** @import { Peer } from "../base/peers.js" */
import { getJson } from "../base/api.js";

/**
 * @typedef {object} Check A successful health check.
 * @property {string} by The checking peer.
 * @property {string} atUnixNano
 * @property {string} traceId
 * @property {number | null} roundTripNano
 * @property {number | null} clockOffsetNano Remote clock minus the checking peer's clock.
 * @property {number | null} clockErrorNano
 *
 * @typedef {object} Connection
 * @property {[string, string]} peers
 * @property {boolean} isOpen
 * @property {string | null} sinceUnixNano
 * @property {string | null} closedUnixNano
 * @property {string | null} closeReason
 * @property {string | null} relay
 * @property {number} failedChecks
 * @property {Check[]} checks The latest check by each peer.
 *
 * @typedef {object} Message
 * @property {string} messageId
 * @property {string | null} type
 * @property {Peer | null} author
 * @property {string} atUnixNano
 * @property {string} traceId
 * @property {string} spanId
 * @property {number} reached How many peers it reached.
 *
 * @typedef {object} Arrival
 * @property {Peer} peer
 * @property {Peer | null} forwarder
 * @property {number | null} hops
 * @property {number} afterNano Time since the author signed the message.
 * @property {number | null} clockErrorNano null if the clock skew is unknown.
 * @property {string} traceId
 * @property {string} spanId
 *
 * @typedef {object} Arrivals
 * @property {number | null} halfAfterNano
 * @property {number | null} allAfterNano
 * @property {Arrival[]} arrivals In order of arrival.
 * @property {Peer[]} notSeenAt
 *
 * @typedef {Message & Arrivals} Spread
 */

/**
 * @param {URLSearchParams} range `start` and `end`.
 * @param {AbortSignal} signal
 * @returns {Promise<{peers: Peer[], connections: Connection[]}>}
 */
export function getNetwork(range, signal) {
  return getJson(`/api/zs/network?${range}`, signal);
}

/**
 * @param {URLSearchParams} range
 * @param {AbortSignal} signal
 * @returns {Promise<Message[]>} Newest first.
 */
export async function getMessages(range, signal) {
  const { messages } = await getJson(`/api/zs/network/messages?${range}`, signal);
  return messages;
}

/**
 * @param {string} messageId
 * @param {URLSearchParams} range
 * @param {AbortSignal} signal
 * @returns {Promise<Spread>}
 */
export function getSpread(messageId, range, signal) {
  return getJson(`/api/zs/network/messages/${encodeURIComponent(messageId)}?${range}`, signal);
}

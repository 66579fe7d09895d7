// @ts-check
// Client for `/api/zs/network`: peer connections, payments and gossip propagation.

/** @import { GossipMessage, GossipSpread, Network, NetworkPayments } from "../../responses.js" */
import { getJson } from "../base/api.js";

/**
 * @param {URLSearchParams} range `start` and `end`.
 * @param {AbortSignal} signal
 * @returns {Promise<Network>}
 */
export function getNetwork(range, signal) {
  return getJson(`/api/zs/network?${range}`, signal);
}

/**
 * @param {URLSearchParams} range
 * @param {AbortSignal} signal
 * @returns {Promise<NetworkPayments>}
 */
export function getPayments(range, signal) {
  return getJson(`/api/zs/network/payments?${range}`, signal);
}

/**
 * @param {URLSearchParams} range
 * @param {AbortSignal} signal
 * @returns {Promise<GossipMessage[]>} Newest first.
 */
export async function getMessages(range, signal) {
  const { messages } = await getJson(`/api/zs/network/messages?${range}`, signal);
  return messages;
}

/**
 * @param {string} messageId
 * @param {URLSearchParams} range
 * @param {AbortSignal} signal
 * @returns {Promise<GossipSpread>}
 */
export function getSpread(messageId, range, signal) {
  return getJson(`/api/zs/network/messages/${encodeURIComponent(messageId)}?${range}`, signal);
}

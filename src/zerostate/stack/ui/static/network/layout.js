// @ts-check
// Circular layout for the peer graph. Pure.

/** @typedef {{x: number, y: number, anchor: "start" | "middle" | "end"}} Position */

export const WIDTH = 640;
export const HEIGHT = 400;

/** Margins for labels, in SVG units. */
const [MARGIN_X, MARGIN_Y] = [150, 44];

/**
 * Place peers on a ring so that every edge is visible, with connected peers adjacent where
 * possible.
 *
 * @param {string[]} peers
 * @param {{peers: [string, string]}[]} connections
 * @returns {Map<string, Position>}
 */
export function ringLayout(peers, connections) {
  const order = ringOrder(peers, connections);
  return new Map(
    order.map((peer, index) => {
      const angle = (2 * Math.PI * index) / order.length - Math.PI / 2;
      const [right, down] = [Math.cos(angle), Math.sin(angle)];
      const x = WIDTH / 2 + right * (WIDTH / 2 - MARGIN_X);
      const y = HEIGHT / 2 + down * (HEIGHT / 2 - MARGIN_Y);
      const anchor = Math.abs(right) < 0.2 ? "middle" : right > 0 ? "start" : "end";
      return [peer, { x: Math.round(x), y: Math.round(y), anchor }];
    }),
  );
}

/**
 * @param {string[]} peers
 * @param {{peers: [string, string]}[]} connections
 */
function ringOrder(peers, connections) {
  /** @type {Map<string, Set<string>>} */
  const neighbours = new Map(peers.map((peer) => [peer, new Set()]));
  for (const {
    peers: [peerA, peerB],
  } of connections) {
    neighbours.get(peerA)?.add(peerB);
    neighbours.get(peerB)?.add(peerA);
  }
  const degree = (/** @type {string} */ peer) => neighbours.get(peer)?.size ?? 0;
  const left = [...peers].sort((a, b) => degree(b) - degree(a) || (a < b ? -1 : 1));
  const order = left.splice(0, 1);
  while (left.length) {
    const near = neighbours.get(order[order.length - 1]);
    const next = left.findIndex((peer) => near?.has(peer));
    order.push(...left.splice(Math.max(0, next), 1));
  }
  return order;
}

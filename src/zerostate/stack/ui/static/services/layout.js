// @ts-check
// Service map layout. Pure.

/** @import { GraphEdge, GraphNode, ServiceGraph } from "./graph.js" */
import { Graph, layout } from "../vendor/dagre/dagre.esm.js";

/**
 * @typedef {{x: number, y: number}} Place
 * @typedef {{width: number, height: number}} Size
 * @typedef {GraphNode & Place & Size} PlacedNode `x` and `y` are its centre.
 * @typedef {GraphEdge & Place & {points: Place[]}} PlacedEdge `x` and `y` locate its label.
 * @typedef {Size & {nodes: PlacedNode[], edges: PlacedEdge[], isDense: boolean, isAcross: boolean}} Drawing
 */

/** Larger graphs show node names only and omit edge labels. */
const MAX_DETAILED = { nodes: 30, edges: 45 };

/**
 * Lay out the graph left to right or top to bottom, whichever allows the larger scale.
 *
 * @param {ServiceGraph} graph
 * @param {Size} box Available space.
 * @returns {Drawing}
 */
export function drawingOf(graph, box) {
  const isDense = graph.nodes.size > MAX_DETAILED.nodes || graph.edges.length > MAX_DETAILED.edges;
  const across = placed(graph, "LR", isDense);
  if (isDense) return across;
  const down = placed(graph, "TB", isDense);
  return scaleOf(down, box) > scaleOf(across, box) ? down : across;
}

/**
 * @param {Size} content
 * @param {Size} box
 */
export function scaleOf(content, box) {
  return Math.min(box.width / content.width, box.height / content.height);
}

/**
 * @param {ServiceGraph} graph
 * @param {"LR" | "TB"} direction
 * @param {boolean} isDense
 * @returns {Drawing}
 */
function placed({ nodes, edges }, direction, isDense) {
  const size = isDense ? { width: 164, height: 24 } : { width: 158, height: 46 };
  const label = isDense ? { width: 0, height: 0 } : { width: 96, height: 28 };
  const spacing = isDense ? { nodesep: 8, edgesep: 4, ranksep: 90 } : { nodesep: 26, edgesep: 18, ranksep: 60 };
  const graph = new Graph({ multigraph: true });
  graph.setGraph({ rankdir: direction, marginx: 12, marginy: 12, ...spacing });
  for (const id of nodes.keys()) graph.setNode(id, { ...size });
  for (const { from, to, call } of edges) {
    // Self-calls appear only in the table.
    if (from !== to) graph.setEdge(from, to, { ...label, labelpos: "c" }, call.connection);
  }
  layout(graph);
  const { width, height } = graph.graph();
  const isAcross = direction === "LR";
  const routed = (/** @type {GraphEdge} */ edge) => {
    const found = graph.edge(edge.from, edge.to, edge.call.connection);
    const [from, to] = [graph.node(edge.from), graph.node(edge.to)];
    const way = Math.sign(isAcross ? to.x - from.x : to.y - from.y);
    // Label ranks and node ranks alternate. An edge runs straight through each rank and bends
    // between ranks.
    const between = found.points.slice(1, -1).flatMap((/** @type {Place} */ { x, y }, /** @type {number} */ at) => {
      const rank = at % 2 ? size : label;
      return [-way / 2, way / 2].map((part) => (isAcross ? { x: x + part * rank.width, y } : { x, y: y + part * rank.height }));
    });
    return { ...edge, ...found, points: [facing(from, between[0], isAcross), ...between, facing(to, between[between.length - 1], isAcross)] };
  };
  return {
    width: Math.max(1, width),
    height: Math.max(1, height),
    isDense,
    isAcross,
    nodes: [...nodes.values()].map((node) => ({ ...node, ...graph.node(node.id) })),
    edges: edges.filter(({ from, to }) => from !== to).map(routed),
  };
}

/**
 * Return the point where an edge attaches to a node, on the side facing `place`. An edge to any
 * other side could pass behind adjacent nodes.
 *
 * @param {Place & Size} node
 * @param {Place} place
 * @param {boolean} isAcross
 * @returns {Place}
 */
function facing({ x, y, width, height }, place, isAcross) {
  // Spread the attachment points apart and keep them off the corners.
  const aside = (/** @type {number} */ away, /** @type {number} */ side) => (Math.tanh(away / (3 * side)) * side) / 3;
  if (isAcross) return { x: x + (Math.sign(place.x - x) * width) / 2, y: y + aside(place.y - y, height) };
  return { x: x + aside(place.x - x, width), y: y + (Math.sign(place.y - y) * height) / 2 };
}

/**
 * Return a smooth SVG path through all points, which avoid the nodes and include the label
 * position.
 *
 * @param {Place[]} points
 * @param {boolean} isAcross Whether the layout is horizontal.
 */
export function curve(points, isAcross) {
  const at = (/** @type {number} */ x, /** @type {number} */ y) => `${x.toFixed(1)} ${y.toFixed(1)}`;
  const parts = points.slice(1).map((to, index) => {
    const from = points[index];
    const [x, y] = [(from.x + to.x) / 2, (from.y + to.y) / 2];
    const bends = isAcross ? `${at(x, from.y)} ${at(x, to.y)}` : `${at(from.x, y)} ${at(to.x, y)}`;
    return `C${bends} ${at(to.x, to.y)}`;
  });
  return `M${at(points[0].x, points[0].y)}${parts.join("")}`;
}

// @ts-check
// Service map layout. Pure.

/** @import { GraphEdge, GraphNode, ServiceGraph } from "./graph.js" */
import { Graph, layout } from "../vendor/dagre/dagre.esm.js";

/**
 * @typedef {{x: number, y: number}} Position
 * @typedef {{width: number, height: number}} Size
 * @typedef {GraphNode & Position & Size} PlacedNode `x` and `y` are its centre.
 * @typedef {GraphEdge & Position & {points: Position[]}} PlacedEdge `x` and `y` locate its label.
 * @typedef {Size & {nodes: PlacedNode[], edges: PlacedEdge[], extraChars: number, isDense: boolean, isHorizontal: boolean}} Drawing
 */

/** Larger graphs show node names only and omit edge labels. */
const MAX_DETAILED = { nodes: 30, edges: 45 };

/** Nodes are widened by up to `MAX_EXTRA_CHARS` for the longest name. */
const NODE_PX = 158;
const CHAR_PX = 8;
const MAX_EXTRA_CHARS = 14;

/**
 * Return the length of a name that fits a node of minimum width.
 *
 * @param {GraphNode["type"]} type
 * @param {boolean} isFailing The error rate shares the line.
 */
export function nameChars(type, isFailing) {
  return isFailing ? 12 : type === "service" ? 18 : 16;
}

/**
 * Lay out the graph left to right or top to bottom, whichever allows the larger scale.
 *
 * @param {ServiceGraph} graph
 * @param {Size} box Available space.
 * @returns {Drawing}
 */
export function drawingOf(graph, box) {
  const isDense = graph.nodes.size > MAX_DETAILED.nodes || graph.edges.length > MAX_DETAILED.edges;
  const across = layOut(graph, "LR", isDense);
  if (isDense) return across;
  const down = layOut(graph, "TB", isDense);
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
function layOut({ nodes, edges }, direction, isDense) {
  const lengths = [...nodes.values()].map(({ name, type, metrics }) =>
    type === "database" ? 0 : name.length - nameChars(type, Boolean(metrics?.errors)),
  );
  const extraChars = isDense ? 0 : Math.min(MAX_EXTRA_CHARS, Math.max(0, ...lengths));
  const size = isDense
    ? { width: 164, height: 24 }
    : { width: NODE_PX + extraChars * CHAR_PX, height: 46 };
  const label = isDense ? { width: 0, height: 0 } : { width: 96, height: 28 };
  const spacing = isDense
    ? { nodesep: 8, edgesep: 4, ranksep: 90 }
    : { nodesep: 26, edgesep: 18, ranksep: 60 };
  const graph = new Graph({ multigraph: true });
  graph.setGraph({ rankdir: direction, marginx: 12, marginy: 12, ...spacing });
  for (const id of nodes.keys()) graph.setNode(id, { ...size });
  for (const { from, to, call } of edges) {
    // Self-calls appear only in the table.
    if (from !== to) graph.setEdge(from, to, { ...label, labelpos: "c" }, call.connection);
  }
  layout(graph);
  const { width, height } = graph.graph();
  const isHorizontal = direction === "LR";
  const routed = (/** @type {GraphEdge} */ edge) => {
    const route = graph.edge(edge.from, edge.to, edge.call.connection);
    const [from, to] = [graph.node(edge.from), graph.node(edge.to)];
    const sign = Math.sign(isHorizontal ? to.x - from.x : to.y - from.y);
    // Label ranks and node ranks alternate. An edge runs straight through each rank and bends
    // between ranks.
    const between = route.points
      .slice(1, -1)
      .flatMap((/** @type {Position} */ { x, y }, /** @type {number} */ at) => {
        const rank = at % 2 ? size : label;
        return [-sign / 2, sign / 2].map((part) =>
          isHorizontal ? { x: x + part * rank.width, y } : { x, y: y + part * rank.height },
        );
      });
    return {
      ...edge,
      ...route,
      points: [
        facing(from, between[0], isHorizontal),
        ...between,
        facing(to, between[between.length - 1], isHorizontal),
      ],
    };
  };
  return {
    width: Math.max(1, width),
    height: Math.max(1, height),
    extraChars,
    isDense,
    isHorizontal,
    nodes: [...nodes.values()].map((node) => ({ ...node, ...graph.node(node.id) })),
    edges: edges.filter(({ from, to }) => from !== to).map(routed),
  };
}

/**
 * Return the point where an edge attaches to a node, on the side facing `target`. An edge to any
 * other side could pass behind adjacent nodes.
 *
 * @param {Position & Size} node
 * @param {Position} target
 * @param {boolean} isHorizontal
 * @returns {Position}
 */
function facing({ x, y, width, height }, target, isHorizontal) {
  // Spread the attachment points apart and keep them off the corners.
  const aside = (/** @type {number} */ away, /** @type {number} */ side) =>
    (Math.tanh(away / (3 * side)) * side) / 3;
  if (isHorizontal)
    return { x: x + (Math.sign(target.x - x) * width) / 2, y: y + aside(target.y - y, height) };
  return { x: x + aside(target.x - x, width), y: y + (Math.sign(target.y - y) * height) / 2 };
}

/**
 * Return a smooth SVG path through all points, which avoid the nodes and include the label
 * position.
 *
 * @param {Position[]} points
 * @param {boolean} isHorizontal Whether the layout is horizontal.
 */
export function curve(points, isHorizontal) {
  const at = (/** @type {number} */ x, /** @type {number} */ y) =>
    `${x.toFixed(1)} ${y.toFixed(1)}`;
  const parts = points.slice(1).map((to, index) => {
    const from = points[index];
    const [x, y] = [(from.x + to.x) / 2, (from.y + to.y) / 2];
    const bends = isHorizontal
      ? `${at(x, from.y)} ${at(x, to.y)}`
      : `${at(from.x, y)} ${at(to.x, y)}`;
    return `C${bends} ${at(to.x, to.y)}`;
  });
  return `M${at(points[0].x, points[0].y)}${parts.join("")}`;
}

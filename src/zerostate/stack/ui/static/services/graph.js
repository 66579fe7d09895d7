// @ts-check
// Service dependency graph model. Pure.

/** @import { Edge, Figures, RedMetrics, ServiceRow } from "../../responses.js" */
/** @import { Connection, Graph } from "./api.js" */

/**
 * @typedef {"service" | "database" | "external" | "topic"} NodeType
 *
 * @typedef {object} GraphNode
 * @property {string} id
 * @property {string} name
 * @property {NodeType} type
 * @property {RedMetrics | null} metrics null for uninstrumented nodes.
 * @property {boolean} [isBackground] Whether the metrics are those of background work.
 *
 * @typedef {object} GraphEdge
 * @property {string} from
 * @property {string} to
 * @property {Edge} call
 *
 * @typedef {{nodes: Map<string, GraphNode>, edges: GraphEdge[]}} ServiceGraph
 */

/**
 * @param {NodeType} type
 * @param {string} name
 */
export function nodeId(type, name) {
  return `${type}:${name}`;
}

/**
 * Return a node's name for use in text. A queue or topic often has the name of its consumer.
 *
 * @param {NodeType} type
 * @param {string} name
 */
export function nodeLabel(type, name) {
  return type === "topic" ? `destination ${name}` : name;
}

/**
 * Split a database's name: `system://address/database` or `system/database`. Missing parts are empty.
 *
 * @param {string} name
 */
export function databaseParts(name) {
  const [, system = "", address = "", database = ""] =
    /^([^/]*?)(?::\/\/(\/.*(?=\/)|[^/]*))?(?:\/(.*))?$/s.exec(name) ?? [];
  return { system: system === "db" ? "" : system, address, database };
}

/**
 * Return a service's request metrics, or else those of its jobs or its background work.
 *
 * @param {ServiceRow} service
 * @returns {Figures}
 */
export function metricsOf(service) {
  return service.background ?? service.spans ?? service;
}

/** @type {Record<Connection, [NodeType, NodeType]>} Source and target node types by connection type. */
export const ENDS = {
  request: ["service", "service"],
  messaging: ["service", "service"],
  database: ["service", "database"],
  external: ["service", "external"],
  publish: ["service", "topic"],
  consume: ["topic", "service"],
};

/**
 * Drop direct messaging edges that duplicate a path through a topic.
 *
 * @param {Edge[]} calls
 * @returns {Edge[]}
 */
function withoutShortcuts(calls) {
  const readers = calls.filter(({ connection }) => connection === "consume");
  const topicRoutes = new Set(
    calls
      .filter(({ connection }) => connection === "publish")
      .flatMap((sent) =>
        readers
          .filter((got) => got.client === sent.server)
          .map((got) => JSON.stringify([sent.client, got.server])),
      ),
  );
  return calls.filter(
    ({ connection, client, server }) =>
      connection !== "messaging" || !topicRoutes.has(JSON.stringify([client, server])),
  );
}

/**
 * Return a call's latency percentiles: the client's, or the consumer's for messaging.
 *
 * @param {Edge} call
 * @returns {{p50: number, p95: number, p99: number}}
 */
export function durationsOf(call) {
  return call.connection === "messaging" ? call.atServer : call;
}

/**
 * @param {Graph} graph
 * @returns {ServiceGraph}
 */
export function graphOf({ services, calls }) {
  /** @type {Map<string, GraphNode>} */
  const nodes = new Map();
  for (const service of services) {
    const id = nodeId("service", service.service);
    nodes.set(id, {
      id,
      name: service.service,
      type: "service",
      metrics: metricsOf(service),
      isBackground: Boolean(service.background),
    });
  }
  /** @type {(type: NodeType, name: string) => string} */
  const ensureNode = (type, name) => {
    // A call without context propagation looks external; map it to the known service.
    const nodeType = type === "external" && nodes.has(nodeId("service", name)) ? "service" : type;
    const id = nodeId(nodeType, name);
    if (!nodes.has(id)) nodes.set(id, { id, name, type: nodeType, metrics: null });
    return id;
  };
  const edges = withoutShortcuts(calls).map((call) => {
    const [from, to] = ENDS[call.connection];
    return { from: ensureNode(from, call.client), to: ensureNode(to, call.server), call };
  });
  return { nodes, edges };
}

/**
 * Return the subgraph of a node and its direct neighbours.
 *
 * @param {ServiceGraph} graph
 * @param {string} id
 * @returns {ServiceGraph}
 */
export function neighbourhood({ nodes, edges }, id) {
  const near = edges.filter(({ from, to }) => from === id || to === id);
  const ids = new Set([id, ...near.flatMap(({ from, to }) => [from, to])]);
  return {
    nodes: new Map([...nodes].filter(([ensureNode]) => ids.has(ensureNode))),
    edges: edges.filter(({ from, to }) => ids.has(from) && ids.has(to)),
  };
}

/**
 * @param {string} name
 * @param {string} filterText Case-insensitive substring; empty matches everything.
 */
export function nameMatches(name, filterText) {
  return name.toLowerCase().includes(filterText.trim().toLowerCase());
}

// @ts-check
// Span filters and text search within a trace. Pure.

/** @import { CriticalPath } from "./critical_path.js" */
/** @import { Span, Trace, TreeNode } from "./model.js" */
import { rowsOf } from "./model.js";

/**
 * @typedef {object} Filter
 * @property {string[]} services Services to show; empty for all.
 * @property {boolean} isErrors Show only error spans.
 * @property {boolean} isOnPath Show only spans on the critical path.
 */

/**
 * @param {URLSearchParams} params
 * @returns {Filter}
 */
export function readFilter(params) {
  const only = params.getAll("only");
  return {
    services: params.getAll("service"),
    isErrors: only.includes("errors"),
    isOnPath: only.includes("critical-path"),
  };
}

/**
 * @param {Filter} filter
 * @returns {[string, string][]} URL parameters for `readFilter`.
 */
export function filterParams({ services, isErrors, isOnPath }) {
  /** @type {[string, string][]} */
  const params = services.map((service) => ["service", service]);
  if (isErrors) params.push(["only", "errors"]);
  if (isOnPath) params.push(["only", "critical-path"]);
  return params;
}

/**
 * @param {Trace} trace
 * @param {Filter} filter
 * @param {CriticalPath} path
 * @returns {Set<Span> | null} The matching spans; null if no filter is active.
 */
export function filterSpans(trace, { services, isErrors, isOnPath }, path) {
  if (!services.length && !isErrors && !isOnPath) return null;
  const selected = new Set(services);
  return new Set(
    trace.spans.filter(
      (span) =>
        (!selected.size || selected.has(span.service)) &&
        (!isErrors || span.status === "ERROR") &&
        (!isOnPath || path.has(span)),
    ),
  );
}

/**
 * @param {Iterable<TreeNode>} spans
 * @returns {Set<TreeNode>} The spans and their ancestors, which preserves the tree structure.
 */
export function withAncestors(spans) {
  /** @type {Set<TreeNode>} */
  const kept = new Set();
  for (const span of spans) {
    for (let at = /** @type {TreeNode | null} */ (span); at && !kept.has(at); at = at.parent)
      kept.add(at);
  }
  return kept;
}

/**
 * @param {Trace} trace
 * @param {string} text
 * @returns {Set<Span>} Spans whose name or service contains `text`.
 */
export function findByName(trace, text) {
  const needle = text.toLowerCase();
  /** @type {Map<string, boolean>} */
  const cache = new Map();
  const matches = (/** @type {string} */ name) => {
    const isMatch = cache.get(name) ?? name.toLowerCase().includes(needle);
    cache.set(name, isMatch);
    return isMatch;
  };
  return new Set(trace.spans.filter((span) => matches(span.name) || matches(span.service)));
}

/**
 * @param {Trace} trace
 * @param {Set<Span>} spans
 * @returns {Span[]} The spans in pre-order.
 */
export function inTreeOrder(trace, spans) {
  if (!spans.size) return [];
  return rowsOf(trace.roots, new Set()).flatMap(({ node }) =>
    node.type === "span" && spans.has(node) ? node : [],
  );
}

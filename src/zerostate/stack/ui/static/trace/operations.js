// @ts-check
// Operation tree for flame graphs and comparisons: merges spans with the same call path. Pure.

/** @import { Span, Trace, TreeNode } from "./model.js" */

/**
 * @typedef {object} Operation Spans with the same name, service and ancestor operations.
 * @property {string} name
 * @property {string} service
 * @property {Operation | null} parent
 * @property {Map<string, Operation>} children Keyed by name and service, longest first.
 * @property {number} depth
 * @property {number} spanCount
 * @property {number} errorCount
 * @property {number} durationNs Sum of the span durations.
 * @property {number} selfNs
 * @property {number} totalNs Self time plus the children's total time, even where they overlap.
 * @property {Span | null} longest
 */

/**
 * @param {Trace} trace
 * @returns {Operation} An unnamed root that represents the entire trace.
 */
export function operationsOf(trace) {
  const whole = operation("", "", null);
  const all = [whole];
  /** @type {[TreeNode, Operation][]} */
  const stack = trace.roots.map((node) => [node, whole]);
  for (let next = stack.pop(); next; next = stack.pop()) {
    const [node, above] = next;
    let merged = above;
    // Children of a missing parent take its position.
    if (node.type === "span") {
      const key = operationKey(node);
      merged = above.children.get(key) ?? operation(node.name, node.service, above);
      if (!merged.spanCount) {
        above.children.set(key, merged);
        all.push(merged);
      }
      add(merged, node);
    }
    for (const child of node.children) stack.push([child, merged]);
  }
  // Parents precede their children in `all`, so iterate in reverse.
  for (const entry of all.reverse()) {
    entry.totalNs += entry.selfNs;
    if (entry.parent) entry.parent.totalNs += entry.totalNs;
    entry.children = new Map([...entry.children].sort(([, a], [, b]) => b.totalNs - a.totalNs));
  }
  return whole;
}

/**
 * @param {Span} span
 * @returns {string} A key for the name and service; cheap, because it is computed for every span.
 */
export const operationKey = ({ service, name }) => `${service.length} ${service}${name}`;

/**
 * @param {string} name
 * @param {string} service
 * @param {Operation | null} parent
 * @returns {Operation}
 */
function operation(name, service, parent) {
  return {
    name,
    service,
    parent,
    children: new Map(),
    depth: parent ? parent.depth + 1 : 0,
    spanCount: 0,
    errorCount: 0,
    durationNs: 0,
    selfNs: 0,
    totalNs: 0,
    longest: null,
  };
}

/**
 * @param {Operation} to
 * @param {Span} span
 */
function add(to, span) {
  to.spanCount += 1;
  to.errorCount += Number(span.status === "ERROR");
  to.durationNs += span.durationNs;
  to.selfNs += span.selfNs;
  if (!to.longest || span.durationNs > to.longest.durationNs) to.longest = span;
}

/**
 * @typedef {{operation: Operation, from: number, to: number}} Frame `from` and `to` are fractions
 *   of the width.
 */

/**
 * Compute the flame graph frames: `top` and its ancestors at full width, and the descendants that
 * are wide enough to see.
 *
 * @param {Operation} top
 * @param {{minShare: number, maxLevels: number}} limits
 * @returns {Frame[]} Parents before their children.
 */
export function framesOf(top, { minShare, maxLevels }) {
  /** @type {Frame[]} */
  const frames = [];
  for (let at = top.parent; at; at = at.parent) frames.unshift({ operation: at, from: 0, to: 1 });
  const first = frames.length;
  frames.push({ operation: top, from: 0, to: 1 });
  // Breadth-first: the list grows during iteration.
  for (let at = first; at < frames.length; at++) {
    const { operation: above, from, to } = frames[at];
    if (above.depth - top.depth >= maxLevels) continue;
    let left = from;
    for (const below of above.children.values()) {
      const width = above.totalNs ? ((to - from) * below.totalNs) / above.totalNs : 0;
      if (width < minShare) break;
      frames.push({ operation: below, from: left, to: left + width });
      left += width;
    }
  }
  return frames;
}

// @ts-check
// Spans that did the same thing in the same place, as one: for flame graphs and comparisons.
// Pure.

/** @import { Span, Trace, TreeNode } from "./model.js" */
import { selfNs } from "./self_time.js";

/**
 * @typedef {object} Operation Spans of one name and service whose ancestors are alike, too.
 * @property {string} name
 * @property {string} service
 * @property {Operation | null} parent
 * @property {Map<string, Operation>} children By name and service; the longest first.
 * @property {number} depth
 * @property {number} spanCount
 * @property {number} errorCount
 * @property {number} durationNs Of its spans together.
 * @property {number} selfNs
 * @property {number} totalNs Its own time and that of all below, even where they overlap.
 * @property {Span | null} longest
 */

/**
 * @param {Trace} trace
 * @returns {Operation} The whole trace, which has no name.
 */
export function operationsOf(trace) {
  const whole = operation("", "", null);
  const all = [whole];
  /** @type {[TreeNode, Operation][]} */
  const waiting = trace.roots.map((node) => [node, whole]);
  for (let next = waiting.pop(); next; next = waiting.pop()) {
    const [node, above] = next;
    let here = above;
    // The children of a span that never arrived stand where it would.
    if (node.type === "span") {
      const key = operationKey(node);
      here = above.children.get(key) ?? operation(node.name, node.service, above);
      if (!here.spanCount) {
        above.children.set(key, here);
        all.push(here);
      }
      add(here, node);
    }
    for (const child of node.children) waiting.push([child, here]);
  }
  // Parents come before their children.
  for (const one of all.reverse()) {
    one.totalNs += one.selfNs;
    if (one.parent) one.parent.totalNs += one.totalNs;
    one.children = new Map([...one.children].sort(([, a], [, b]) => b.totalNs - a.totalNs));
  }
  return whole;
}

/**
 * @param {Span} span
 * @returns {string} The same for spans of one name and service; cheap, for there are many.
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
  to.selfNs += selfNs(span);
  if (!to.longest || span.durationNs > to.longest.durationNs) to.longest = span;
}

/**
 * @typedef {{operation: Operation, from: number, to: number}} Frame Both ends are shares of
 *   the width.
 */

/**
 * What a flame graph draws: an operation over all of the width, those above it, and below
 * it those that are wide enough to be seen.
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
  // The list grows while it is gone through.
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

// @ts-check
// An affected trace beside a healthy one, on the same time scale.

/** @import { ExampleSpan } from "../../responses.js" */
/** @import { Span, Trace, TreeNode } from "../trace/model.js" */
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { duration, plural } from "../base/format.js";
import { buildUrl } from "../base/timerange.js";
import { busyNs, periodsOf } from "../trace/periods.js";

const MAX_ROWS = 12;

/** A narrower gap between two bars would be invisible. This also limits the bars of a row. */
const MIN_GAP_RATIO = 0.01;

/** @typedef {{spans: Span[], depth: number, timeNs: number}} Row Siblings with the same name and summary. */

/**
 * Return the rows of a trace in tree order. If there are too many, the example span, its
 * ancestors and the longest rows remain.
 *
 * @param {Trace} trace
 * @param {string} spanId
 */
export function waterfallRows(trace, spanId) {
  /** @type {Row[]} */
  const rows = [];
  /** @type {(nodes: TreeNode[], depth: number) => Row[]} */
  const merge = (nodes, depth) =>
    [
      ...Map.groupBy(
        nodes.flatMap((node) => (node.type === "span" ? [node] : node.children)),
        (span) => JSON.stringify([span.service, span.name, span.summary]),
      ).values(),
    ]
      .map((spans) => ({ spans, depth, timeNs: busyNs(spans) }))
      .reverse();
  const stack = merge(trace.roots, 0);
  for (let row = stack.pop(); row; row = stack.pop()) {
    rows.push(row);
    for (const child of merge(
      row.spans.flatMap(({ children }) => children),
      row.depth + 1,
    ))
      stack.push(child);
  }
  /** @type {Set<TreeNode>} */
  const path = new Set();
  for (
    let /** @type {TreeNode | null | undefined} */ node = trace.bySpanId.get(spanId);
    node;
    node = node.parent
  )
    path.add(node);
  const weights = new Map(
    rows.map((row) => [
      row,
      row.spans.some((span) => span.spanId === spanId)
        ? Infinity
        : row.timeNs + (row.spans.some((span) => path.has(span)) ? trace.durationNs : 0),
    ]),
  );
  const kept = new Set(
    rows.toSorted((a, b) => Number(weights.get(b)) - Number(weights.get(a))).slice(0, MAX_ROWS),
  );
  return rows.filter((row) => kept.has(row));
}

/**
 * @param {Trace} trace
 * @param {ExampleSpan} example
 * @param {number} scaleNs The duration of the full width.
 * @param {(service: string) => string} colour
 */
export function waterfall(trace, { traceId, spanId }, scaleNs, colour) {
  const rows = waterfallRows(trace, spanId);
  const originNs = Math.min(...rows.map(({ spans }) => spans[0].offsetNs));
  const items = rows.map(({ spans, depth, timeNs }) => {
    const example = spans.find((span) => span.spanId === spanId);
    const { service, name, summary, spanId: linked } = example ?? spans[0];
    const bars = periodsOf(spans, MIN_GAP_RATIO * scaleNs).map(({ startNs, endNs }) => {
      const bar = h("i");
      bar.style.left = `${Math.min(99, ((startNs - originNs) / scaleNs) * 100)}%`;
      bar.style.width = `${((endNs - startNs) / scaleNs) * 100}%`;
      return bar;
    });
    const label = h(
      "a",
      { href: buildUrl(`/trace/${traceId}`, { span: linked }), "data-nav": true },
      spans.some(({ status }) => status === "ERROR") && h("span", { class: "mark error" }, "error"),
      spans.length > 1 && `${spans.length} × `,
      untrustedName(name),
      " ",
      untrustedText(summary || service, "hint"),
    );
    label.style.paddingLeft = `${Math.min(depth, 8) * 8}px`;
    return h(
      "li",
      { class: colour(service), "aria-current": example && "true" },
      label,
      h("span", {}, ...bars),
      h("small", {}, duration(timeNs)),
    );
  });
  const omitted = trace.spans.length - rows.reduce((count, { spans }) => count + spans.length, 0);
  return [
    h("ul", { class: "waterfall" }, ...items),
    omitted > 0 && h("p", { class: "hint" }, `${plural(omitted, "shorter span")} not shown.`),
  ];
}

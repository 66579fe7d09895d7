// @ts-check
// Span tree model. Pure. Spans are untrusted: IDs may repeat, parents may form cycles and trees may
// be very deep, so nothing here recurses.

/** @import { Outline, SkewedClock } from "../../responses.js" */
/** @import { SpanState } from "./api.js" */
import { kindName, statusName } from "../base/otlp.js";
import { foldRepeats, foldedChildren } from "./folds.js";

const ID_DIGITS = 16;

/**
 * @typedef {object} Span
 * @property {"span"} type
 * @property {number} key Unique in the trace, even when span ids repeat.
 * @property {string} spanId
 * @property {string} storedId Equal to `spanId` unless a client and a server span share an ID.
 * @property {string} parentSpanId Empty for a root.
 * @property {string} name
 * @property {string} summary Statement, URL, model or topic; may be empty.
 * @property {string} service
 * @property {string} kind
 * @property {"UNSET" | "OK" | "ERROR"} status
 * @property {boolean} isUnmarked Whether "ERROR" was inferred, as from HTTP 500, and not recorded.
 * @property {SpanState | "unfinished" | ""} state Empty for a span that was exported with its end. Otherwise the duration is the elapsed time.
 * @property {number} offsetNs Since the trace's start.
 * @property {number} durationNs
 * @property {number} selfNs The part of the duration that no child covers.
 * @property {number} [recordedWaitNs] The time in the queue, as its worker measured it.
 * @property {number} clockOffsetNs Clock skew adjustment.
 * @property {number} depth 0 for a root.
 * @property {TreeNode | null} parent
 * @property {Span[]} children Ordered by start.
 * @property {Span | null} fold The row that stands for this span and its repetitions.
 * @property {boolean} isFold Whether this is such a row; see `foldRepeats`.
 * @property {boolean} isDuplicate Whether it repeats a sibling's call. That sibling is then its `parent`.
 * @property {[number, string][]} events Offsets from its start, and names.
 *
 * @typedef {object} MissingParent Placeholder for a parent span that was not received.
 * @property {"missing"} type
 * @property {number} key
 * @property {string} spanId
 * @property {Absence} absence
 * @property {number} offsetNs Offset of its first child.
 * @property {number} durationNs Extends to the end of its last child.
 * @property {0} depth
 * @property {null} parent
 * @property {Span[]} children
 *
 * @typedef {Span | MissingParent} TreeNode
 *
 * @typedef {object} Trace
 * @property {string} traceId
 * @property {TreeNode[]} roots Ordered by start.
 * @property {Span[]} spans Ordered by start.
 * @property {Span[]} folds
 * @property {Outline["tokens"]} tokens
 * @property {Outline["title"]} title
 * @property {boolean} isPartial Whether it was not sampled, and has only failed or slow work.
 * @property {boolean} hasMessages
 * @property {boolean} hasQueueSpans Whether it sends or consumes a message.
 * @property {Set<string>} profiledSpanIds The spans that have stack samples.
 * @property {boolean} summariesOmitted
 * @property {Map<string, Span>} bySpanId The first span with each ID.
 * @property {Map<string, number>} services Span count by service.
 * @property {Map<string, string>} plainNames `service.name` of each service shown with its namespace.
 * @property {bigint} startNs
 * @property {number} durationNs
 * @property {number} depth
 * @property {number} errorCount
 * @property {number} orphanCount
 * @property {Span[]} unfinished Spans that have not been exported.
 * @property {SkewedClock[]} clocks Skewed clocks.
 * @property {boolean} isUnadjusted Whether clock skew adjustment is disabled.
 *
 * @typedef {"missing" | "not shared" | "not sampled"} Absence Why a trace lacks a parent.
 *
 * @typedef {{node: TreeNode, expanded: boolean}} Row
 */

/**
 * @param {Outline} outline
 * @param {{isUnadjusted?: boolean}} [options] `isUnadjusted` disables clock skew adjustment.
 * @returns {Trace}
 */
export function buildTrace(outline, { isUnadjusted = false } = {}) {
  const read = readSpans(outline, isUnadjusted);
  const spans = [...read].sort(byStart);
  const earliestNs = spans[0]?.offsetNs ?? 0;
  let durationNs = 0;
  let key = 0;
  for (const span of spans) {
    span.key = key++;
    span.offsetNs -= earliestNs;
    durationNs = Math.max(durationNs, span.offsetNs + span.durationNs);
  }
  /** @type {Map<string, Span>} */
  const bySpanId = new Map();
  for (const span of read) if (!bySpanId.has(span.spanId)) bySpanId.set(span.spanId, span);
  for (const [spanId, waitNs] of Object.entries(outline.queueWaitsNs ?? {})) {
    const job = bySpanId.get(spanId);
    if (job) job.recordedWaitNs = waitNs;
  }
  const unshared = new Set(outline.unshared);
  const usualAbsence = outline.isPartial ? "not sampled" : "missing";
  const { roots, orphanCount } = linkParents(
    spans,
    bySpanId,
    (parentId) => (unshared.has(parentId) ? "not shared" : usualAbsence),
    outline.duplicates ?? {},
  );
  const preOrder = rowsOf(roots, new Set()).map(({ node }) => node);
  const depth = measureDepth(preOrder);
  return {
    traceId: outline.traceId,
    roots,
    spans,
    folds: foldRepeats(preOrder, outline.templates ?? {}),
    tokens: outline.tokens,
    title: outline.title,
    profiledSpanIds: new Set(outline.profiledSpanIds),
    isPartial: Boolean(outline.isPartial),
    hasMessages: Boolean(outline.hasMessages),
    hasQueueSpans: Boolean(outline.hasQueueSpans),
    summariesOmitted: Boolean(outline.summariesOmitted),
    bySpanId,
    services: countByService(outline),
    plainNames: new Map(Object.entries(outline.plainNames ?? {})),
    startNs: BigInt(outline.startTimeUnixNano) + BigInt(earliestNs),
    durationNs,
    depth,
    errorCount: spans.reduce((count, span) => count + Number(span.status === "ERROR"), 0),
    orphanCount,
    unfinished: outline.states ? read.filter((_, at) => outline.states?.[at]) : [],
    clocks: outline.clocks,
    isUnadjusted,
  };
}

/**
 * @param {Trace} trace
 * @param {Span} span
 * @returns {bigint} The span's start time without skew adjustment.
 */
export function rawStartNs(trace, span) {
  return trace.startNs + BigInt(span.offsetNs - (trace.isUnadjusted ? 0 : span.clockOffsetNs));
}

/**
 * @param {Outline} outline
 * @param {boolean} isUnadjusted
 * @returns {Span[]}
 */
function readSpans(outline, isUnadjusted) {
  const ids = idsOf(outline.spanIds);
  const unmarked = new Set(outline.unmarkedFailures);
  return ids.map((spanId, at) => {
    const parent = outline.parent[at];
    const clockOffsetNs = outline.clockOffset[at] ?? 0;
    const durationNs = outline.unfinishedNs?.[at] ?? outline.duration[at];
    return {
      type: "span",
      key: at,
      spanId,
      storedId: outline.storedIds[at] ?? spanId,
      parentSpanId: typeof parent === "string" ? parent : (ids[parent] ?? ""),
      name: outline.names[outline.name[at]],
      summary: outline.summaries?.[spanId] ?? "",
      service: outline.services[outline.service[at]],
      kind: kindName(outline.kind[at]),
      status: unmarked.has(spanId) ? "ERROR" : statusName({ code: outline.status[at] }),
      isUnmarked: unmarked.has(spanId),
      state: outline.states?.[at] ?? (outline.unfinishedNs?.[at] ? "unfinished" : ""),
      offsetNs: outline.start[at] + (isUnadjusted ? 0 : clockOffsetNs),
      durationNs,
      selfNs: outline.selfNs[at] ?? durationNs,
      clockOffsetNs,
      depth: 0,
      parent: null,
      children: [],
      fold: null,
      isFold: false,
      isDuplicate: false,
      events: outline.events?.[spanId] ?? [],
    };
  });
}

/**
 * @param {Span} a
 * @param {Span} b
 */
function byStart(a, b) {
  // A parent often starts in the same tick as its child; the longer one goes first.
  return a.offsetNs - b.offsetNs || b.durationNs - a.durationNs || (a.spanId < b.spanId ? -1 : 1);
}

/**
 * Attach each span to its parent, and orphans to one placeholder per missing parent. A parent cycle
 * is broken by making one of its spans a root.
 *
 * @param {Span[]} spans Ordered by start.
 * @param {Map<string, Span>} bySpanId
 * @param {(parentId: string) => Absence} absenceOf
 * @param {Record<string, string>} duplicates
 * @returns {{roots: TreeNode[], orphanCount: number}}
 */
function linkParents(spans, bySpanId, absenceOf, duplicates) {
  /** @type {TreeNode[]} */
  const roots = [];
  /** @type {Map<string, MissingParent>} */
  const missing = new Map();
  let orphanCount = 0;
  for (const span of spans) {
    const original = bySpanId.get(duplicates[span.spanId]);
    // Folding must not hide a failure.
    span.isDuplicate =
      original !== undefined && (span.status !== "ERROR" || original.status === "ERROR");
    const parent = span.isDuplicate ? original : bySpanId.get(span.parentSpanId);
    if (parent && !isAncestor(span, parent)) {
      span.parent = parent;
      parent.children.push(span);
    } else if (parent || !span.parentSpanId) {
      roots.push(span);
    } else {
      const absence = absenceOf(span.parentSpanId);
      if (absence === "missing") orphanCount += 1;
      let placeholder = missing.get(span.parentSpanId);
      if (!placeholder) {
        placeholder = missingParent(span, spans.length + missing.size, absence);
        missing.set(span.parentSpanId, placeholder);
        roots.push(placeholder);
      }
      span.parent = placeholder;
      placeholder.children.push(span);
      const endNs = Math.max(
        placeholder.offsetNs + placeholder.durationNs,
        span.offsetNs + span.durationNs,
      );
      placeholder.durationNs = endNs - placeholder.offsetNs;
    }
  }
  return { roots, orphanCount };
}

/**
 * @param {Span} orphan The first child.
 * @param {number} key
 * @param {Absence} absence
 * @returns {MissingParent}
 */
function missingParent(orphan, key, absence) {
  return {
    type: "missing",
    key,
    spanId: orphan.parentSpanId,
    absence,
    offsetNs: orphan.offsetNs,
    durationNs: 0,
    depth: 0,
    parent: null,
    children: [],
  };
}

/**
 * Return whether attaching `span` to `node` would create a cycle. The walk terminates because
 * parents are set once and never to a descendant.
 *
 * @param {Span} span
 * @param {TreeNode | null} node
 */
function isAncestor(span, node) {
  // A span without children can only form a cycle with itself.
  if (span.children.length === 0) return span === node;
  for (let at = node; at; at = at.parent) if (at === span) return true;
  return false;
}

/**
 * @param {string} joined
 * @returns {string[]} The span IDs in the API's concatenated string.
 */
export function idsOf(joined) {
  return Array.from({ length: joined.length / ID_DIGITS }, (_, at) =>
    joined.slice(at * ID_DIGITS, (at + 1) * ID_DIGITS),
  );
}

/** @param {Outline} outline */
function countByService({ services, service }) {
  const counts = new Array(services.length).fill(0);
  for (const index of service) counts[index] += 1;
  return new Map(
    services
      .map((name, at) => /** @type {[string, number]} */ ([name, counts[at]]))
      .sort(([a], [b]) => (a < b ? -1 : 1)),
  );
}

/**
 * Set the depth of every span.
 *
 * @param {TreeNode[]} preOrder
 * @returns {number} The number of levels.
 */
function measureDepth(preOrder) {
  let levels = 0;
  for (const node of preOrder) {
    if (node.parent && node.type === "span") node.depth = node.parent.depth + 1;
    if (node.type !== "span" || !node.isDuplicate) levels = Math.max(levels, node.depth + 1);
  }
  return levels;
}

/**
 * Flatten the tree in pre-order, skipping collapsed subtrees.
 *
 * @param {TreeNode[]} roots
 * @param {Set<number>} collapsed Keys of collapsed nodes.
 * @param {Set<TreeNode> | null} [kept] Nodes that pass the filter; null for all.
 * @param {boolean} [isFolding] Whether repeated siblings are listed below their folds.
 * @returns {Row[]}
 */
export function rowsOf(roots, collapsed, kept = null, isFolding = false) {
  /** @type {Row[]} */
  const rows = [];
  const stack = [...roots].reverse();
  for (let node = stack.pop(); node; node = stack.pop()) {
    if (kept && !kept.has(node)) continue;
    const expanded = node.children.length > 0 && !collapsed.has(node.key);
    rows.push({ node, expanded });
    if (!expanded) continue;
    const children = isFolding ? foldedChildren(node) : node.children;
    for (let i = children.length - 1; i >= 0; i--) stack.push(children[i]);
  }
  return rows;
}

/**
 * Return the span that names the trace: the first root, or else the first span.
 *
 * @param {Trace} trace
 * @returns {Span | null}
 */
export function titleSpan(trace) {
  return trace.spans.find((span) => !span.parentSpanId) ?? trace.spans[0] ?? null;
}

/**
 * Return the recorded wait of a job, the time between the end of a producer span and the start of its consumer, or 0.
 *
 * @param {Span} span
 */
export function queueWaitNs({ parent, kind, service, offsetNs, recordedWaitNs }) {
  if (recordedWaitNs) return recordedWaitNs;
  if (
    parent?.type !== "span" ||
    parent.kind !== "PRODUCER" ||
    (kind !== "CONSUMER" && service === parent.service)
  )
    return 0;
  return Math.max(0, offsetNs - parent.offsetNs - parent.durationNs);
}

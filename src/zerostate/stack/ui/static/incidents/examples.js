// @ts-check
// The affected and the healthy example of an incident: a trace, or a task within one.

/** @import { ExampleSpan, Incident } from "../../responses.js" */
/** @import { Span, Trace, TreeNode } from "../trace/model.js" */
import { ApiError } from "../base/api.js";
import { duration } from "../base/format.js";
import { card } from "../base/page.js";
import { buildUrl } from "../base/timerange.js";
import { link } from "../home/lists.js";
import { jobUrl, taskUrl } from "../tasks/api.js";
import { getOutline, getValues } from "../trace/api.js";
import { buildTrace } from "../trace/model.js";
import { exampleTitle, periodOf } from "./model.js";
import { waterfall } from "./waterfall.js";

/**
 * @typedef {object} Example
 * @property {Trace} trace Only the spans of the task, if it is one.
 * @property {string} spanId
 * @property {"trace" | "task"} noun
 * @property {string} url
 * @property {string} [jobUrl]
 */

/**
 * @param {ExampleSpan | null} example
 * @param {AbortSignal} signal
 * @returns {Promise<Example | null>} Incidents outlive their traces, and some have none.
 */
export async function getExample(example, signal) {
  if (!example?.traceId) return null;
  const { traceId, spanId } = example;
  let trace;
  try {
    trace = buildTrace(await getOutline(traceId, signal));
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return null;
    throw error;
  }
  const task = enclosing(trace.bySpanId.get(spanId), "task.run");
  if (!task)
    return { trace, spanId, noun: "trace", url: buildUrl(`/trace/${traceId}`, { span: spanId }) };
  // The span of a job is missing until the job ends, but its tasks name it.
  const [taskId, jobId] = await Promise.all(
    ["span.task.id", "span.job.id"].map(async (key) => {
      const values = await getValues(traceId, key, signal);
      return String(values.get(task.spanId) ?? "");
    }),
  );
  return {
    trace: subtree(trace, task),
    spanId,
    noun: "task",
    url: taskUrl({ traceId, taskId, sharesTrace: true }),
    jobUrl: jobId && jobUrl({ traceId, jobId }),
  };
}

/**
 * @param {TreeNode | null | undefined} start
 * @param {string} name
 */
function enclosing(start, name) {
  for (let node = start; node; node = node.parent)
    if (node.type === "span" && node.name === name) return node;
  return null;
}

/**
 * @param {Trace} trace
 * @param {Span} root
 * @returns {Trace}
 */
function subtree(trace, root) {
  const spans = [root];
  for (const span of spans) for (const child of span.children) spans.push(child);
  const endNs = spans.reduce((end, span) => Math.max(end, span.offsetNs + span.durationNs), 0);
  return { ...trace, roots: [root], spans, durationNs: endNs - root.offsetNs };
}

/**
 * @param {Incident} incident
 * @param {(Example | null)[]} examples
 */
export function exampleLinks(incident, [affected, healthy]) {
  if (!affected) return [];
  const pair = healthy && { a: affected.trace.traceId, b: healthy.trace.traceId };
  return [
    link(affected.url, `Open ${exampleTitle(incident, affected.noun).toLowerCase()}`),
    affected.jobUrl
      ? link(affected.jobUrl, "Open job")
      : pair && link(buildUrl("/compare", pair), "Compare traces"),
  ];
}

/**
 * @param {Incident} incident
 * @param {(Example | null)[]} examples
 * @param {(service: string) => string} colour
 */
export function exampleCards(incident, [affected, healthy], colour) {
  // The waterfall of a single span, such as a probe, only repeats its duration.
  if (!affected || [affected, healthy].every((each) => !each?.trace.spans[1])) return [];
  // A trace that outlasts the log records, such as that of a worker's loop, shows mostly other work.
  const { startMs, endMs } = periodOf(incident);
  if (incident.symptom === "logging_errors" && affected.trace.durationNs / 1e6 > endMs - startMs)
    return [];
  const scaleNs = Math.max(1, affected.trace.durationNs, healthy?.trace.durationNs ?? 0);
  /** @type {(title: string, example: Example, spanId?: string) => HTMLElement} */
  const draw = (title, { trace, spanId: own }, spanId = own) =>
    card(
      `${title}: ${duration(trace.durationNs)}`,
      null,
      ...waterfall(trace, { traceId: trace.traceId, spanId }, scaleNs, colour),
    );
  // Both sides mark the same operation, if the healthy trace has it.
  const marked = affected.trace.bySpanId.get(affected.spanId);
  const twin = healthy?.trace.spans.find(
    ({ service, name, summary }) =>
      service === marked?.service && name === marked.name && summary === marked.summary,
  );
  // A healthy peer also runs programs that fail.
  const isFailedTask = healthy?.noun === "task" && healthy.trace.spans[0].status === "ERROR";
  return [
    draw(exampleTitle(incident, affected.noun), affected),
    ...(healthy && !isFailedTask ? [draw(`Healthy ${healthy.noun}`, healthy, twin?.spanId)] : []),
  ];
}

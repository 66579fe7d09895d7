// @ts-check
// The calls that only the views of traces need.

/** @import { KeyValue, OtlpSpan, ResourceSpans, Scope } from "../base/otlp.js" */
/** @import { Answer } from "../logs/rows.js" */
/** @import { Span, Trace } from "./model.js" */
import { getJson } from "../base/api.js";
import { kindName, nanos } from "../base/otlp.js";
import { idsOf, sentStart } from "./model.js";

/**
 * @typedef {object} Outline A trace by column: one value for each span, ordered by start.
 * @property {string} traceId
 * @property {string} startTimeUnixNano Of the first span.
 * @property {string[]} services
 * @property {string[]} names
 * @property {string} spanIds 16 hex digits each.
 * @property {(number | string)[]} parent Its place here, -1 for a root, or the id of a span
 *   that is not here.
 * @property {number[]} service Its place in `services`.
 * @property {number[]} name Its place in `names`.
 * @property {number[]} kind
 * @property {number[]} status
 * @property {number[]} start In nanoseconds since the first span's, as sent.
 * @property {number[]} duration In nanoseconds.
 * @property {Record<number, string>} storedIds Ids as sent, where they are others.
 * @property {Record<number, number>} clockOffset Nanoseconds to add to times, where a clock
 *   was off.
 * @property {Clock[]} clocks
 *
 * @typedef {object} Clock One that was off.
 * @property {string} host Or the service, where no host is named.
 * @property {number} offset Nanoseconds that were added to its times.
 * @property {number} spanCount
 *
 * @typedef {object} PathColumns What the end of the trace waited for, segment by segment.
 * @property {string} startTimeUnixNano
 * @property {number[]} span Its place in `spanIds`.
 * @property {number[]} start
 * @property {number[]} duration
 * @property {string} spanIds
 *
 * @typedef {{raw: OtlpSpan, resource: KeyValue[], scope: Scope}} Contents All of a span.
 */

/**
 * @param {string} traceId
 * @param {string} rest
 */
const address = (traceId, rest) => `/api/zs/traces/${encodeURIComponent(traceId)}/${rest}`;

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<Outline>}
 */
export const getOutline = (traceId, signal) => getJson(address(traceId, "outline"), signal);

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<PathColumns>}
 */
export const getPath = (traceId, signal) => getJson(address(traceId, "critical-path?form=columns"), signal);

/**
 * @param {string} traceId
 * @param {string} text
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>} Ids of the spans that mention a text anywhere.
 */
export async function getMentions(traceId, text, signal) {
  const query = new URLSearchParams({ text });
  return idsOf((await getJson(address(traceId, `mentions?${query}`), signal)).spanIds);
}

/**
 * @param {string} traceId
 * @param {string} attribute
 * @param {AbortSignal} signal
 * @returns {Promise<Map<string, string | number | null>>} Values by span id.
 */
export async function getValues(traceId, attribute, signal) {
  const query = new URLSearchParams({ of: attribute });
  const { spanIds, values, value } = await getJson(address(traceId, `values?${query}`), signal);
  return new Map(idsOf(spanIds).map((id, at) => [id, values[value[at]]]));
}

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {AbortSignal} signal
 * @returns {Promise<Contents>}
 */
export async function getContents(trace, span, signal) {
  const body = await getJson(address(trace.traceId, `spans/${span.storedId}`), signal);
  const found = [...contentsOf(body.result?.resourceSpans ?? [])];
  const startNs = sentStart(trace, span);
  // A client and a server, or what was sent wrongly, may share an id.
  const wanted = found.find(({ raw }) => nanos(raw.startTimeUnixNano) === startNs && kindName(raw.kind) === span.kind);
  return wanted ?? found[0];
}

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {AbortSignal} signal
 * @returns {Promise<Answer>} What was logged in a span, the first lines.
 */
export function getLogs(trace, span, signal) {
  const query = new URLSearchParams({ traceId: trace.traceId, spanId: span.storedId, order: "oldest" });
  return getJson(`/api/zs/logs?${query}`, signal);
}

/**
 * @param {ResourceSpans[]} blocks
 * @returns {Generator<Contents>}
 */
export function* contentsOf(blocks) {
  for (const { resource, scopeSpans } of blocks) {
    for (const { scope, spans } of scopeSpans ?? []) {
      for (const raw of spans ?? []) yield { raw, resource: resource?.attributes ?? [], scope: scope ?? {} };
    }
  }
}

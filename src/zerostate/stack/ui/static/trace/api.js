// @ts-check
// API requests for the trace views.

/** @import { Conversation, ErrorOrigin, Exchange, KeyValue, Logs, OtlpSpan, Outline, PathColumns, ResourceSpans, Scope, SpanProfile, TraceExistence, TracedMessages } from "../../responses.js" */
/** @import { Span, Trace } from "./model.js" */
import { getJson } from "../base/api.js";
import { kindName, nanos } from "../base/otlp.js";
import { PROFILE_EVENT } from "../base/server_constants.js";
import { idsOf, rawStartNs } from "./model.js";

/**
 * @typedef {NonNullable<Outline["states"]>[string]} SpanState An ended span has not been exported yet.
 *
 * @typedef {{raw: OtlpSpan, resource: KeyValue[], scope: Scope, profile?: SpanProfile, messages?: Exchange}} Contents The complete span data.
 *
 * @typedef {Exchange["input"][number]} Message A role and parts. Each part is a label, which is empty for plain text, and a text.
 */

/**
 * @param {string} traceId
 * @param {string} rest
 */
const traceApiUrl = (traceId, rest) => `/api/zs/traces/${encodeURIComponent(traceId)}/${rest}`;

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<TraceExistence>}
 */
export const getExistence = (traceId, signal) => getJson(traceApiUrl(traceId, "exists"), signal);

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<Outline>}
 */
export const getOutline = (traceId, signal) => getJson(traceApiUrl(traceId, "outline"), signal);

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<PathColumns>}
 */
export const getPath = (traceId, signal) =>
  getJson(traceApiUrl(traceId, "critical-path?form=columns"), signal);

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<ErrorOrigin | null>}
 */
export const getErrorOrigin = async (traceId, signal) =>
  (await getJson(traceApiUrl(traceId, "error-origin"), signal)).origin;

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<TracedMessages>}
 */
export const getMessages = (traceId, signal) => getJson(traceApiUrl(traceId, "messages"), signal);

/**
 * @param {string} traceId
 * @param {string} text
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>} IDs of the spans that contain `text` in any field.
 */
export async function getMentions(traceId, text, signal) {
  const query = new URLSearchParams({ text });
  return idsOf((await getJson(traceApiUrl(traceId, `mentions?${query}`), signal)).spanIds);
}

/**
 * @param {string} traceId
 * @param {string} attribute
 * @param {AbortSignal} signal
 * @returns {Promise<Map<string, string | number | null>>} Values by span id.
 */
export async function getValues(traceId, attribute, signal) {
  const query = new URLSearchParams({ of: attribute });
  const { spanIds, values, value } = await getJson(traceApiUrl(traceId, `values?${query}`), signal);
  return new Map(idsOf(spanIds).map((id, at) => [id, values[value[at]]]));
}

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<Conversation>}
 */
export const getConversation = (traceId, signal, spanId = "") =>
  getJson(traceApiUrl(traceId, `conversation${spanId && `?spanId=${spanId}`}`), signal);

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {AbortSignal} signal
 * @returns {Promise<Contents>}
 */
export async function getContents(trace, span, signal) {
  const [body, conversation] = await Promise.all([
    getJson(traceApiUrl(trace.traceId, `spans/${span.storedId}`), signal),
    trace.hasMessages || trace.summariesOmitted
      ? getConversation(trace.traceId, signal, span.storedId)
      : null,
  ]);
  const candidates = [...contentsOf(body.result?.resourceSpans ?? [])];
  const startNs = rawStartNs(trace, span);
  // IDs may be shared by a client/server pair or by malformed spans.
  const match = candidates.find(
    ({ raw }) => nanos(raw.startTimeUnixNano) === startNs && kindName(raw.kind) === span.kind,
  );
  const contents = { ...(match ?? candidates[0]), messages: conversation?.calls[0] };
  if (!contents.raw?.events?.some((event) => event.name === PROFILE_EVENT)) return contents;
  // Malformed samples are shown as an ordinary event.
  const profile = await getJson(
    traceApiUrl(trace.traceId, `spans/${span.storedId}/profile`),
    signal,
  ).catch(() => undefined);
  return { ...contents, profile };
}

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {AbortSignal} signal
 * @returns {Promise<Logs>} The first page of the span's logs.
 */
export function getLogs(trace, span, signal) {
  const query = new URLSearchParams({
    traceId: trace.traceId,
    spanId: span.storedId,
    order: "oldest",
  });
  return getJson(`/api/zs/logs?${query}`, signal);
}

/**
 * @param {ResourceSpans[]} blocks
 * @returns {Generator<Contents>}
 */
function* contentsOf(blocks) {
  for (const { resource, scopeSpans } of blocks) {
    for (const { scope, spans } of scopeSpans ?? []) {
      for (const raw of spans ?? [])
        yield { raw, resource: resource?.attributes ?? [], scope: scope ?? {} };
    }
  }
}

// @ts-check
// API requests for the trace views.

/** @import { KeyValue, OtlpSpan, ResourceSpans, Scope } from "../base/otlp.js" */
/** @import { LogPage } from "../logs/rows.js" */
/** @import { Title } from "../base/trace_title.js" */
/** @import { Profile } from "./profile.js" */
/** @import { Span, Trace } from "./model.js" */
import { getJson } from "../base/api.js";
import { kindName, nanos } from "../base/otlp.js";
import { idsOf, rawStartNs } from "./model.js";
import { PROFILE_EVENT } from "./profile.js";

/**
 * @typedef {object} Outline A trace in columnar form: one value per span, ordered by start.
 * @property {string} traceId
 * @property {string} startTimeUnixNano Start of the earliest span.
 * @property {string[]} services
 * @property {Record<string, string>} [plainNames] `service.name` of each service shown with its namespace.
 * @property {string[]} names
 * @property {string} spanIds 16 hex digits each.
 * @property {(number | string)[]} parent Index of the parent, -1 for a root, or the ID of a missing
 *   parent.
 * @property {number[]} service Index into `services`.
 * @property {number[]} name Index into `names`.
 * @property {number[]} kind
 * @property {number[]} status
 * @property {number[]} start Nanoseconds since the earliest span, without skew adjustment.
 * @property {number[]} duration In nanoseconds.
 * @property {Record<number, string>} storedIds Original span IDs, where they differ.
 * @property {Record<number, number>} clockOffset Clock skew adjustment in nanoseconds, by span
 *   index.
 * @property {Clock[]} clocks
 * @property {Record<number, SpanState>} [states] State of each unfinished span, by span index.
 * @property {string[]} [unshared] IDs of the missing parents that another peer does not share.
 * @property {Record<string, string>} [summaries] Statement, URL, model or topic, by span ID.
 * @property {Record<string, number>} [templates] By span ID; equal for calls that differ only in their arguments.
 * @property {Title} [title]
 * @property {Record<string, [number, string][]>} [events] Offsets from the span's start and names, by span ID.
 * @property {Record<string, string>} [duplicates] By span ID, the sibling that records the same call.
 * @property {boolean} [summariesOmitted] The trace is too large for the fields derived from attributes.
 * @property {boolean} [hasMessages] Whether a span has GenAI messages.
 * @property {{calls: number, input: number, output: number, text: string}} [tokens]
 *
 * @typedef {"running" | "abandoned" | "ended"} SpanState An ended span has not been exported yet.
 *
 * @typedef {object} Clock A skewed clock.
 * @property {string} host Host name, falling back to the service name.
 * @property {number} offset Adjustment in nanoseconds.
 * @property {number} spanCount
 *
 * @typedef {object} PathColumns Critical path segments in columnar form.
 * @property {string} startTimeUnixNano
 * @property {number[]} span Index into `spanIds`.
 * @property {{spanId: string, spanCount: number, duration: number, pathDuration: number, share: number, idleRatio: number | null} | null} summary
 *   The operation with the largest share.
 * @property {number[]} start
 * @property {number[]} duration
 * @property {string} spanIds
 *
 * @typedef {{raw: OtlpSpan, resource: KeyValue[], scope: Scope, profile?: Profile, messages?: Exchange}} Contents The complete span data.
 *
 * @typedef {[string, [string, string][]]} Message A role and parts. Each part is a label, which is empty for plain text, and a text.
 * @typedef {{spanId: string, input: Message[], output: Message[], repeated: number}} Exchange The messages of
 *   one model call. The first `repeated` inputs are the history of an earlier call.
 */

/**
 * @param {string} traceId
 * @param {string} rest
 */
const traceApiUrl = (traceId, rest) => `/api/zs/traces/${encodeURIComponent(traceId)}/${rest}`;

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
export const getPath = (traceId, signal) => getJson(traceApiUrl(traceId, "critical-path?form=columns"), signal);

/**
 * @param {string} traceId
 * @param {AbortSignal} signal
 * @returns {Promise<{spanId: string, headline: string, operation: string, message: string} | null>}
 */
export const getErrorOrigin = async (traceId, signal) => (await getJson(traceApiUrl(traceId, "error-origin"), signal)).origin;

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
 * @returns {Promise<{calls: Exchange[], truncated: boolean}>}
 */
export const getConversation = (traceId, signal, spanId = "") => getJson(traceApiUrl(traceId, `conversation${spanId && `?spanId=${spanId}`}`), signal);

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {AbortSignal} signal
 * @returns {Promise<Contents>}
 */
export async function getContents(trace, span, signal) {
  const [body, conversation] = await Promise.all([
    getJson(traceApiUrl(trace.traceId, `spans/${span.storedId}`), signal),
    trace.hasMessages || trace.summariesOmitted ? getConversation(trace.traceId, signal, span.storedId) : null,
  ]);
  const candidates = [...contentsOf(body.result?.resourceSpans ?? [])];
  const startNs = rawStartNs(trace, span);
  // IDs may be shared by a client/server pair or by malformed spans.
  const match = candidates.find(({ raw }) => nanos(raw.startTimeUnixNano) === startNs && kindName(raw.kind) === span.kind);
  const contents = { ...(match ?? candidates[0]), messages: conversation?.calls[0] };
  if (!contents.raw?.events?.some((event) => event.name === PROFILE_EVENT)) return contents;
  // Malformed samples are shown as an ordinary event.
  const profile = await getJson(traceApiUrl(trace.traceId, `spans/${span.storedId}/profile`), signal).catch(() => undefined);
  return { ...contents, profile };
}

/**
 * @param {Trace} trace
 * @param {Span} span
 * @param {AbortSignal} signal
 * @returns {Promise<LogPage>} The first page of the span's logs.
 */
export function getLogs(trace, span, signal) {
  const query = new URLSearchParams({ traceId: trace.traceId, spanId: span.storedId, order: "oldest" });
  return getJson(`/api/zs/logs?${query}`, signal);
}

/**
 * @param {ResourceSpans[]} blocks
 * @returns {Generator<Contents>}
 */
function* contentsOf(blocks) {
  for (const { resource, scopeSpans } of blocks) {
    for (const { scope, spans } of scopeSpans ?? []) {
      for (const raw of spans ?? []) yield { raw, resource: resource?.attributes ?? [], scope: scope ?? {} };
    }
  }
}

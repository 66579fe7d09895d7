// @ts-check
// The search box of the header: a trace ID opens its trace, `key=value` finds an attribute, and any
// other text is searched for.

/** @import { TimeRange } from "../base/timerange.js" */
import { parseTraceId } from "../base/format.js";
import { chosenRange } from "../base/navigation.js";
import { ofEnvironment, quoted } from "../base/queries.js";
import { getExistence } from "../trace/api.js";
import { findSpans, getFields } from "./api.js";
import {
  GROUP,
  readConditions,
  scopedFields,
  wordsToTraceql,
  writeConditions,
} from "./conditions.js";
import { environmentOf } from "./labels.js";
import { attributeField } from "./tokens.js";
import { PAGE_SIZE, searchUrl } from "./url_state.js";

/** A number or word of fewer digits may be the prefix of a trace ID by chance. */
const MIN_UNIQUE_DIGITS = 16;

const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;

/** A key and a word or a quoted phrase. A colon before a space belongs to a sentence. */
const PAIR = /^([^\s=:"]+)(?:\s*=\s*|:)(?:"([^"]*)"|([^\s"=~][^\s"]*))$/;

const NUMBER_OR_BOOLEAN = /^(-?(0|[1-9]\d*)(\.\d+)?|true|false)$/;

/** TraceQL rejects larger integers. */
const MAX_INTEGER = 2n ** 63n - 1n;

/**
 * Return the URL that shows what a text stands for.
 *
 * @param {string} text Without surrounding white space.
 * @param {AbortSignal} signal
 */
export async function lookupUrl(text, signal) {
  const range = chosenRange();
  const anywhere = (await attributeQuery(text, signal)) || wordsToTraceql(text);
  const query = inEnvironment(anywhere, range.environment);
  const wordsUrl = searchUrl({ query, range, show: "traces", sort: "", limit: PAGE_SIZE });
  const digits = traceDigits(text);
  const id = parseTraceId(digits || text);
  if (!id) return wordsUrl;
  const traceUrl = `/trace/${id.traceId}${id.spanId ? `?span=${id.spanId}` : ""}`;
  // A traceparent or the URL of a trace can be nothing else.
  if (!digits) return traceUrl;
  if (await isMissing(digits, signal)) return wordsUrl;
  const isWord = isShort(digits) && (await hasSpans(query, range, signal));
  return isWord ? wordsUrl : traceUrl;
}

/**
 * Restrict a query to an environment, unless it has its own or is more than a list of conditions.
 *
 * @param {string} query
 * @param {string} [environment]
 */
function inEnvironment(query, environment) {
  const conditions = readConditions(query);
  if (!environment || !conditions || conditions.some(environmentOf)) return query;
  const value = ofEnvironment(environment);
  return writeConditions([...conditions, { field: "", operator: GROUP, value }]);
}

/**
 * Return the query for `key=value` or `key:value`, or an empty string unless the key is stored.
 *
 * @param {string} text
 * @param {AbortSignal} signal
 */
async function attributeQuery(text, signal) {
  const [, key, phrase, word] = PAIR.exec(text) ?? [];
  if (!key) return "";
  const known = await getFields(signal).then(
    ({ items }) => items,
    () => /** @type {string[]} */ ([]),
  );
  const name = attributeField("", key);
  if (!known.some((field) => field.slice(field.indexOf(".")) === name)) return "";
  const tests = scopedFields(key, known).flatMap((field) =>
    literalsOf(phrase ?? word).map((literal) => `${field} = ${literal}`),
  );
  return tests.length > 1 ? `{ (${tests.join(" || ")}) }` : `{ ${tests[0]} }`;
}

/**
 * Return the TraceQL literals of a value whose recorded type is unknown.
 *
 * @param {string} value
 */
function literalsOf(value) {
  const isTooLarge = /^-?\d+$/.test(value) && BigInt(value.replace("-", "")) > MAX_INTEGER;
  return NUMBER_OR_BOOLEAN.test(value) && !isTooLarge ? [quoted(value), value] : [quoted(value)];
}

/**
 * Return the digits of a word that may be a trace ID or its prefix, or an empty string.
 *
 * @param {string} word
 */
export function traceDigits(word) {
  const digits = UUID.test(word) ? word.replaceAll("-", "") : word;
  return /^[0-9a-f]+$/i.test(digits) ? (parseTraceId(digits)?.traceId ?? "") : "";
}

/** @param {string} digits */
export const isShort = (digits) => digits.length < MIN_UNIQUE_DIGITS;

/**
 * Return whether no trace has this ID or prefix. The trace view explains any other failure.
 *
 * @param {string} digits
 * @param {AbortSignal} signal
 */
export function isMissing(digits, signal) {
  return getExistence(digits, signal).then(
    ({ exists }) => !exists,
    () => false,
  );
}

/**
 * @param {string} query
 * @param {TimeRange} range
 * @param {AbortSignal} signal
 */
function hasSpans(query, range, signal) {
  return findSpans({ query, range }, 1, "", signal).then(
    ({ items }) => items.length > 0,
    () => false,
  );
}

// @ts-check
// Query builder model: a conjunction of conditions on a single span. Pure.

/** @import { Token } from "./tokens.js" */
import { quoted } from "../base/queries.js";
import { attributeField, significantTokens, tokens, unquoted } from "./tokens.js";

/**
 * @typedef {object} Condition
 * @property {string} field TraceQL field: "span.http.route", "duration".
 * @property {string} operator One of `OPERATORS`, or `CONTAINS` or `GROUP` without a field.
 * @property {string} value TraceQL literal: "\"GET /\"", "5ms".
 */

export const SERVICE = "resource.service.name";
export const OPERATORS = ["=", "!=", "<", "<=", ">", ">=", "=~", "!~"];
export const CONTAINS = "contains";
/** The operator of a condition in parentheses, whose text is its value. */
export const GROUP = "()";

/** The ways in which a query starts; explained in `cli/trace/search.py`. */
const QUERY_STARTS = [
  /([-+*/\d.\s(]*\(\s*)?\{(?!\s*(""\s*:|'))/,
  /[\s(]*(count|avg|min|max|sum)\s*\([^*)]*\)\s*[-+*/=!<>]/,
  /((span|resource|event|trace|work)?[.:]\S+|status|name|kind|duration) [=!<>][=~]? \S+\s*($|&&|\|\|)/,
];
const COMMENTS = /^(\s|\/\/.*\n|\/\*[^]*?\*\/)*/;

/** The limits of TraceQL on the strings in `contains`. */
const MAX_WORDS = 16;
const MAX_WORD_CHARS = 1000;

const OUTCOMES = ["failed", "rejected", "succeeded"];

/** Allowed values of the enum fields. */
/** @type {Record<string, string[]>} */
export const ENUM_VALUES = {
  status: ["error", "ok", "unset"],
  kind: ["server", "client", "producer", "consumer", "internal", "unspecified"],
  "work:kind": ["request", "healthCheck", "job", "session", "retry", "background"],
  "work:outcome": OUTCOMES,
  "span:outcome": OUTCOMES,
};
const CONSTANTS = [
  ...Object.values(ENUM_VALUES).flat(),
  "nil",
  "true",
  "false",
  "minInt",
  "maxInt",
];
const LONG_NAME = /^span:(name|kind|status|statusMessage|duration|childCount)$/;
const SIZE = /^-?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d+)?$/;
const DURATION = /^((\d+(\.\d*)?|\.\d+)(ns|us|µs|μs|ms|[smhdwy]))+$/;

/** @type {[string, string][]} Intrinsic fields and their hints, most used first. */
export const INTRINSICS = [
  ["name", "span name"],
  ["status", "error, ok or unset"],
  ["duration", "span duration, e.g. 100ms"],
  ["kind", "server, client, producer, consumer or internal"],
  ["work:outcome", "of a request or job: failed, rejected or succeeded"],
  ["work:name", "operation of a request or job"],
  ["work:kind", "request, healthCheck, job, session or background"],
  ["span:outcome", "failed, rejected or succeeded, also without an error status"],
  ["rootServiceName", "service of the root span"],
  ["rootName", "root span name"],
  ["traceDuration", "end-to-end trace duration"],
  ["statusMessage", "span status message"],
  ["childCount", "number of direct children"],
  ["event:name", ""],
  ["event:timeSinceStart", "event offset from span start"],
  ["instrumentation:name", "instrumentation scope name"],
  ["instrumentation:version", ""],
  ["link:traceID", ""],
  ["link:spanID", ""],
  ["trace:id", ""],
  ["span:id", ""],
  ["span:parentID", ""],
  ["span:traceState", "W3C tracestate, with the sampling threshold"],
  ["span:weight", "number of spans that a sampled span represents"],
  ["nestedSetParent", "negative for root spans"],
];

/** String fields, whose values are quoted even if they look like another type. */
const STRING_FIELD =
  /^(resource\.service\.name|(\w+:)?(name|version|statusMessage|traceState|root\w+)|work:kind|\w+:outcome|\w+:(id|\w+ID))$/;

/** @param {string} text */
export const isDuration = (text) => DURATION.test(text);

/**
 * @param {string} query
 * @returns {Condition[] | null} null if the query is not a simple conjunction.
 */
export function readConditions(query) {
  // Reserialising the conditions would lose comments.
  if (tokens(query).some(({ kind }) => kind === "comment")) return null;
  const rest = significantTokens(query);
  if (!rest.length) return [];
  if (rest.shift()?.text !== "{" || rest.pop()?.text !== "}") return null;
  /** @type {Condition[]} */
  const conditions = [];
  while (rest.length) {
    if (conditions.length && rest.shift()?.text !== "&&") return null;
    const condition = rest[0]?.text === "(" ? parseGroup(rest, query) : parseCondition(rest);
    if (!condition) return null;
    conditions.push(condition);
  }
  return conditions;
}

/**
 * @param {Token[]} rest Remaining tokens; consumed in place.
 * @returns {Condition | null}
 */
function parseCondition(rest) {
  const field = rest.shift();
  if (field?.text === CONTAINS) return parseContains(rest);
  const isField =
    field?.kind === "attribute" || (field?.kind === "word" && !CONSTANTS.includes(field.text));
  if (!field || !isField) return null;
  const name = field.text.replace(LONG_NAME, "$1");
  if (!rest.length || rest[0].text === "&&") {
    // A bare attribute means `= true`.
    return field.kind === "attribute" ? { field: name, operator: "=", value: "true" } : null;
  }
  const operator = /** @type {Token} */ (rest.shift()).text;
  const sign = rest[0]?.text === "-" ? rest.shift()?.text : "";
  const value = rest.shift();
  if (!value || !OPERATORS.includes(operator)) return null;
  const isSize = value.kind === "number" || value.kind === "duration";
  const isOther =
    value.kind === "string" ? unquoted(value.text) !== null : CONSTANTS.includes(value.text);
  return isSize || (isOther && !sign) ? { field: name, operator, value: sign + value.text } : null;
}

/**
 * @param {Token[]} rest Remaining tokens, from an opening parenthesis; consumed in place.
 * @param {string} query
 * @returns {Condition | null}
 */
function parseGroup(rest, query) {
  let depth = 0;
  const last = rest.findIndex(({ text }) => {
    depth += Number(text === "(") - Number(text === ")");
    return depth === 0;
  });
  const group = rest.splice(0, last + 1);
  if (group.length < 3 || group.some(({ text }) => /^[{}]$/.test(text))) return null;
  return { field: "", operator: GROUP, value: query.slice(group[0].start, group[last].start + 1) };
}

/**
 * @param {Token[]} rest The tokens after the function's name; consumed in place.
 * @returns {Condition | null}
 */
function parseContains(rest) {
  const [open, value, close] = rest.splice(0, 3).map(({ text }) => text);
  const word = open === "(" && close === ")" ? unquoted(value) : null;
  // The field for words cannot show quotes or line breaks.
  return word && !/["\r\n]/.test(word) ? { field: "", operator: CONTAINS, value } : null;
}

/**
 * Return a condition for each distinct word, or for the longest if a query cannot have them all.
 *
 * @param {string} text Words and quoted phrases.
 * @returns {Condition[]}
 */
export function wordConditions(text) {
  const all = [...text.matchAll(/"([^"]*)"|([^\s"]+)/g)].map(([, phrase, word]) =>
    [...(phrase ?? word)].slice(0, MAX_WORD_CHARS).join(""),
  );
  const words = [...new Set(all)].filter(Boolean);
  const longest = words.toSorted((a, b) => b.length - a.length).slice(0, MAX_WORDS);
  return words
    .filter((word) => longest.includes(word))
    .map((word) => ({ field: "", operator: CONTAINS, value: quoted(word) }));
}

/**
 * Translate plain words and quoted phrases to TraceQL. A query is returned unchanged.
 *
 * @param {string} text
 */
export function wordsToTraceql(text) {
  const words = wordConditions(text);
  const code = text.replace(COMMENTS, "").replace(/"[^"]*"/g, '""');
  const isQuery = QUERY_STARTS.some((start) => code.search(start) === 0);
  return isQuery || !words.length ? text : writeConditions(words);
}

/** @param {Condition} condition */
export function writeCondition({ field, operator, value }) {
  if (operator === GROUP) return value;
  return operator === CONTAINS ? `${CONTAINS}(${value})` : `${field} ${operator} ${value}`;
}

/** @param {Condition[]} conditions */
export function writeConditions(conditions) {
  const parts = conditions.map(writeCondition);
  return parts.length ? `{ ${parts.join(" && ")} }` : "{ }";
}

/**
 * Convert user input to a TraceQL literal. Numeric input stays numeric unless it is quoted or the
 * field is a string field.
 *
 * @param {string} field
 * @param {string} operator
 * @param {string} typed
 */
export function literalOf(field, operator, typed) {
  const text = typed.trim();
  if (/^"/.test(text) && unquoted(text) !== null) return text;
  if (operator.endsWith("~")) return quoted(typed);
  if (ENUM_VALUES[field.replace(LONG_NAME, "$1")]?.includes(text)) return text;
  const isLiteral = SIZE.test(text) || DURATION.test(text) || /^(true|false)$/.test(text);
  return isLiteral && !STRING_FIELD.test(field) ? text : quoted(typed);
}

/**
 * Invert `literalOf`.
 *
 * @param {Condition} condition
 */
export function inputOf({ field, operator, value }) {
  const text = /^["`]/.test(value) ? unquoted(value) : value;
  return text !== null &&
    text !== "" &&
    literalOf(field, operator, text) === (/^`/.test(value) ? quoted(text) : value)
    ? text
    : value;
}

/**
 * Return the scoped TraceQL fields for an attribute name.
 *
 * @param {string} name
 * @param {string[]} known Stored attribute names.
 * @returns {string[]} Never empty; ".name" covers both span and resource.
 */
export function scopedFields(name, known) {
  const has = (/** @type {string} */ scope) => known.includes(attributeField(scope, name));
  const fields = ["event", "link", "instrumentation"]
    .filter(has)
    .map((scope) => attributeField(scope, name));
  return !fields.length || has("span") || has("resource")
    ? [attributeField("", name), ...fields]
    : fields;
}

/**
 * Resolve user input to a TraceQL field: "http.route" becomes ".http.route".
 *
 * @param {string} typed
 * @param {string[]} known
 * @returns {string} Empty for empty input.
 */
export function fieldOf(typed, known) {
  const text = typed.trim();
  if (!text || known.includes(text)) return text;
  const [token, ...more] = tokens(text);
  const isQualified =
    !more.length &&
    (token.kind === "attribute" ||
      token.text.includes(":") ||
      INTRINSICS.some(([name]) => name === text));
  return isQualified ? text : scopedFields(text, known)[0];
}

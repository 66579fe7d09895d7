// @ts-check
// Queries that a form can show: conditions on one span, all of which must hold. Pure.

/** @import { Token } from "./tokens.js" */
import { quoted } from "../base/queries.js";
import { attributeField, spoken, tokens, unquoted } from "./tokens.js";

/**
 * @typedef {object} Condition
 * @property {string} field As TraceQL names it: "span.http.route", "duration".
 * @property {string} operator One of `OPERATORS`.
 * @property {string} value As TraceQL writes it: "\"GET /\"", "5ms".
 */

export const SERVICE = "resource.service.name";
export const OPERATORS = ["=", "!=", "<", "<=", ">", ">=", "=~", "!~"];

/** What each of these fields is one of. */
/** @type {Record<string, string[]>} */
export const WORDS = {
  status: ["error", "ok", "unset"],
  kind: ["server", "client", "producer", "consumer", "internal", "unspecified"],
};
const CONSTANTS = [...WORDS.status, ...WORDS.kind, "nil", "true", "false", "minInt", "maxInt"];
const LONG_NAME = /^span:(name|kind|status|statusMessage|duration|childCount)$/;
const SIZE = /^-?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d+)?$/;
const DURATION = /^(\d+(\.\d*)?(ns|us|µs|μs|ms|s|m|h|d|w))+$/;

/** @type {[string, string][]} What every span has, the most wanted first. */
export const INTRINSICS = [
  ["name", "span name"],
  ["status", "error, ok or unset"],
  ["duration", "span duration, e.g. 100ms"],
  ["kind", "server, client, producer, consumer or internal"],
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
  ["nestedSetParent", "negative for root spans"],
];

/** Fields whose values are text, also where that spells something else. */
const TEXTS = [SERVICE, "name", "statusMessage", "rootName", "rootServiceName", "event:name", "instrumentation:name"];

/** @param {string} text */
export const isDuration = (text) => DURATION.test(text);

/**
 * @param {string} query
 * @returns {Condition[] | null} null: it says more than a list of conditions.
 */
export function readConditions(query) {
  // Writing the conditions again would lose a comment.
  if (tokens(query).some(({ kind }) => kind === "comment")) return null;
  const rest = spoken(query);
  if (!rest.length) return [];
  if (rest.shift()?.text !== "{" || rest.pop()?.text !== "}") return null;
  /** @type {Condition[]} */
  const found = [];
  while (rest.length) {
    if (found.length && rest.shift()?.text !== "&&") return null;
    const condition = taken(rest);
    if (!condition) return null;
    found.push(condition);
  }
  return found;
}

/**
 * @param {Token[]} rest What comes next, which is taken away.
 * @returns {Condition | null}
 */
function taken(rest) {
  const field = rest.shift();
  const isField = field?.kind === "attribute" || (field?.kind === "word" && !CONSTANTS.includes(field.text));
  if (!field || !isField) return null;
  const name = field.text.replace(LONG_NAME, "$1");
  if (!rest.length || rest[0].text === "&&") {
    // An attribute alone is one that is true.
    return field.kind === "attribute" ? { field: name, operator: "=", value: "true" } : null;
  }
  const operator = /** @type {Token} */ (rest.shift()).text;
  const sign = rest[0]?.text === "-" ? rest.shift()?.text : "";
  const value = rest.shift();
  if (!value || !OPERATORS.includes(operator)) return null;
  const isSize = value.kind === "number" || value.kind === "duration";
  const isOther = value.kind === "string" ? unquoted(value.text) !== null : CONSTANTS.includes(value.text);
  return isSize || (isOther && !sign) ? { field: name, operator, value: sign + value.text } : null;
}

/** @param {Condition[]} conditions */
export function writeConditions(conditions) {
  const parts = conditions.map(({ field, operator, value }) => `${field} ${operator} ${value}`);
  return parts.length ? `{ ${parts.join(" && ")} }` : "{ }";
}

/**
 * What somebody typed for a value, as TraceQL writes it: text that looks like a number is
 * one, unless it is in quotes or the field holds text.
 *
 * @param {string} field
 * @param {string} operator
 * @param {string} typed
 */
export function literalOf(field, operator, typed) {
  const text = typed.trim();
  if (/^"/.test(text) && unquoted(text) !== null) return text;
  if (TEXTS.includes(field) || operator.endsWith("~")) return quoted(typed);
  const isSpelled = SIZE.test(text) || DURATION.test(text) || /^(true|false)$/.test(text);
  return isSpelled || WORDS[field]?.includes(text) ? text : quoted(typed);
}

/**
 * The reverse of `literalOf`.
 *
 * @param {Condition} condition
 */
export function typedOf({ field, operator, value }) {
  const text = /^["`]/.test(value) ? unquoted(value) : value;
  return text !== null && text !== "" && literalOf(field, operator, text) === (/^`/.test(value) ? quoted(text) : value) ? text : value;
}

/**
 * Where attributes of a name are, as TraceQL names them.
 *
 * @param {string} name
 * @param {string[]} known The attributes that spans have.
 * @returns {string[]} At least one; ".name" stands for the span and its resource.
 */
export function placesOf(name, known) {
  const has = (/** @type {string} */ scope) => known.includes(attributeField(scope, name));
  const places = ["event", "link", "instrumentation"].filter(has).map((scope) => attributeField(scope, name));
  return !places.length || has("span") || has("resource") ? [attributeField("", name), ...places] : places;
}

/**
 * The field that somebody means who need not know TraceQL: "http.route" is ".http.route".
 *
 * @param {string} typed
 * @param {string[]} known
 * @returns {string} Empty when nothing was typed.
 */
export function fieldOf(typed, known) {
  const text = typed.trim();
  if (!text || known.includes(text)) return text;
  const [token, ...more] = tokens(text);
  const isWhole = !more.length && (token.kind === "attribute" || token.text.includes(":") || INTRINSICS.some(([name]) => name === text));
  return isWhole ? text : placesOf(text, known)[0];
}

// @ts-check
// The queries of the query builder, including those that relate several spans: the calls of a service
// map's edge, which `stack/selection/call_queries.py` writes, and requests by their contents. Pure.

/** @import { Condition } from "./conditions.js" */
/** @import { Token } from "./tokens.js" */
import {
  CONTAINS,
  GROUP,
  SERVICE,
  readConditions,
  writeCondition,
  writeConditions,
} from "./conditions.js";
import { environmentOf } from "./labels.js";
import { significantTokens, tokens, unquoted } from "./tokens.js";

/**
 * @typedef {object} Calls
 * @property {string} query
 * @property {string} text
 */

/**
 * What the query builder shows.
 *
 * @typedef {object} Draft
 * @property {Calls | null} calls The calls among which the conditions select, if any.
 * @property {Condition[]} conditions
 */

/** The operators of a query, with empty braces for each span filter. */
const SHAPE = /^(\{\}[<>]\{\}|\(\{\}[<>]\{\}\)(\|\|\((\{\}(!?<|>))?\{\}\))+)$/;

/** The shape of requests that are selected by their contents; see `writeSelection`. */
const CONTENTS_SHAPE = /^(\(\{\}\|\|\(\{\}<<\{\}\)\)(&&|$))+$/;

/** What the first two filters may test, besides the service and its environment. */
const OF_CALLER = /^kind (!= producer|= client|= producer)$/;
const OF_CALLEE = /^(work:kind != nil|work:outcome = (failed|rejected))$/;

/** @type {Record<string, string>} */
const SUBJECTS = { failed: "Failed calls", rejected: "Rejected calls" };

/**
 * @param {string} query
 * @returns {Draft | null} null if the query builder cannot show the query.
 */
export function readDraft(query) {
  const conditions = readConditions(query) ?? readContents(query);
  if (conditions) return { calls: null, conditions };
  const [first, ...later] = stagesOf(query);
  const text = describeCalls(first);
  const filters = later.map((stage) => (stage ? readConditions(stage) : null));
  if (!text || filters.includes(null)) return null;
  return { calls: { query: first, text }, conditions: filters.flatMap((each) => each ?? []) };
}

/** @param {Draft} draft */
export function writeDraft({ calls, conditions }) {
  if (!calls) return writeSelection(conditions);
  return conditions.length ? `${calls.query} | ${writeConditions(conditions)}` : calls.query;
}

/**
 * Write the query for a span that meets all conditions. If that is the span of a request or job,
 * the words and each attribute may also be on a span below it.
 *
 * @param {Condition[]} conditions
 */
function writeSelection(conditions) {
  const isWork = conditions.some((condition) => /^\(?work:/.test(writeCondition(condition)));
  const contents = conditions.filter(isContent);
  if (!isWork || !contents.length) return writeConditions(conditions);
  const own = conditions.filter((condition) => !isContent(condition));
  return [...Map.groupBy(contents, ({ field }) => field).values()]
    .map((wanted) => {
      const below = `${writeConditions(wanted)} << ${writeConditions(own)}`;
      return `(${writeConditions([...own, ...wanted])} || (${below}))`;
    })
    .join(" && ");
}

/** @param {Condition} condition A negation is no content, because some span always meets it. */
function isContent({ field, operator, value }) {
  const isNegation = value === "nil" ? operator === "=" : operator.startsWith("!");
  return operator === CONTAINS || (/^(span|event)?\./.test(field) && !isNegation);
}

/**
 * @param {string} query
 * @returns {Condition[] | null} null unless `writeSelection` wrote the query.
 */
function readContents(query) {
  const { shape, filters } = outline(query);
  if (!CONTENTS_SHAPE.test(shape)) return null;
  const conditions = [...filters[2], ...filters.filter((_, at) => at % 3 === 1).flat()];
  return writeSelection(conditions) === query.trim() ? conditions : null;
}

/** @param {string} query */
function stagesOf(query) {
  const pipes = significantTokens(query).filter(({ text }) => text === "|");
  const ends = [-1, ...pipes.map(({ start }) => start), query.length];
  return ends.slice(1).map((end, at) => query.slice(ends[at] + 1, end).trim());
}

/**
 * @param {string} query
 * @returns {string} Empty unless it selects the calls between two services.
 */
function describeCalls(query) {
  const { shape, filters } = outline(query);
  if (!SHAPE.test(shape)) return "";
  // A query that selects the caller's spans names the callee first.
  if (/^\(?\{\}</.test(shape)) [filters[0], filters[1]] = [filters[1], filters[0]];
  const services = filters.map(([first]) => serviceOf(first));
  const [caller, callee] = services;
  if (!services.every((name) => name && (name === caller || name === callee))) return "";
  const [ofCaller, ofCallee] = filters.map((each) => each.slice(1));
  const environment = ofCaller.map(environmentOf).find(Boolean);
  const isPlain =
    ofCaller.every((each) => environmentOf(each) || OF_CALLER.test(writeCondition(each))) &&
    ofCallee.every((each) => OF_CALLEE.test(writeCondition(each)));
  if (!isPlain) return "";
  const outcome = ofCallee.find(({ field }) => field === "work:outcome")?.value ?? "";
  const text = `${SUBJECTS[outcome] ?? "Calls"} from ${caller} to ${callee}`;
  return environment ? `${text} in ${environment}` : text;
}

/**
 * Split a query into its `SHAPE` and the conditions of its span filters.
 *
 * @param {string} query
 */
function outline(query) {
  let shape = "";
  /** @type {Condition[][]} */
  const filters = [];
  /** @type {Token | null} */
  let opening = null;
  for (const token of tokens(query)) {
    if (!opening && token.text === "{") opening = token;
    else if (!opening) shape += token.text.trim();
    else if (token.text === "}") {
      filters.push(readConditions(query.slice(opening.start, token.start + 1)) ?? []);
      shape += "{}";
      opening = null;
    }
  }
  return { shape: opening ? "" : shape, filters };
}

/**
 * @param {Condition | undefined} condition
 * @returns {string} The service that it selects, by a plain or a qualified name, if any.
 */
function serviceOf(condition) {
  if (!condition) return "";
  const parts = significantTokens(writeCondition(condition)).map(({ text }) => text);
  const [field, operator, name] = parts.slice(condition.operator === GROUP ? 1 : 0);
  return (field === SERVICE && operator === "=" && unquoted(name)) || "";
}

// @ts-check
// The query of a service map's edge, which the query builder shows as one label. Pure.
// `stack/selection/call_queries.py` writes these queries.

/** @import { Condition } from "./conditions.js" */
/** @import { Token } from "./tokens.js" */
import { GROUP, SERVICE, readConditions, writeCondition, writeConditions } from "./conditions.js";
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
const SHAPE = /^(\{\}>\{\}|\(\{\}>\{\}\)(\|\|\((\{\}!?<)?\{\}\))+)$/;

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
  const conditions = readConditions(query);
  if (conditions) return { calls: null, conditions };
  const [first, ...later] = stagesOf(query);
  const text = describeCalls(first);
  const filters = later.map((stage) => (stage ? readConditions(stage) : null));
  if (!text || filters.includes(null)) return null;
  return { calls: { query: first, text }, conditions: filters.flatMap((each) => each ?? []) };
}

/** @param {Draft} draft */
export function writeDraft({ calls, conditions }) {
  const filter = writeConditions(conditions);
  if (!calls) return filter;
  return conditions.length ? `${calls.query} | ${filter}` : calls.query;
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

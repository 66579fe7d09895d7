// @ts-check
// The conditions that the query builder shows as removable labels instead of fields. Pure.

/** @import { Condition } from "./conditions.js" */
import { plural } from "../base/format.js";
import { ofEnvironment } from "../base/queries.js";
import { readableName } from "../base/readable_names.js";
import { GROUP, inputOf } from "./conditions.js";
import { significantTokens, unquoted } from "./tokens.js";

/**
 * @typedef {object} Label
 * @property {Condition[]} conditions
 * @property {(service: string) => string} text Describes them, within a service if one is chosen.
 */

const ALL_REQUESTS = "(work:kind = request || work:kind = healthCheck)";

/** @type {Record<string, string>} */
const NOUNS = {
  request: "requests",
  healthCheck: "health checks",
  job: "jobs",
  session: "sessions",
  retry: "retried attempts",
  background: "background work",
};

/** @type {Record<string, string>} */
const ADJECTIVES = { failed: "failed", rejected: "rejected", succeeded: "successful" };

/** The list of trace ids in the links of an incident. */
const LISTED_TRACES = /^"\.\*\(([0-9a-f|]+)\)"$/;

/**
 * @param {Condition[]} all
 * @returns {{labels: Label[], rest: Condition[]}} The labels, and the conditions that have none.
 */
export function labelsOf(all) {
  const rest = [...all];
  /** @type {Condition[]} */
  const ofWork = [];
  /** @type {(test: (condition: Condition) => unknown) => string} */
  const take = (test) => {
    const at = rest.findIndex(test);
    if (at < 0) return "";
    ofWork.push(...rest.splice(at, 1));
    return inputOf(ofWork[ofWork.length - 1]);
  };
  /** @type {(name: string, words?: Record<string, string>) => string} */
  const takeValue = (name, words) =>
    take(
      ({ field, operator, value }) =>
        field === name &&
        operator === "=" &&
        (words ? Object.hasOwn(words, value) : value[0] === '"'),
    );
  const kind = take(({ value }) => value === ALL_REQUESTS)
    ? "request"
    : takeValue("work:kind", NOUNS);
  const name = takeValue("work:name");
  const outcome = takeValue("work:outcome", ADJECTIVES);
  /** @type {Label[]} */
  const labels = [];
  if (ofWork.length)
    labels.push({
      conditions: ofWork,
      text: (service) => describeWork(kind, name, outcome, service),
    });
  const others = rest.filter((condition) => {
    const text = describe(condition);
    if (text) labels.push({ conditions: [condition], text: () => text });
    return !text;
  });
  return { labels, rest: others };
}

/**
 * @param {string} kind
 * @param {string} name
 * @param {string} outcome
 * @param {string} service
 */
function describeWork(kind, name, outcome, service) {
  const noun = [ADJECTIVES[outcome], NOUNS[kind] ?? "requests and jobs"].filter(Boolean).join(" ");
  const subject = noun[0].toUpperCase() + noun.slice(1) + (service ? ` of ${service}` : "");
  return name ? `${subject}: ${readableName(name)}` : subject;
}

/**
 * @param {Condition} condition
 * @returns {string} Empty if the builder has a field for it.
 */
function describe(condition) {
  const { field, operator, value } = condition;
  if (operator === GROUP) {
    const environment = environmentOf(condition);
    return environment ? `Environment ${environment}` : value.slice(1, -1);
  }
  const ids = field === "trace:id" && operator === "=~" && LISTED_TRACES.exec(value);
  return ids ? plural(ids[1].split("|").length, "listed trace") : "";
}

/**
 * @param {Condition} condition
 * @returns {string} The environment that it selects, if any.
 */
export function environmentOf({ value }) {
  const first = significantTokens(value).find(({ kind }) => kind === "string");
  const environment = (first && unquoted(first.text)) || "";
  return value === ofEnvironment(environment) ? environment : "";
}

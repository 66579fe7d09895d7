// @ts-check
// Cached service, operation and attribute names for autocomplete. Failed requests yield empty
// lists; the search itself reports errors.

/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { getOperations } from "../base/api.js";
import { getFields, getValues } from "./api.js";

/** Parameter length limit of the query API. */
const MAX_PARAMETER_CHARS = 4096;

/**
 * @typedef {object} NameCache
 * @property {() => Promise<string[]>} services
 * @property {(service: string) => Promise<string[]>} operations
 * @property {() => Promise<string[]>} fields Attribute names in TraceQL syntax.
 * @property {(field: string, query: string, range: TimeRange) => Promise<string[]>} values TraceQL literals from the spans that match `query`.
 */

/**
 * @param {Page} page
 * @param {Promise<string[]>} services
 * @returns {NameCache} Sends each distinct request once.
 */
export function storedNames({ signal }, services) {
  /** @type {Map<string, Promise<string[]>>} */
  const responses = new Map();
  const once = (/** @type {string} */ key, /** @type {() => Promise<string[]>} */ request) => {
    const known = responses.get(key) ?? request().catch(() => []);
    responses.set(key, known);
    return known;
  };
  return {
    services: () => once("services", () => services),
    operations: (service) =>
      once(`operations ${service}`, async () => {
        const names = await getOperations(service, signal);
        // Longer names cannot be queried.
        return names.filter((name) => name.length <= MAX_PARAMETER_CHARS);
      }),
    fields: () => once("fields", () => getFields(signal)),
    values: (field, query, range) => once(`values ${field} ${query}`, () => getValues(field, query, range, signal)),
  };
}

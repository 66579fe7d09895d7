// @ts-check
// Cached service, operation and attribute names for autocomplete. Failed requests yield empty
// lists; the search itself reports errors.

/** @import { Listing } from "../base/api.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { getOperations } from "../base/api.js";
import { getFields, getValues } from "./api.js";

/** Parameter length limit of the query API. */
const MAX_PARAMETER_CHARS = 4096;

/** @type {Listing} */
export const NO_NAMES = { items: [], isTruncated: false };

/**
 * @typedef {object} NameCache
 * @property {() => Promise<string[]>} services
 * @property {(service: string) => Promise<Listing>} operations
 * @property {() => Promise<Listing>} fields Attribute names in TraceQL syntax.
 * @property {(field: string, query: string, range: TimeRange) => Promise<Listing>} values TraceQL literals from the spans that match `query`.
 */

/**
 * @param {Page} page
 * @param {Promise<string[]>} services
 * @returns {NameCache} Sends each distinct request once.
 */
export function storedNames({ signal }, services) {
  /** @type {Map<string, Promise<Listing>>} */
  const responses = new Map();
  const once = (/** @type {string} */ key, /** @type {() => Promise<Listing>} */ request) => {
    const known = responses.get(key) ?? request().catch(() => NO_NAMES);
    responses.set(key, known);
    return known;
  };
  return {
    services: () => services.catch(() => []),
    operations: (service) =>
      once(`operations ${service}`, async () => {
        const { items, isTruncated } = await getOperations(service, signal);
        // Longer names cannot be queried.
        return { items: items.filter((name) => name.length <= MAX_PARAMETER_CHARS), isTruncated };
      }),
    fields: () => once("fields", () => getFields(signal)),
    values: (field, query, range) =>
      once(`values ${field} ${query}`, () => getValues(field, query, range, signal)),
  };
}

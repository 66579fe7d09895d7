// @ts-check
// The tabs, the order and the words of the Errors view, as its URL has them. Pure.

/** @import { ErrorGroup } from "../../responses.js" */
import { STATUS_FILTERS } from "../base/server_constants.js";

export const TABS = {
  unresolved: "Unresolved",
  resolved: "Resolved",
  ignored: "Ignored",
  all: "All",
};

/** The default order has no parameter, so that the view can use the response that a busy stack has published. */
export const ORDERS = {
  "": "By impact",
  count: "Most frequent",
  "last-seen": "Last seen",
  "first-seen": "Newest",
};

/** @typedef {{status: string, sort: string, words: string, group: string}} Listing */

/**
 * @param {URLSearchParams} params
 * @returns {Listing}
 */
export function readListing(params) {
  const [status, sort, words, group] = ["status", "sort", "words", "group"].map(
    (name) => params.get(name) ?? "",
  );
  return {
    status: Object.hasOwn(TABS, status) ? status : "unresolved",
    sort: Object.hasOwn(ORDERS, sort) ? sort : "",
    words,
    group,
  };
}

/**
 * @param {ErrorGroup} group
 * @param {string} tab
 */
export function isInTab({ status = "open" }, tab) {
  return STATUS_FILTERS[/** @type {keyof typeof TABS} */ (tab)].includes(status);
}

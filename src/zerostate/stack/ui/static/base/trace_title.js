// @ts-check
// The title and the outcome of a trace, in lists and in the trace view.

/** @import { Title } from "../../responses.js" */
/** @import { Summary } from "./api.js" */
import { h, untrustedText } from "./dom.js";

/** @param {Summary} summary */
export const titleName = (summary) => summary.title?.name ?? summary.rootOperationName;

/** @param {Summary} summary */
export const entryService = (summary) => summary.rootServiceName ?? summary.title?.service;

/** @param {Summary} summary Without an entry span, the outcome is unknown, so any error counts. */
export const hasFailed = (summary) => summary.title?.failed ?? summary.errorSpanCount > 0;

/**
 * @param {Title | undefined} title
 * @param {string} rootService
 */
export const titleService = (title, rootService) =>
  title?.service && title.service !== rootService
    ? `${title.service} via ${rootService}`
    : rootService;

/** @param {Title | undefined} title */
export function statusMark(title) {
  if (!title?.status) return null;
  const tone = title.failed ? "error" : title.status.startsWith("4") ? "warn" : "quiet";
  return h("span", { class: `mark ${tone}`, "data-testid": "status" }, untrustedText(title.status));
}

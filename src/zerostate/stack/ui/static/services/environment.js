// @ts-check
// The environment filter of the Overview and the service views.

/** @import { Page } from "../base/page.js" */
import { h } from "../base/dom.js";
import { withParams } from "./urls.js";

/**
 * Render the filter, or nothing if no service reports an environment.
 *
 * @param {Page} page
 * @param {string[]} environments Those that have spans in the time range.
 */
export function environmentPicker(page, environments) {
  const selected = page.url.searchParams.get("environment") ?? "";
  const names = [...new Set(["", ...environments, selected])];
  if (names.length === 1) return [];
  const options = names.map((name) =>
    h("option", { value: name, selected: name === selected }, name || "All environments"),
  );
  const select = h("select", { "aria-label": "Environment" }, ...options);
  select.addEventListener("change", () =>
    page.navigate(withParams(new URL(location.href), { environment: select.value })),
  );
  return [select];
}

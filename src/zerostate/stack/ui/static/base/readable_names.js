// @ts-check
// The display form of routes and SQL statements, by the rules of trace_analysis/readable_names.py.

import { MAX_NAME_CHARS, NAME_RULES } from "./server_constants.js";

/** @param {string} name A recorded name, which links and queries must continue to use. */
export function readableName(name) {
  let text = name.slice(0, MAX_NAME_CHARS);
  for (const { condition, substitutions } of NAME_RULES) {
    if (!condition.test(text)) continue;
    for (const { pattern, replacement } of substitutions) text = text.replace(pattern, replacement);
  }
  return text;
}

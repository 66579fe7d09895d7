// @ts-check
// The label of the recording that `zerostate trace import --example` loads.

import { h } from "./dom.js";
import { EXAMPLE_ENVIRONMENT } from "./server_constants.js";

/**
 * Render the label if something occurs only in the example.
 *
 * @param {{environment?: string}[]} occurrences
 */
export function exampleMark(occurrences) {
  return (
    occurrences.length > 0 &&
    occurrences.every(({ environment }) => environment === EXAMPLE_ENVIRONMENT) &&
    h(
      "span",
      { class: "mark quiet", title: "From the example recording; nobody is notified" },
      "example data",
    )
  );
}

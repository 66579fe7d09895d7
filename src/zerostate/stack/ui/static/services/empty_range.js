// @ts-check
// The notice of a view that has nothing to show, perhaps because no spans have arrived.

import { h, notice } from "../base/dom.js";
import { doctorCommand } from "../home/commands.js";

/** @param {string} title */
export function emptyRangeNotice(title) {
  return notice(
    "empty",
    title,
    h(
      "p",
      {},
      "Try a wider range. If no spans have arrived yet, run ",
      h("code", {}, doctorCommand(location.origin)),
      " to diagnose the problem.",
    ),
  );
}

// @ts-check
// The reasons of an incident or of a comparison, each with its evidence and a link to its query.

/** @import { Reason } from "../../responses.js" */
import { h } from "../base/dom.js";
import { escapeName } from "../base/format.js";
import { link } from "../home/lists.js";
import { queryLink } from "./model.js";

/** @param {Reason[]} reasons */
export function reasonList(reasons) {
  const items = reasons.map((reason) =>
    h(
      "li",
      { "data-testid": "reason" },
      h("strong", {}, h("bdi", {}, escapeName(reason.text))),
      evidenceLine(reason),
    ),
  );
  return h("ul", { class: "reasons", "aria-label": "Reasons" }, ...items);
}

/** @param {Reason} reason */
export function evidenceLine({ evidence, query }) {
  const { label, url } = queryLink(query);
  return h(
    "p",
    { class: "reason-evidence" },
    h("bdi", {}, escapeName(evidence)),
    " · ",
    link(url, label),
  );
}

// @ts-check
// Sortable tables. The sort order is stored in the URL.

import { h } from "../base/dom.js";
import { plural } from "../base/format.js";

/** Rows rendered initially; more would slow down the view. */
const MAX_ROWS = 50;

/**
 * @template T
 * @typedef {object} Column
 * @property {string} key Identifies the column in the URL.
 * @property {string} title
 * @property {(row: T) => (Node | string)} cell
 * @property {(row: T) => string | number} [by] Sort key; omit for an unsortable column.
 * @property {boolean} [isNumber]
 */

/**
 * @template T
 * @param {T[]} rows
 * @param {(row: T) => string | number} by
 * @param {boolean} isDescending
 * @returns {T[]}
 */
export function sorted(rows, by, isDescending) {
  const keys = new Map(rows.map((row) => [row, by(row)]));
  return [...rows].sort((a, b) => {
    const [left, right] = [keys.get(a) ?? 0, keys.get(b) ?? 0];
    const order =
      typeof left === "string" ? left.localeCompare(String(right)) : left - Number(right);
    return isDescending ? -order : order;
  });
}

/**
 * @template T
 * @param {object} options
 * @param {string} options.label Accessible name of the table.
 * @param {string} options.param URL parameter for the order; `sort=-p95` is descending.
 * @param {Column<T>[]} options.columns The first column is the row header.
 * @param {T[]} options.rows
 * @param {string} options.first Default sort order.
 * @param {string} [options.noun] Singular noun for a row.
 * @param {number} [options.maxRows] The rows that are shown at first.
 */
export function sortedTable({
  label,
  param,
  columns,
  rows,
  first,
  noun = "row",
  maxRows = MAX_ROWS,
}) {
  const body = h("tbody");
  const rest = h("p", { class: "service-hint" });
  const heads = columns.map((column) => {
    const className = column.isNumber ? "n" : "";
    if (!column.by) return h("th", { scope: "col", class: className }, column.title);
    const button = h(
      "button",
      { type: "button", class: "sort", onclick: () => choose(column) },
      column.title,
    );
    return h("th", { scope: "col", class: className }, button);
  });
  let order = new URL(location.href).searchParams.get(param) ?? first;
  let showsAll = false;

  /** @param {Column<T>} column */
  const choose = ({ key, isNumber }) => {
    const other =
      order === key ? `-${key}` : order === `-${key}` ? key : isNumber ? `-${key}` : key;
    order = other;
    const url = new URL(location.href);
    url.searchParams.set(param, order);
    history.replaceState(history.state, "", url);
    draw();
  };
  const draw = () => {
    const isDescending = order.startsWith("-");
    const known = columns.find(({ key, by }) => by && key === order.replace(/^-/, ""));
    for (const [index, column] of columns.entries()) {
      if (column === known)
        heads[index].setAttribute("aria-sort", isDescending ? "descending" : "ascending");
      else heads[index].removeAttribute("aria-sort");
    }
    const all = known?.by ? sorted(rows, known.by, isDescending) : rows;
    const shown = showsAll ? all : all.slice(0, maxRows);
    body.replaceChildren(
      ...shown.map((row) =>
        h(
          "tr",
          {},
          ...columns.map(({ cell, isNumber, title }, index) =>
            index
              ? h("td", { class: isNumber ? "n" : "", "data-label": title }, cell(row))
              : h("th", { scope: "row" }, cell(row)),
          ),
        ),
      ),
    );
    const more = all.length - shown.length;
    const button = h(
      "button",
      { type: "button", onclick: () => ((showsAll = true), draw()) },
      `Show ${plural(more, `more ${noun}`)}`,
    );
    rest.replaceChildren(...(more ? [button] : []));
  };
  draw();
  const table = h(
    "table",
    { class: "data blocks sortable", "aria-label": label },
    h("thead", {}, h("tr", {}, ...heads)),
    body,
  );
  return h("div", {}, h("div", { class: "scroll" }, table), rest);
}

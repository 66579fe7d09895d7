// @ts-check
// The history of incidents, with the recurrences of each, and the holds.

/** @import { Incidents } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { h } from "../base/dom.js";
import { contentUpdate, liveControl } from "../base/live.js";
import { card, setTitle } from "../base/page.js";
import { rangePicker } from "../base/timerange.js";
import { readView } from "../services/urls.js";
import { holdSections } from "./holds.js";
import { getIncidents, incidentNotice, incidentRow } from "./list.js";
import { byFault } from "./model.js";

/** @param {Page} page */
export async function show(page) {
  setTitle("Incidents");
  const params = new URLSearchParams([...page.url.searchParams, ["lookback", "7d"]]);
  const range = readView(params);
  let found = await getIncidents(range, page.signal);
  const content = h("div", {}, ...draw(found));
  const reload = async (/** @type {Page} */ { signal }) => {
    const before = found;
    found = await getIncidents(readView(params), signal);
    const update = contentUpdate(content, contentOf(before) !== contentOf(found), () =>
      draw(found),
    );
    // "No incidents" must not remain alone, even if the pointer rests on it.
    const isUrgent = caveatsOf(before) !== caveatsOf(found);
    return (/** @type {boolean} */ isForced) => update(isForced || isUrgent);
  };
  page.view.replaceChildren(
    h(
      "div",
      { class: "view-head" },
      h("h1", {}, "Incidents"),
      range.lookback && liveControl(page, reload),
      rangePicker(page, range),
    ),
    content,
  );
}

const contentOf = (/** @type {Incidents} */ { incidents, holds }) =>
  JSON.stringify([incidents, holds]);
const caveatsOf = (/** @type {Incidents} */ { holds = [], notice }) =>
  String([holds.some(({ active }) => active), Boolean(notice)]);

/** @param {Incidents} found */
function draw({ incidents, holds = [], notice, state }) {
  const hasEnvironment =
    new Set([...incidents, ...holds].map(({ environment }) => environment)).size > 1;
  // The API lists ongoing incidents first and then the newest, so each group starts with its latest.
  const groups = byFault(incidents);
  /** @type {(title: string, isOngoing: boolean) => HTMLElement[]} */
  const section = (title, isOngoing) => {
    const rows = groups
      .filter(([{ status }]) => (status === "ongoing") === isOngoing)
      .map(([latest, ...others]) => incidentRow(latest, hasEnvironment, others));
    return rows.length ? [card(title, null, h("ul", { class: "incidents" }, ...rows))] : [];
  };
  const nothing =
    state === "current" && !incidents.length
      ? [h("p", { class: "nothing" }, "No incidents in this time range.")]
      : [];
  const [active, ended] = holdSections(holds, hasEnvironment);
  return [
    ...incidentNotice(notice),
    ...nothing,
    ...section("Ongoing", true),
    ...active,
    ...section("History", false),
    ...ended,
  ];
}

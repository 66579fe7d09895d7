// @ts-check
// The history of incidents, with the recurrences of each.

/** @import { Incidents } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { h } from "../base/dom.js";
import { contentUpdate, liveControl } from "../base/live.js";
import { card, setTitle } from "../base/page.js";
import { rangePicker } from "../base/timerange.js";
import { readView } from "../services/urls.js";
import { getIncidents, incidentNotice, incidentRow } from "./list.js";

/** @param {Page} page */
export async function show(page) {
  setTitle("Incidents");
  const params = new URLSearchParams([...page.url.searchParams, ["lookback", "7d"]]);
  const range = readView(params);
  let found = await getIncidents(range, page.signal);
  const content = h("div", {}, ...draw(found));
  const reload = async (/** @type {Page} */ { signal }) => {
    const before = JSON.stringify(found.incidents);
    found = await getIncidents(readView(params), signal);
    return contentUpdate(content, before !== JSON.stringify(found.incidents), () => draw(found));
  };
  page.view.replaceChildren(h("div", { class: "view-head" }, h("h1", {}, "Incidents"), range.lookback && liveControl(page, reload), rangePicker(page, range)), content);
}

/** @param {Incidents} found */
function draw({ incidents, notice, state }) {
  const hasEnvironment = new Set(incidents.map(({ environment }) => environment)).size > 1;
  // The API lists ongoing incidents first and then the newest, so each group starts with its latest.
  const groups = [...Map.groupBy(incidents, ({ environment, causes, symptom }) => JSON.stringify([environment, causes[0].name, symptom])).values()];
  /** @type {(title: string, isOngoing: boolean) => HTMLElement[]} */
  const section = (title, isOngoing) => {
    const rows = groups.filter(([{ status }]) => (status === "ongoing") === isOngoing).map(([latest, ...others]) => incidentRow(latest, hasEnvironment, others));
    return rows.length ? [card(title, null, h("ul", { class: "incidents" }, ...rows))] : [];
  };
  const nothing = state === "current" && !incidents.length ? [h("p", { class: "nothing" }, "No incidents in this time range.")] : [];
  return [...incidentNotice(notice), ...section("Ongoing", true), ...section("History", false), ...nothing];
}

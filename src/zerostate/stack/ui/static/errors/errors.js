// @ts-check
// Errors view: failed traces and logged exceptions, grouped by their root cause.

/** @import { ErrorGroup, ErrorGroups } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { TimeRange } from "../base/timerange.js" */
import { sparkline } from "../base/chart.js";
import { h, notice, untrustedName, untrustedText } from "../base/dom.js";
import { exampleMark } from "../base/example_data.js";
import { ago, dateTime, number } from "../base/format.js";
import { contentUpdate, liveControl } from "../base/live.js";
import { asyncSection, errorNotice, setTitle } from "../base/page.js";
import { withPrefix } from "../base/prefix.js";
import { rangePicker } from "../base/timerange.js";
import { getAnalysis } from "../findings/refine.js";
import { emptyRangeNotice } from "../services/empty_range.js";
import { environmentPicker } from "../services/environment.js";
import { readView, withParams } from "../services/urls.js";
import { groupDetails } from "./details.js";
import {
  countText,
  impactMark,
  incompleteNotice,
  PREFIXES,
  sourceLine,
  statusMark,
  usersMark,
} from "./groups.js";
import { missingGroup } from "./history.js";
import { isInTab, ORDERS, readListing, TABS } from "./listing.js";

/** The pause in typing after which the groups are requested. */
const TYPING_PAUSE_MS = 250;

const currentListing = () => readListing(new URL(location.href).searchParams);

/** @param {Record<string, string>} params */
const setParams = (params) =>
  history.replaceState(null, "", withPrefix(withParams(new URL(location.href), params)));

/** @param {Page} page */
export function show(page) {
  setTitle("Errors");
  let range = readView(page.url.searchParams);
  const service = page.url.searchParams.get("service") ?? "";
  const filters = rangePicker(page, range);
  filters.prepend(...environmentPicker(page, []));
  const filter =
    service &&
    h(
      "p",
      {},
      "Service ",
      untrustedText(service),
      " · ",
      h(
        "a",
        { href: withParams(page.url, { service: "" }), "data-nav": true },
        "Show all services",
      ),
    );
  const summarise = (/** @type {ErrorGroup[]} */ groups) =>
    String(groups.map(({ id, count, status }) => [id, count, status]));
  /** @type {ErrorGroup[]} */
  let shown = [];
  /** @type {boolean | undefined} */
  let isLagging;
  const list = h("div");
  const drawList = () => {
    const listing = currentListing();
    // A linked group is listed whatever its status.
    const listed = shown.filter(
      (group) => group.id === listing.group || isInTab(group, listing.status),
    );
    const entries = listed.map((group) =>
      entry(page, range, group, group.id === listing.group, () => tools.update(shown)),
    );
    list.replaceChildren(
      entries.length
        ? h("div", { class: "card error-groups" }, ...entries)
        : notice(
            "empty",
            "No matching error groups",
            h("p", {}, "Change the filter, or select All."),
          ),
    );
    tools.update(shown);
  };
  const tools = toolbar(drawList, () => void refilter());
  /** @param {ErrorGroups} result */
  const draw = (result) => {
    shown = result.groups;
    isLagging = result.lagging;
    const wanted = currentListing().group;
    const successor = shown.find(({ formerIds }) => formerIds?.includes(wanted));
    if (successor && !shown.some(({ id }) => id === wanted)) setParams({ group: successor.id });
    drawList();
    const linked = currentListing().group;
    if (linked && !shown.some(({ id }) => id === linked))
      return [missingGroup(page, range, linked), ...(shown.length ? [list] : [])];
    if (!shown.length && result.lagging) return incompleteNotice(result);
    if (!shown.length && !currentListing().words)
      return [emptyRangeNotice("No error groups in this time range"), ...incompleteNotice(result)];
    const isEstimated = shown.some(({ precision }) => precision === "estimated");
    const hint = h(
      "p",
      { class: "hint" },
      "Each failed trace counts once, at the origin of its error. Counts refer to this time range; the first and last occurrence do not.",
      isEstimated && " ≈ marks an estimate.",
    );
    return [list, hint, ...incompleteNotice(result)];
  };
  /** Aborted when the words or the order change, because earlier responses no longer apply. */
  let filtering = new AbortController();
  /** @type {(times: TimeRange, signal: AbortSignal) => Promise<ErrorGroups>} */
  const load = (times, signal) => {
    const { words, sort } = currentListing();
    return getAnalysis("errors", times, signal, { service, words, sort });
  };
  const content = asyncSection(page, load(range, page.signal), draw);
  const refilter = async () => {
    filtering.abort();
    filtering = new AbortController();
    const signal = AbortSignal.any([page.signal, filtering.signal]);
    try {
      content.replaceChildren(...draw(await load(range, signal)));
    } catch (error) {
      if (!signal.aborted) content.replaceChildren(errorNotice(error, page));
    }
  };
  /** @param {Page} refreshing */
  const reload = async (refreshing) => {
    const [current, { signal }] = [readView(page.url.searchParams), filtering];
    const result = await load(current, refreshing.signal);
    const hasChanged =
      summarise(result.groups) !== summarise(shown) || result.lagging !== isLagging;
    const update = contentUpdate(content, hasChanged, () => {
      range = current;
      return draw(result);
    });
    return (/** @type {boolean} */ isForced) => signal.aborted || update(isForced);
  };
  page.view.replaceChildren(
    h(
      "div",
      { class: "view-head" },
      h("h1", {}, "Errors"),
      range.lookback && liveControl(page, reload),
      filters,
      filter,
    ),
    tools.element,
    content,
  );
}

/**
 * Render the status tabs, the text filter and the order. They are kept in the URL.
 *
 * @param {() => void} onTab
 * @param {() => void} onFilter Called when the words or the order have changed.
 */
function toolbar(onTab, onFilter) {
  /** @type {(params: Record<string, string>, onChange: () => void) => void} */
  const change = (params, onChange) => {
    setParams({ ...params, group: "" });
    onChange();
  };
  let typing = 0;
  const afterTyping = () => {
    clearTimeout(typing);
    typing = setTimeout(onFilter, TYPING_PAUSE_MS);
  };
  const { sort, words } = currentListing();
  const tabs = Object.entries(TABS).map(([status, label]) =>
    h("button", { type: "button", onclick: () => change({ status }, onTab) }, label, h("small")),
  );
  const input = h("input", {
    type: "search",
    value: words,
    placeholder: "Filter groups",
    title: "Words in the type, message, frames or endpoints",
    "aria-label": "Filter error groups",
    oninput: () => change({ words: input.value }, afterTyping),
  });
  const options = Object.entries(ORDERS).map(([value, label]) =>
    h("option", { value, selected: value === sort }, label),
  );
  const select = h(
    "select",
    { "aria-label": "Order", onchange: () => change({ sort: select.value }, onFilter) },
    ...options,
  );
  const element = h(
    "div",
    { class: "error-tools", hidden: true },
    h("div", { class: "error-tabs", role: "group", "aria-label": "Status" }, ...tabs),
    input,
    select,
  );
  /** @param {ErrorGroup[]} groups */
  const update = (groups) => {
    const listing = currentListing();
    // The filter must not disappear while it is being edited.
    element.hidden &&= !groups.length && !listing.words;
    Object.keys(TABS).forEach((status, index) => {
      tabs[index].setAttribute("aria-pressed", String(status === listing.status));
      tabs[index].lastElementChild?.replaceChildren(
        ` ${number(groups.filter((group) => isInTab(group, status)).length)}`,
      );
    });
  };
  return { element, update };
}

/**
 * @param {Page} page
 * @param {TimeRange} range
 * @param {ErrorGroup} group
 * @param {boolean} isOpen
 * @param {() => void} onStatus
 */
function entry(page, range, group, isOpen, onStatus) {
  const [firstNs, lastNs] = [group.firstSeenUnixNano, group.lastSeenUnixNano].map(BigInt);
  /** @type {(term: string, value: Node | string, title?: string) => HTMLElement} */
  const fact = (term, value, title) =>
    h("span", { class: "error-fact", title }, h("small", {}, term), value);
  const status = h("span", {}, statusMark(group));
  const summary = h(
    "summary",
    {},
    h(
      "span",
      { class: "error-name" },
      h("b", {}, untrustedText(group.title)),
      exampleMark(group.history?.environments ?? []),
      " ",
      status,
      " ",
      impactMark(group),
      " ",
      usersMark(group),
      h(
        "span",
        { class: "evidence clamped" },
        untrustedText(group.message, "", "No message was recorded"),
      ),
      sourceLine(group),
      group.operation &&
        h("span", { class: "error-operation" }, "in ", untrustedName(group.operation)),
    ),
    fact(group.impact === "logged" ? "Records" : "Traces", countText(group)),
    sparkline(
      group.trend,
      `Trend: peak ${number(Math.round(Math.max(...group.trend)))}`,
      group.impact === "request" || group.impact === "job" ? "bad" : "quiet",
    ),
    fact(
      "First seen",
      (group.history?.complete === false ? PREFIXES.lower_bound : PREFIXES[group.precision]) +
        ago(firstNs, Date.now()),
      dateTime(firstNs),
    ),
    fact("Last seen", ago(lastNs, Date.now()), dateTime(lastNs)),
    fact(
      "First version",
      untrustedText(
        group.firstVersion && group.reportedBy !== group.service
          ? `${group.reportedBy} ${group.firstVersion}`
          : group.firstVersion,
        "",
        "unknown",
      ),
    ),
  );
  // The entry stays in the list, so that the change can be undone.
  const showStatus = () => {
    status.replaceChildren(statusMark(group) || "");
    onStatus();
  };
  const details = h("details", { "data-testid": "error-group", open: isOpen }, summary);
  details.addEventListener("toggle", () => {
    if (page.signal.aborted) return;
    if (details.open || currentListing().group === group.id)
      setParams({ group: details.open ? group.id : "" });
    if (!details.open) return;
    if (details.children.length === 1) details.append(groupDetails(page, range, group, showStatus));
    details.scrollIntoView({ block: "nearest" });
  });
  return details;
}

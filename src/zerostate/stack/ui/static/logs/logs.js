// @ts-check
// Logs view: search form, volume chart and log records.

/** @import { Logs } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
/** @import { LogSearch } from "./params.js" */
import { getJson } from "../base/api.js";
import { timeChart } from "../base/chart.js";
import { copyButton, h, notice, untrustedText } from "../base/dom.js";
import { number } from "../base/format.js";
import { contentUpdate, liveControl } from "../base/live.js";
import { asyncSection, setTitle } from "../base/page.js";
import { withPrefix } from "../base/prefix.js";
import { buildUrl, rangePicker } from "../base/timerange.js";
import { environmentPicker } from "../services/environment.js";
import { gapNote, getGaps } from "../services/gaps.js";
import { MIN_FITTED_MIN } from "../services/steps.js";
import { surroundingLines } from "./context.js";
import { logPages } from "./rows.js";
import {
  NO_FILTERS,
  SEVERITY_OPTIONS,
  apiParams,
  logsUrl,
  readSearch,
  validateKeys,
  validatePairs,
  withPair,
} from "./params.js";
import { readWords, wordsText } from "./words.js";

/** @type {import("../base/keyboard.js").Key[]} */
export const KEYS = [["Enter", "Expand a log record"]];

/**
 * @typedef {object} Loaded
 * @property {Record<string, string>} params
 * @property {Logs} response
 * @property {string} firstPage Its records as JSON, by which a refresh detects a change.
 */

/**
 * @param {Record<string, string>} params
 * @param {AbortSignal} signal
 * @returns {Promise<Loaded>}
 */
async function load(params, signal) {
  const response = await getJson(buildUrl("/api/zs/logs", params), signal);
  return { params, response, firstPage: JSON.stringify(response.logs) };
}

/** @param {Page} page */
export function show(page) {
  setTitle("Logs");
  const search = readSearch(page.url.searchParams, Date.now());
  const conflict = validateKeys(search.attributes);
  if (conflict) {
    page.view.replaceChildren(
      ...form(page, search, null),
      notice("empty", "Invalid filter", h("p", {}, untrustedText(conflict))),
    );
    return;
  }
  /** @type {Loaded | undefined} */
  const kept = page.visit.results;
  const params = kept?.params ?? apiParams(search);
  const loading = kept ? Promise.resolve(kept) : load(params, page.signal);
  /** @type {(current: LogSearch, loaded: Loaded) => Node[]} */
  const draw = (current, loaded) => {
    page.visit.results = loaded;
    return results(page, current, loaded.params, loaded.response);
  };
  const content = h(
    "div",
    {},
    volume(page, search, params),
    asyncSection(page, loading, (loaded) => draw(search, loaded)),
  );
  /** @param {Page} refreshing */
  const reload = async (refreshing) => {
    const current = readSearch(page.url.searchParams, Date.now());
    const loaded = await load(apiParams(current), page.signal);
    if (loaded.firstPage === page.visit.results?.firstPage) return null;
    const chart = volume(refreshing, current, loaded.params);
    await Promise.all(refreshing.pending ?? []);
    return contentUpdate(content, true, () => [chart, h("div", {}, ...draw(current, loaded))]);
  };
  page.view.replaceChildren(
    ...form(page, search, search.range.lookback ? liveControl(page, reload) : null),
    content,
  );
}

/**
 * @param {Page} page
 * @param {LogSearch} search
 * @param {HTMLElement | null} live
 */
function form(page, search, live) {
  const words = h("input", {
    type: "search",
    value: wordsText(search),
    placeholder: 'Keywords, "exact phrase" or -excluded',
    "data-search": true,
  });
  const service = h("select", {}, ...options([["", "All services"]], search.service));
  const logger = h("input", { value: search.logger, autocomplete: "off", spellcheck: "false" });
  const lowest = h("select", {}, ...options(SEVERITY_OPTIONS, search.severity));
  const attributes = h("input", {
    value: search.attributes,
    placeholder: "http.route=/pay",
    autocomplete: "off",
    spellcheck: "false",
  });
  attributes.addEventListener("input", () =>
    attributes.setCustomValidity(validatePairs(attributes.value)),
  );
  getJson("/api/zs/logs/services", page.signal).then(
    ({ services }) =>
      service.replaceChildren(
        ...options(
          [["", "All services"], ...services.map((/** @type {string} */ name) => [name, name])],
          search.service,
        ),
      ),
    () => {},
  );
  const draft = () => ({
    ...search,
    ...readWords(words.value),
    logger: logger.value.trim(),
    service: service.value,
    severity: lowest.value,
    attributes: attributes.value,
  });
  const element = h(
    "form",
    { class: "log-search", role: "search", "aria-label": "Search logs" },
    field("Message", words),
    field("Service", service),
    field("Logger", logger),
    field("Severity", lowest),
    field("Attributes", attributes),
    h("button", { type: "submit", class: "primary" }, "Search"),
  );
  const submit = () => {
    if (element.reportValidity()) page.navigate(logsUrl(draft()));
  };
  element.addEventListener("submit", (event) => {
    event.preventDefault();
    submit();
  });
  for (const select of [service, lowest]) select.addEventListener("change", submit);
  // Changing the time range preserves unsubmitted edits.
  const picker = rangePicker(
    {
      ...page,
      get url() {
        return new URL(withPrefix(logsUrl(draft())), location.href);
      },
    },
    search.range,
  );
  picker.prepend(...environmentPicker(page, []));
  return [h("div", { class: "view-head" }, h("h1", {}, "Logs"), live, picker), element];
}

/**
 * @param {string} label
 * @param {HTMLElement} control
 */
function field(label, control) {
  return h("label", { class: "field" }, h("span", {}, label), control);
}

/**
 * @param {readonly (readonly [string, string])[]} choices Value/label pairs.
 * @param {string} chosen
 */
function options(choices, chosen) {
  const all = choices.some(([value]) => value === chosen)
    ? choices
    : [...choices, [chosen, chosen]];
  return all.map(([value, label]) => h("option", { value, selected: value === chosen }, label));
}

const COLOURS = /** @type {Record<string, string>} */ ({
  ERROR: "--bad",
  FATAL: "--bad",
  WARN: "--warn",
});

/**
 * Fetch the log volume, omitting the time before the first matching record.
 *
 * @param {Record<string, string>} params
 * @param {number} endMs
 * @param {AbortSignal} signal
 */
async function getVolume(params, endMs, signal) {
  const whole = await getJson(buildUrl("/api/zs/logs/volume", params), signal);
  const first = Math.min(...Object.values(whole.counts).map((counts) => counts.findIndex(Boolean)));
  const [startMs, stepMs] = [Number(whole.startTimeUnixNano) / 1e6, whole.stepNanos / 1e6];
  const fromMs = Math.floor(Math.min(startMs + first * stepMs, endMs - MIN_FITTED_MIN * 60_000));
  if (first === Infinity || fromMs < startMs + stepMs) return whole;
  return getJson(
    buildUrl("/api/zs/logs/volume", { ...params, start: new Date(fromMs).toISOString() }),
    signal,
  );
}

/**
 * Render the log volume chart. Selecting a range zooms the view to it.
 *
 * @param {Page} page
 * @param {LogSearch} search
 * @param {Record<string, string>} params
 */
function volume(page, search, params) {
  const holder = h("div", { class: "log-volume", "aria-busy": "true" });
  const drawn = getVolume(params, search.range.endMs, page.signal).then(
    ({ startTimeUnixNano, stepNanos, counts }) => {
      const levels = Object.entries(counts);
      if (!levels.length) return;
      const startS = Number(BigInt(startTimeUnixNano) / 1_000_000n) / 1000;
      const steps = levels[0][1].length;
      const sum = (/** @type {(level: string) => boolean} */ among) =>
        Array.from(
          { length: steps },
          (_, step) =>
            levels.reduce((total, [level, of]) => total + (among(level) ? of[step] : 0), 0) || null,
        );
      const isBad = (/** @type {string} */ level) => level in COLOURS;
      holder.append(
        timeChart({
          title: "Log volume",
          scope: "in the whole range",
          timesS: Array.from({ length: steps }, (_, step) => startS + (step * stepNanos) / 1e9),
          // Later series are drawn on top, so the highest severity stays visible.
          series: [
            { label: "All", values: sum(() => true), colour: "--line-strong" },
            { label: "Warnings and errors", values: sum(isBad), colour: "--warn" },
            {
              label: "Errors",
              values: sum((level) => COLOURS[level] === "--bad"),
              colour: "--bad",
            },
          ].map((each) => ({
            ...each,
            overall: each.values.reduce(
              (/** @type {number} */ total, count) => total + (count ?? 0),
              0,
            ),
          })),
          format: (value) => number(Math.round(value)),
          heightPx: 140,
          isBars: true,
          onSelect: (startMs, endMs) =>
            page.navigate(logsUrl({ ...search, range: { startMs, endMs, lookback: "" } })),
        }),
      );
    },
    () => {},
  );
  void drawn.finally(() => holder.removeAttribute("aria-busy"));
  page.pending?.push(drawn);
  return holder;
}

/**
 * @param {Page} page
 * @param {LogSearch} search
 * @param {Record<string, string>} params
 * @param {Logs} response
 * @returns {Node[]}
 */
function results(page, search, params, response) {
  if (!response.logs.length) return [emptyState(page, search, response)];
  /** @type {import("./rows.js").Filters} */
  const filters = {
    logger: (logger) => logsUrl({ ...search, logger }),
    field: (key, value) =>
      logsUrl({ ...search, attributes: withPair(search.attributes, key, value) }),
  };
  return logPages(page, params, response, {
    filters,
    context: (log, duplicate) => surroundingLines(page, log, duplicate, { filters }),
  });
}

/**
 * @param {Page} page
 * @param {LogSearch} search
 * @param {Logs} response
 */
function emptyState(page, search, { partial }) {
  if (partial)
    return notice(
      "empty",
      "Search timed out",
      h("p", {}, "Narrow the time range or select a service."),
    );
  const { range, ...filters } = search;
  const { service, environment } = filters;
  const gaps = getGaps(page, { ...range, environment }, service, ["logs"]);
  if (Object.values(filters).some(Boolean)) {
    const all = logsUrl({ ...NO_FILTERS, range });
    const advice = h(
      "p",
      {},
      "Widen the time range or ",
      h("a", { href: all, "data-nav": true }, "clear the filters"),
      ".",
    );
    // Without a selected service, the filters may also hide the records of others.
    const content = service ? [gapNote(page, gaps, advice)] : [advice, gapNote(page, gaps)];
    return notice("empty", "No matching logs", ...content);
  }
  const variable = "OTEL_LOGS_EXPORTER=otlp";
  return notice(
    "empty",
    "No logs in this time range",
    gapNote(
      page,
      gaps,
      h(
        "p",
        {},
        "Logs use the same OTLP endpoint as traces. In many SDKs, this variable enables log export:",
      ),
      h(
        "div",
        { class: "command" },
        h("pre", { tabindex: 0 }, variable),
        copyButton(variable, "variable"),
      ),
    ),
  );
}

// @ts-check
// Timeline toolbar: service filters, search and zoom.

/** @import { Filter } from "./filters.js" */
/** @import { Trace } from "./model.js" */
/** @import { Viewport } from "./zoom.js" */
import { h, untrustedText } from "../base/dom.js";
import { number } from "../base/format.js";
import { FULL_VIEWPORT, moved, scaled } from "./zoom.js";

/** Services listed before "more" is clicked. */
const MAX_SERVICES = 24;

/**
 * Render the service legend, whose entries toggle filters.
 *
 * @param {Trace} trace
 * @param {(service: string) => string} colour
 * @param {Filter} filter
 * @param {(filter: Filter) => void} onFilter
 */
export function legend(trace, colour, filter, onFilter) {
  let { services, isErrors, isOnPath } = filter;
  const change = () => onFilter({ services, isErrors, isOnPath });
  const chips = [...trace.services].map(([service, spans]) => {
    const chip = toggleButton(`chip ${colour(service)}`, services.includes(service), (isOn) => {
      services = isOn ? [...services, service] : services.filter((name) => name !== service);
      change();
    });
    chip.append(h("i", { class: "dot" }), untrustedText(service), " ", h("b", {}, number(spans)));
    return h("li", {}, chip);
  });
  const rest = chips.splice(MAX_SERVICES);
  const list = h(
    "ul",
    { class: "chips", "data-testid": "service-legend", "aria-label": "Filter by service" },
    ...chips,
  );
  if (rest.length) {
    const more = h(
      "li",
      {},
      h(
        "button",
        { type: "button", class: "chip", onclick: () => more.replaceWith(...rest) },
        `${rest.length} more`,
      ),
    );
    list.append(more);
  }
  const errors = toggleButton("chip", isErrors, (isOn) => ((isErrors = isOn), change()));
  errors.append("Errors only ", h("b", {}, number(trace.errorCount)));
  errors.disabled = !trace.errorCount && !isErrors;
  const path = toggleButton("chip", isOnPath, (isOn) => ((isOnPath = isOn), change()));
  path.append(h("i", { class: "path-key" }), "Critical path only");
  path.title =
    "Spans that determine the trace duration; their critical path segments are underlined";
  return h("div", { class: "legend-line" }, list, h("span", { class: "chips" }, errors, path));
}

/**
 * @param {string} className
 * @param {boolean} isOn
 * @param {(isOn: boolean) => void} onChange
 */
function toggleButton(className, isOn, onChange) {
  const button = h("button", { type: "button", class: className, "aria-pressed": String(isOn) });
  button.addEventListener("click", () => {
    isOn = !isOn;
    button.setAttribute("aria-pressed", String(isOn));
    onChange(isOn);
  });
  return button;
}

/**
 * @typedef {object} Finder
 * @property {HTMLElement} element
 * @property {(count: number, isComplete: boolean) => void} showCount Shows the number of matches.
 * @property {(at: number) => void} showIndex Shows the index of the current match.
 */

/**
 * Create the "Find in trace" field.
 *
 * @param {string} text
 * @param {{onSearch: (text: string) => void, onStep: (by: 1 | -1) => void}} listener
 * @returns {Finder}
 */
export function finder(text, { onSearch, onStep }) {
  const input = h("input", {
    type: "search",
    value: text,
    placeholder: "Find in trace",
    "aria-label": "Find in trace",
  });
  const counter = h("output", { class: "find-count" });
  const step = (
    /** @type {1 | -1} */ by,
    /** @type {string} */ label,
    /** @type {string} */ sign,
  ) =>
    h(
      "button",
      { type: "button", "aria-label": label, title: label, onclick: () => onStep(by) },
      sign,
    );
  const steps = h(
    "span",
    { hidden: !text },
    step(-1, "Previous match", "↑"),
    step(1, "Next match", "↓"),
  );
  let count = 0;
  input.addEventListener("input", () => {
    steps.hidden = !input.value;
    if (!input.value) counter.value = "";
    onSearch(input.value);
  });
  input.addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    onStep(event.shiftKey ? -1 : 1);
  });
  return {
    element: h("span", { class: "find-in-trace", role: "search" }, input, counter, steps),
    showCount(matchCount, isComplete) {
      count = matchCount;
      counter.value = `${number(matchCount)}${isComplete ? "" : " …"}`;
    },
    showIndex(at) {
      counter.value = count ? `${number(at + 1)} of ${number(count)}` : "0";
    },
  };
}

/**
 * @param {() => Viewport} viewport Returns the current viewport.
 * @param {(viewport: Viewport) => void} onZoom
 */
export function zoomButtons(viewport, onZoom) {
  const button = (
    /** @type {string} */ label,
    /** @type {string} */ sign,
    /** @type {() => Viewport} */ next,
  ) =>
    h(
      "button",
      { type: "button", "aria-label": label, title: label, onclick: () => onZoom(next()) },
      sign,
    );
  return h(
    "span",
    { class: "tools", role: "group", "aria-label": "Zoom" },
    button("Pan left (,)", "‹", () => moved(viewport(), -0.25)),
    button("Zoom out (-)", "−", () => scaled(viewport(), 2)),
    button("Zoom in (+)", "+", () => scaled(viewport(), 0.5)),
    button("Pan right (.)", "›", () => moved(viewport(), 0.25)),
    button("Reset zoom (0)", "Reset", () => FULL_VIEWPORT),
  );
}

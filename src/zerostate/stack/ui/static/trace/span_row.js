// @ts-check
// Timeline row: a span's name and its bar within the viewport.

/** @import { Segment } from "./critical_path.js" */
/** @import { MissingParent, Span } from "./model.js" */
/** @import { Viewport } from "./zoom.js" */
import { displayName, h } from "../base/dom.js";
import { duration, number, percent, plural } from "../base/format.js";
import { readableName } from "../base/readable_names.js";
import { lengthNs } from "./critical_path.js";
import { hasOnlyDuplicates } from "./folds.js";
import { queueWaitNs } from "./model.js";
import { busyNs } from "./periods.js";

/** Indentation stops at this depth so that names stay legible. */
const MAX_INDENT = 40;

/** Margin at both ends of a track; must match trace.css. */
const MARGIN_PX = 12;

/** Gap between a bar and its label. */
const LABEL_GAP_PX = 8;

/** A queue wait that fills this share of the track has space for its label. */
const LABELLED_WAIT = 0.3;

/** The name and the explanation of a placeholder, by the reason for its absence. */
const ABSENCES = {
  missing: [
    "Missing parent",
    "Span not received: it has not been exported yet, or its process crashed.",
  ],
  "not shared": ["Not shared", "The peer that sent this message does not share this span."],
  "not sampled": ["Not sampled", "Its process did not keep this span."],
};

/** @typedef {{viewport: Viewport, durationNs: number, path: Segment[] | undefined, pathNs?: number}} Scale */

/**
 * A recyclable row. While scrolling, updating text is much cheaper than creating elements.
 */
export class SpanRow {
  #indent = h("i", { class: "indent" });
  #toggle = toggle();
  #stripe = h("i");
  #name = h("bdi", { class: "span-name" }, "");
  #count = h("span", { class: "fold-count" }, "");
  #summary = h("bdi", { class: "span-summary" }, "");
  #mark = h("span", { class: "mark error" }, "");
  #state = h("span", {}, "");
  #kind = h("span", { class: "kind" }, "");
  #service = h("bdi", { class: "span-service" }, "");
  #duplicates = h(
    "span",
    { class: "duplicates", title: "Another instrumentation recorded the same call" },
    "",
  );
  #wait = h("span", { class: "queue-wait" }, "");
  #bar = h("span");
  #label = h("span", {}, "");
  #track = h("div", { class: "cell track", role: "gridcell" }, this.#wait, this.#bar, this.#label);
  /** @type {HTMLElement[]} */ #underlines = [];
  /** @type {HTMLElement[]} */ #markers = [];
  element = h(
    "div",
    { class: "row", role: "row", "data-testid": "span-row" },
    h(
      "div",
      { class: "cell name", role: "gridcell" },
      this.#indent,
      this.#toggle,
      this.#stripe,
      this.#count,
      this.#name,
      this.#summary,
      this.#duplicates,
      this.#mark,
      this.#state,
      this.#kind,
      this.#service,
    ),
    this.#track,
  );

  /**
   * @param {Span} span
   * @param {string} colour
   */
  show(span, colour) {
    const failed = span.status === "ERROR";
    this.element.classList.toggle("failed", failed);
    // Setting the colour on the row would restyle all of its descendants.
    this.#stripe.className = `stripe ${colour}`;
    this.#bar.className = `bar ${colour} ${span.isFold ? "fold" : span.state}`;
    this.element.setAttribute("aria-level", String(span.depth + 1));
    Object.assign(this.element.dataset, {
      testid: span.isFold ? "fold-row" : "span-row",
      key: span.key,
      spanId: span.spanId,
      spanName: span.name,
    });
    this.#indent.style.width = `calc(${Math.min(span.depth, MAX_INDENT)} * var(--level))`;
    this.#toggle.classList.toggle("leaf", !span.children.length);
    writeName(this.#name, span.name);
    write(this.#count, span.isFold ? `${number(span.children.length)} ×` : "");
    this.#summary.title = displayName(span.summary);
    write(this.#summary, this.#summary.title);
    write(
      this.#duplicates,
      span.isDuplicate
        ? "duplicate"
        : hasOnlyDuplicates(span)
          ? `+${plural(span.children.length, "duplicate")}`
          : "",
    );
    write(this.#mark, failed ? "ERROR" : "");
    write(this.#state, span.state === "ended" ? "" : span.state.toUpperCase());
    this.#state.className = `state ${span.state}`;
    write(this.#kind, span.kind === "INTERNAL" ? "" : span.kind);
    writeName(this.#service, span.service);
  }

  /**
   * @param {Span} span The span shown in this row.
   * @param {Scale} scale
   */
  drawTrack(span, { viewport, durationNs, path, pathNs = durationNs }) {
    /** @param {number} ns */
    const place = (ns) =>
      ((durationNs ? ns / durationNs : 0) - viewport.from) / (viewport.to - viewport.from);
    const start = place(span.offsetNs);
    const waitNs = span.isFold ? 0 : queueWaitNs(span);
    const queued = this.#drawWait(place(span.offsetNs - waitNs), start, waitNs);
    this.#drawBar(
      start,
      durationNs ? place(span.offsetNs + span.durationNs) : 1,
      span.isFold ? foldText(span) : elapsedText(span),
      queued,
    );
    const events = span.events.filter(([ns]) => Math.abs(place(span.offsetNs + ns) - 0.5) <= 0.5);
    for (const spare of this.#markers.splice(events.length)) spare.remove();
    for (const [at, [ns, name]] of events.entries()) {
      const marker = (this.#markers[at] ??= this.#track.appendChild(
        h("span", { "data-testid": "event-marker" }),
      ));
      Object.assign(marker, {
        className: name === "exception" ? "event-marker thrown" : "event-marker",
        title: `${displayName(name)} at +${duration(ns)}`,
      });
      marker.style.left = length(place(span.offsetNs + ns), MARGIN_PX);
    }
    const segments =
      path && durationNs
        ? mergeSegments(path.map(({ fromNs, toNs }) => [place(fromNs), place(toNs)]))
        : [];
    const title = `${percent(lengthNs(path) / pathNs)} of the critical path`;
    for (const spare of this.#underlines.splice(segments.length)) spare.remove();
    for (const [at, [from, to]] of segments.entries()) {
      this.#underlines[at] ??= this.#track.appendChild(
        h("span", { class: "on-path", "data-testid": "on-path" }),
      );
      this.#underlines[at].title = title;
      stretch(this.#underlines[at], from, to);
    }
  }

  /**
   * Draw the time in a queue as a line that leads to the bar.
   *
   * @param {number} from Fraction of the viewport.
   * @param {number} to
   * @param {number} waitNs
   * @returns {number} The fraction at which the line starts.
   */
  #drawWait(from, to, waitNs) {
    const text = waitNs ? `queued ${duration(waitNs)}` : "";
    write(this.#wait, to < 0 || from > 1 ? "" : text);
    if (!text) return to;
    this.#wait.title = text;
    this.#wait.classList.toggle("short", Math.min(to, 1) - Math.max(from, 0) < LABELLED_WAIT);
    stretch(this.#wait, from, to);
    return from;
  }

  /**
   * Draw the bar and its duration label.
   *
   * @param {number} from Fraction of the viewport; may be outside 0 to 1.
   * @param {number} to
   * @param {string} text
   * @param {number} queued Start of the queue wait, which the label must not cover.
   */
  #drawBar(from, to, text, queued) {
    this.#bar.hidden = to < 0 || from > 1;
    if (to < 0) return this.#drawLabel(`← ${text}`, "out-before", {});
    if (from > 1) return this.#drawLabel(`${text} →`, "out-after", {});
    stretch(this.#bar, from, to);
    const beside = (/** @type {number} */ share) => length(share, MARGIN_PX + LABEL_GAP_PX);
    // Put the label on the side with more space, which matters on narrow screens.
    const [before, after] = [queued, 1 - to];
    const isShort = to - from < 0.15;
    if (Math.max(before, after) < 0.3 && isShort)
      this.#drawLabel(text, "inside", { right: beside(Math.max(1 - from, 0)) });
    else if (Math.max(before, after) < 0.3)
      this.#drawLabel(text, "inside", { left: beside(Math.max(from, 0)) });
    else
      this.#drawLabel(
        text,
        "",
        after >= before ? { left: beside(to) } : { right: beside(1 - queued) },
      );
  }

  /**
   * @param {string} text
   * @param {string} className
   * @param {{left?: string, right?: string}} place
   */
  #drawLabel(text, className, { left = "", right = "" }) {
    write(this.#label, text);
    this.#label.className = `bar-label ${className}`;
    Object.assign(this.#label.style, { left, right });
  }
}

/** @param {Span} span */
export function elapsedText({ state, durationNs }) {
  if (state === "abandoned" || state === "unfinished") return `≥ ${duration(durationNs)}`;
  // An instantaneous span is stored like one without an end time.
  if (!state && !durationNs) return "–";
  return `${duration(durationNs)}${state === "running" ? "…" : ""}`;
}

/** @param {Span} fold */
function foldText({ children }) {
  return `${duration(busyNs(children))}, max ${duration(children.reduce((max, span) => Math.max(max, span.durationNs), 0))} each`;
}

/** @param {MissingParent} node */
export function missingRow(node) {
  const [name, reason] = ABSENCES[node.absence];
  return h(
    "div",
    {
      class: "row missing",
      role: "row",
      "aria-level": 1,
      "data-key": node.key,
      "data-testid": "missing-parent-row",
      "data-parent-id": node.spanId,
    },
    h(
      "div",
      { class: "cell name", role: "gridcell" },
      toggle(),
      h("i", { class: "stripe" }),
      h("span", { class: "span-name" }, name),
      h("span", { class: "mono span-id" }, node.spanId),
    ),
    h(
      "div",
      { class: "cell", role: "gridcell" },
      h("span", { class: "missing-text", title: reason }, reason),
    ),
  );
}

function toggle() {
  return h("span", { class: "toggle", "aria-hidden": "true" }, h("i", { class: "chevron" }));
}

/**
 * @param {HTMLElement} element An element with a single text node, which is reused.
 * @param {string} text An empty string hides the element.
 */
function write(element, text) {
  const node = /** @type {Text} */ (element.firstChild);
  if (node.data !== text) node.data = text;
  element.toggleAttribute("hidden", !text);
}

/**
 * @param {HTMLElement} element
 * @param {string} name An untrusted name.
 */
function writeName(element, name) {
  element.title = displayName(name);
  element.classList.toggle("nothing", !name);
  write(element, displayName(readableName(name)) || "unnamed");
}

/** Gaps below this fraction of the track are invisible. */
const MIN_GAP = 0.002;

/**
 * @param {[number, number][]} segments In chronological order.
 * @returns {[number, number][]} The visible segments, merged where they nearly touch. A span with
 *   thousands of children has as many segments.
 */
function mergeSegments(segments) {
  /** @type {[number, number][]} */
  const merged = [];
  for (const [from, to] of segments) {
    if (to < 0 || from > 1) continue;
    const last = merged.at(-1);
    if (last && from - last[1] < MIN_GAP) last[1] = to;
    else merged.push([from, to]);
  }
  return merged;
}

/**
 * @param {HTMLElement} element
 * @param {number} from
 * @param {number} to
 */
function stretch(element, from, to) {
  // Clamp the position: browsers misrender elements far outside the viewport.
  const [left, right] = [Math.max(from, -0.05), Math.min(to, 1.05)];
  element.style.left = length(left, MARGIN_PX);
  element.style.width = length(right - left);
}

/**
 * Convert a fraction of the track to a CSS length. Custom properties would prevent the browser from
 * sharing computed styles between rows.
 *
 * @param {number} share
 * @param {number} [morePx]
 */
function length(share, morePx = 0) {
  return `calc(${share * 100}% + ${morePx - share * 2 * MARGIN_PX}px)`;
}

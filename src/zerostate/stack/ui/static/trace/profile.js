// @ts-check
// The stack samples of a span: its position, hottest lines and flame graph.

/** @import { CodeLine, FlameFrame, SpanProfile, TimedLine } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { duration, escapeName, percent, plural } from "../base/format.js";

const MAX_LINES = 5;

/** Narrower frames are not drawn until zoomed in. */
const MIN_SHARE = 0.005;

/**
 * @param {SpanProfile} profile
 * @param {boolean} isRunning
 */
export function profileSection(profile, isRunning) {
  const [innermost, ...callers] = profile.position;
  const position =
    innermost &&
    h(
      "div",
      { class: "code-position", "data-testid": "code-position" },
      h("b", {}, isRunning ? "Currently at" : "Last seen at"),
      codeLine(innermost),
      ...callers.slice(0, MAX_LINES - 1).map((line) => codeLine(line, "called from ")),
    );
  return h(
    "details",
    { open: true, class: "part", "data-testid": "profile" },
    h("summary", {}, "Code"),
    position,
    hotLines(profile, MAX_LINES),
    flameGraph(profile),
    h("p", { class: "aside" }, basis(profile)),
  );
}

/**
 * Render a profile for the full width of the page.
 *
 * @param {SpanProfile} profile
 */
export function fullProfile(profile) {
  const help = "Your own functions are highlighted. Select one to zoom in, and again to zoom out.";
  const status = h("p", { class: "hint frame-status" }, help);
  const graph = flameGraph(profile);
  // Tooltips are not available with a keyboard or a touch screen.
  for (const type of ["focusin", "mouseover"]) {
    graph.addEventListener(type, ({ target }) => {
      if (target instanceof HTMLButtonElement) status.textContent = target.title;
    });
  }
  return [
    h("p", { class: "hint" }, basis(profile)),
    graph,
    status,
    h("h3", {}, "Hottest lines"),
    hotLines(profile, profile.lines.length),
  ];
}

/** @param {SpanProfile} profile */
const basis = ({ samples, wallNanos }) =>
  `Estimated from ${plural(samples, "stack sample")} covering ${duration(wallNanos)}, including child spans.`;

/**
 * @param {SpanProfile} profile
 * @param {number} count
 */
function hotLines(profile, count) {
  const items = profile.lines.slice(0, count).map((line) => {
    const share = line.wallNanos / profile.wallNanos;
    const item = h(
      "li",
      { "data-testid": "hot-line" },
      h(
        "div",
        { class: "hot-time" },
        h("b", {}, percent(share)),
        h("small", {}, duration(line.wallNanos)),
      ),
      codeLine(line, "", [line.callee && !line.source ? `in ${line.callee}` : "", cpuText(line)]),
    );
    item.style.setProperty("--share", `${100 * share}%`);
    return item;
  });
  return h("ol", { class: "hot-lines", "aria-label": "Hottest lines" }, ...items);
}

/** @param {TimedLine} line */
const cpuText = ({ cpuNanos, wallNanos }) =>
  cpuNanos === null || !wallNanos ? "" : `${Math.round((100 * cpuNanos) / wallNanos)}% CPU`;

/**
 * @param {CodeLine} line
 * @param {string[]} [notes]
 */
function codeLine(line, prefix = "", notes = []) {
  const place = [`${prefix}${line.file}:${line.line}`, line.function, ...notes]
    .filter(Boolean)
    .join(" · ");
  return h(
    "div",
    { class: "code-line" },
    h("small", {}, untrustedText(place)),
    line.source ? h("code", {}, untrustedText(line.source)) : null,
  );
}

/** @param {SpanProfile} profile */
function flameGraph(profile) {
  const graph = h("div", {
    class: "code-flame",
    role: "group",
    "aria-label": "Flame graph. Select a function to zoom in, and again to zoom out.",
  });
  /** @param {FlameFrame | null} zoomed */
  function draw(zoomed) {
    const [fromNs, spanNs] = zoomed
      ? [zoomed.offsetNanos, zoomed.wallNanos]
      : [0, profile.wallNanos];
    let levels = 0;
    let focused;
    const buttons = [];
    for (const frame of profile.flameGraph) {
      const left = Math.max(0, (frame.offsetNanos - fromNs) / spanNs);
      const width = Math.min(1, (frame.offsetNanos + frame.wallNanos - fromNs) / spanNs) - left;
      if (!(width >= MIN_SHARE)) continue;
      const facts = [
        frame.function,
        frame.file,
        `${duration(frame.wallNanos)} (${percent(frame.wallNanos / profile.wallNanos)})`,
        cpuText(frame),
      ];
      const onclick = () => draw(frame === zoomed ? null : frame)?.focus();
      const button = h(
        "button",
        {
          type: "button",
          class: frame.isApplication ? "application" : "",
          title: escapeName(facts.filter(Boolean).join(" · ")),
          onclick,
        },
        escapeName(frame.function),
        h("small", {}, ` ${duration(frame.wallNanos)}`),
      );
      Object.assign(button.style, {
        left: `${100 * left}%`,
        width: `${100 * width}%`,
        top: `calc(${frame.depth} * var(--frame))`,
      });
      levels = Math.max(levels, frame.depth + 1);
      if (frame === zoomed) focused = button;
      buttons.push(button);
    }
    graph.replaceChildren(...buttons);
    graph.style.height = `calc(${levels} * var(--frame))`;
    return focused ?? buttons[0];
  }
  draw(null);
  return graph;
}

// @ts-check
// The stack samples of a span: its position, hottest lines and flame graph.

/** @import { CodeLine, FlameFrame, SpanProfile, TimedLine } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { duration, escapeName, percent, plural } from "../base/format.js";

export const PROFILE_EVENT = "zerostate.profile";

const FRAME_PX = 19;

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
  const lines = profile.lines
    .slice(0, MAX_LINES)
    .map((line) =>
      h(
        "li",
        { "data-testid": "hot-line" },
        h(
          "div",
          { class: "hot-time" },
          h("b", {}, percent(line.wallNanos / profile.wallNanos)),
          h("small", {}, duration(line.wallNanos)),
        ),
        codeLine(line, "", [line.callee && !line.source ? `in ${line.callee}` : "", cpuText(line)]),
      ),
    );
  return h(
    "details",
    { open: true, class: "part", "data-testid": "profile" },
    h("summary", {}, "Code"),
    position,
    h("ol", { class: "hot-lines", "aria-label": "Hottest lines" }, ...lines),
    flameGraph(profile),
    h(
      "p",
      { class: "aside" },
      `Estimated from ${plural(profile.samples, "stack sample")} covering ${duration(profile.wallNanos)}, including child spans.`,
    ),
  );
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
      );
      Object.assign(button.style, {
        left: `${100 * left}%`,
        width: `${100 * width}%`,
        top: `${frame.depth * FRAME_PX}px`,
      });
      levels = Math.max(levels, frame.depth + 1);
      if (frame === zoomed) focused = button;
      buttons.push(button);
    }
    graph.replaceChildren(...buttons);
    graph.style.height = `${levels * FRAME_PX}px`;
    return focused ?? buttons[0];
  }
  draw(null);
  return graph;
}

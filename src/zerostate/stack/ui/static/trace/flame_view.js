// @ts-check
// Flame graph tab: the spans, and then their stack samples. Frame width is proportional to total time.

/** @import { Frame, Operation } from "./operations.js" */
/** @import { TraceContext } from "./trace.js" */
import { keepDrawn } from "../base/canvas.js";
import { canvasColour } from "../base/colours.js";
import { h, notice, untrustedName, untrustedText } from "../base/dom.js";
import { duration, escapeName, percent, plural } from "../base/format.js";
import { readableName } from "../base/readable_names.js";
import { buildUrl } from "../base/timerange.js";
import { framesOf, operationsOf } from "./operations.js";
import { samplesSection } from "./samples.js";

const FRAME_PX = 22;

/** Maximum levels drawn; zooming in reveals deeper ones. */
const MAX_LEVELS = 80;

/** Narrower frames have no label. */
const MIN_TEXT_PX = 28;

const HELP =
  "Click a frame or press Enter to zoom in, Escape to zoom out, and the arrow keys to navigate.";

/** @param {TraceContext} traceContext */
export function draw(traceContext) {
  const samples = samplesSection(traceContext);
  if (!samples) return { nodes: spansGraph(traceContext) };
  const hasOneSpan = traceContext.trace.spans.length === 1;
  return { nodes: hasOneSpan ? [samples] : [...spansGraph(traceContext), samples] };
}

/** @param {TraceContext} traceContext */
function spansGraph({ trace, colour }) {
  const whole = operationsOf(trace);
  if (!whole.totalNs)
    return [
      notice(
        "empty",
        "No flame graph available",
        h("p", {}, "All spans in this trace have zero duration."),
      ),
    ];
  const canvas = h("canvas", {
    class: "flame",
    tabindex: 0,
    role: "img",
    "aria-label": `Flame graph of the trace. ${HELP}`,
  });
  const status = h("div", { class: "flame-status", role: "status" });
  let top = whole;
  let chosen = whole;
  /** @type {Frame[]} */
  let frames = [];

  function paint() {
    const width = canvas.clientWidth;
    const context = canvas.getContext("2d");
    if (!width || !context) return;
    frames = framesOf(top, { minShare: 0.5 / width, maxLevels: MAX_LEVELS });
    // Show only the three nearest ancestors of the zoomed frame.
    const skipped = Math.max(0, top.depth - 3);
    frames = frames.filter(({ operation }) => operation.depth >= skipped);
    const levels = Math.max(...frames.map(({ operation }) => operation.depth)) - skipped + 1;
    const scale = devicePixelRatio;
    canvas.width = width * scale;
    canvas.height = levels * FRAME_PX * scale;
    canvas.style.height = `${levels * FRAME_PX}px`;
    context.scale(scale, scale);
    context.font = `12px ${getComputedStyle(canvas).fontFamily}`;
    context.textBaseline = "middle";
    const colours = new Map(
      [...trace.services.keys()].map((key) => [key, canvasColour("--service", colour(key))]),
    );
    const [surface, text, quiet, bad] = ["--surface", "--text", "--line-strong", "--bad"].map(
      (key) => canvasColour(key),
    );
    for (const { operation, from, to } of frames) {
      const [x, y, length] = [
        from * width,
        (operation.depth - skipped) * FRAME_PX,
        (to - from) * width,
      ];
      // Ancestors are dimmed; clicking one zooms out.
      const isAbove = operation.depth < top.depth;
      context.globalAlpha = isAbove ? 0.35 : 1;
      context.fillStyle = colours.get(operation.service) ?? quiet;
      context.fillRect(x, y, Math.max(0.5, length - 1), FRAME_PX - 1);
      context.globalAlpha = 1;
      if (operation.errorCount) {
        context.fillStyle = bad;
        context.fillRect(x, y + FRAME_PX - 4, Math.max(0.5, length - 1), 3);
      }
      if (length >= MIN_TEXT_PX)
        write(context, operation, x, y, length, operation.parent && !isAbove ? surface : text);
      if (operation !== chosen) continue;
      context.strokeStyle = text;
      context.lineWidth = 2;
      context.strokeRect(x + 1, y + 1, Math.max(1, length - 3), FRAME_PX - 3);
    }
  }

  /** @param {Operation} operation */
  function choose(operation) {
    chosen = operation;
    status.replaceChildren(...describe(operation));
    paint();
  }

  /** @param {Operation} operation */
  function describe(operation) {
    const share = `${duration(operation.totalNs)} (${percent(operation.totalNs / whole.totalNs)})`;
    const overlap = whole.totalNs > trace.durationNs ? "; concurrent spans are summed" : "";
    if (!operation.parent)
      return [
        h("b", {}, "Total"),
        ` ${share} across ${plural(trace.spans.length, "span")}${overlap}`,
      ];
    const href = buildUrl(`/trace/${trace.traceId}`, { span: operation.longest?.spanId });
    return [
      untrustedText(operation.service),
      ": ",
      h("b", {}, untrustedName(operation.name)),
      ` · total ${share}, self ${duration(operation.selfNs)}, ${plural(operation.spanCount, "span")}`,
      operation.errorCount ? `, ${plural(operation.errorCount, "error")}` : "",
      ". ",
      h(
        "a",
        { href, "data-nav": true },
        operation.spanCount > 1 ? "View longest span" : "View in timeline",
      ),
    ];
  }

  /** @param {Operation} operation */
  function zoom(operation) {
    top = operation;
    choose(operation);
  }

  /** @param {MouseEvent} event */
  function frameAt(event) {
    const { left, top: above, width } = canvas.getBoundingClientRect();
    const [share, level] = [
      (event.clientX - left) / width,
      Math.floor((event.clientY - above) / FRAME_PX),
    ];
    const first = frames[0]?.operation.depth ?? 0;
    return frames.find(
      ({ operation, from, to }) => operation.depth - first === level && from <= share && share < to,
    )?.operation;
  }

  canvas.addEventListener("mousemove", (event) => {
    const operation = frameAt(event);
    if (operation && operation !== chosen) choose(operation);
  });
  canvas.addEventListener("click", (event) => {
    const operation = frameAt(event);
    // Clicking the zoomed frame again zooms out.
    if (operation) zoom(operation === top && top.parent ? top.parent : operation);
  });
  canvas.addEventListener("keydown", (event) => {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const beside = [...(chosen.parent?.children.values() ?? [])];
    const at = beside.indexOf(chosen);
    /** @type {Record<string, Operation | null | undefined>} */
    const next = {
      ArrowUp: chosen.parent,
      ArrowDown: chosen.children.values().next().value,
      ArrowLeft: beside[at - 1],
      ArrowRight: beside[at + 1],
    };
    if (event.key === "Enter" || event.key === " ") zoom(chosen);
    else if (event.key === "Escape") zoom(top.parent ?? top);
    else if (event.key in next) {
      const to = next[event.key];
      // Only visible frames can be selected.
      if (to && frames.some(({ operation }) => operation === to)) choose(to);
    } else return;
    event.preventDefault();
  });
  keepDrawn(canvas, paint);
  status.append(...describe(whole));
  return [
    status,
    canvas,
    h(
      "p",
      { class: "note" },
      `${HELP} A red line marks errors. `,
      h(
        "a",
        { href: buildUrl(`/trace/${trace.traceId}`, { view: "statistics" }), "data-nav": true },
        "Statistics",
      ),
      " shows the same data as a table.",
    ),
  ];
}

/**
 * @param {CanvasRenderingContext2D} context
 * @param {Operation} operation
 * @param {number} x
 * @param {number} y
 * @param {number} length
 * @param {string} colour
 */
function write(context, operation, x, y, length, colour) {
  context.fillStyle = colour;
  const name = operation.parent
    ? escapeName(readableName(operation.name).slice(0, 200)) || "unnamed"
    : "Total";
  const availablePx = length - 10;
  const errors = operation.errorCount ? ` · ${plural(operation.errorCount, "error")}` : "";
  let text = operation.parent ? `${name} · ${duration(operation.durationNs)}${errors}` : name;
  if (context.measureText(text).width > availablePx) text = name;
  for (
    let px = context.measureText(text).width;
    px > availablePx && text.length > 2;
    px = context.measureText(text).width
  ) {
    text = `${text.slice(0, Math.max(1, Math.min(text.length - 2, Math.floor((text.length * availablePx) / px))))}…`;
  }
  context.fillText(text, x + 6, y + FRAME_PX / 2, availablePx);
}

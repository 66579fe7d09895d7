// @ts-check
// Latency heatmap with drag selection.

/** @import { History } from "./api.js" */
/** @import { Region } from "./heat.js" */
/** @import { Steps } from "./steps.js" */
import { labelCentre, logTickLabel } from "../base/axis.js";
import { keepDrawn } from "../base/canvas.js";
import { canvasColour } from "../base/colours.js";
import { h } from "../base/dom.js";
import { plural, timeZone } from "../base/format.js";
import { formatMicros, formatTimestamp } from "./format.js";
import { durationTicks, heatOf, regionOf, timeTicks } from "./heat.js";

const HEIGHT_PX = 230;
const LEFT_PX = 64;
const BOTTOM_PX = 24;

/**
 * @param {object} options
 * @param {Steps} options.steps
 * @param {History} options.history
 * @param {Region | null} options.selected
 * @param {(region: Region) => void} options.onSelect
 */
export function heatMap({ steps, history, selected, onSelect }) {
  const heat = heatOf(steps, history);
  const counts = new Map(heat.cells.map(({ column, row, count }) => [`${column} ${row}`, count]));
  const description = `Latency heatmap of ${plural(history.calls, "span")}: ${formatMicros(history.bounds[0])} to ${formatMicros(history.bounds[heat.rows])}, median ${formatMicros(history.p50)}.`;
  const canvas = h("canvas", { role: "img", "aria-label": description });
  const frame = h("div", { class: "heat-selection", hidden: true });
  const holder = h("div", { class: "heat" }, canvas, frame);
  const hint = h(
    "p",
    { class: "service-hint heat-hint" },
    "Drag to select a region and compare its attributes with the baseline.",
  );
  const stepMs = steps.stepMin * 60_000;

  const plot = () => ({ width: holder.clientWidth - LEFT_PX, height: HEIGHT_PX - BOTTOM_PX });
  const draw = () => {
    const { width, height } = plot();
    if (width <= 0) return;
    const ratio = window.devicePixelRatio || 1;
    canvas.width = holder.clientWidth * ratio;
    canvas.height = HEIGHT_PX * ratio;
    const context = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
    context.scale(ratio, ratio);
    const [cellWidth, cellHeight] = [width / heat.columns, height / heat.rows];
    context.font = "12px system-ui, sans-serif";
    context.fillStyle = canvasColour("--muted");
    context.strokeStyle = canvasColour("--line");
    context.textAlign = "right";
    context.textBaseline = "middle";
    for (const { us, row } of durationTicks(history.bounds, 7)) {
      const y = height - row * cellHeight;
      context.fillText(logTickLabel(us * 1000), LEFT_PX - 8, Math.max(7, y));
      context.beginPath();
      context.moveTo(LEFT_PX, y);
      context.lineTo(LEFT_PX + width, y);
      context.stroke();
    }
    context.textAlign = "center";
    for (const [index, atMs] of timeTicks(steps, Math.floor(width / 110)).entries()) {
      const x = LEFT_PX + ((atMs - steps.startMs) / stepMs) * cellWidth;
      const label = tickText(atMs, steps.endMs - steps.startMs);
      const text = index ? label : `${label} ${timeZone(atMs)}`;
      context.fillText(
        text,
        labelCentre(x, context.measureText(text).width, LEFT_PX + width),
        height + 14,
      );
    }
    context.fillStyle = canvasColour("--accent");
    for (const { column, row, count } of heat.cells) {
      // A log scale keeps a single slow span visible next to thousands of fast ones.
      context.globalAlpha = 0.22 + 0.78 * (Math.log(count + 1) / Math.log(heat.most + 1));
      // Round to whole pixels to avoid seams between cells.
      const [left, right] = [column, column + 1].map((at) => Math.round(LEFT_PX + at * cellWidth));
      const [top, bottom] = [row + 1, row].map((at) => Math.round(height - at * cellHeight));
      context.fillRect(left, top, Math.max(1, right - left), Math.max(1, bottom - top));
    }
  };

  /** @param {Region | null} region */
  const mark = (region) => {
    frame.hidden = !region;
    if (!region) return;
    const share = (/** @type {number} */ atMs) =>
      Math.min(1, Math.max(0, (atMs - steps.startMs) / (heat.columns * stepMs)));
    const rowOf = (/** @type {number} */ us) => {
      const [low, high] = [history.bounds[0], history.bounds[heat.rows]];
      return Math.min(1, Math.max(0, Math.log2(Math.max(us, low) / low) / Math.log2(high / low)));
    };
    const { width, height } = plot();
    const sides = {
      left: LEFT_PX + share(region.startMs) * width,
      width: (share(region.endMs) - share(region.startMs)) * width,
      top: (1 - rowOf(region.maxUs)) * height,
      height: (rowOf(region.maxUs) - rowOf(region.minUs)) * height,
    };
    for (const [name, px] of Object.entries(sides))
      frame.style.setProperty(name, `${px.toFixed(1)}px`);
  };

  /** @param {PointerEvent} event */
  const cellAt = (event) => {
    const { left, top } = canvas.getBoundingClientRect();
    const { width, height } = plot();
    const within = (/** @type {number} */ at, /** @type {number} */ end) =>
      Math.min(end - 1, Math.max(0, Math.floor(at)));
    return {
      column: within(((event.clientX - left - LEFT_PX) / width) * heat.columns, heat.columns),
      row: within((1 - (event.clientY - top) / height) * heat.rows, heat.rows),
    };
  };
  /** @type {{column: number, row: number} | null} */
  let corner = null;
  canvas.addEventListener("pointerdown", (event) => {
    if (event.button) return;
    corner = cellAt(event);
    canvas.setPointerCapture(event.pointerId);
  });
  canvas.addEventListener("pointermove", (event) => {
    const cell = cellAt(event);
    if (corner) mark(regionOf(steps, history.bounds, corner, cell));
    const { startMs, minUs, maxUs } = regionOf(steps, history.bounds, cell, cell);
    const count = counts.get(`${cell.column} ${cell.row}`) ?? 0;
    hint.textContent = `${formatTimestamp(startMs)}, ${formatMicros(minUs)} to ${formatMicros(maxUs)}: ${plural(count, "span")}`;
  });
  canvas.addEventListener("pointerup", (event) => {
    if (corner) onSelect((selected = regionOf(steps, history.bounds, corner, cellAt(event))));
    corner = null;
  });
  canvas.addEventListener("pointercancel", () => {
    corner = null;
    mark(selected);
  });

  const redraw = () => {
    draw();
    mark(selected);
  };
  keepDrawn(holder, redraw);
  return {
    element: h("div", {}, holder, hint),
    /** @param {Region | null} region */
    select: (region) => mark((selected = region)),
  };
}

/**
 * @param {number} atMs
 * @param {number} lengthMs Length of the displayed range.
 */
function tickText(atMs, lengthMs) {
  const day = { month: /** @type {const} */ ("short"), day: /** @type {const} */ ("numeric") };
  const clock = {
    hour: /** @type {const} */ ("2-digit"),
    minute: /** @type {const} */ ("2-digit"),
    hour12: false,
  };
  return new Date(atMs).toLocaleString(
    "en-GB",
    lengthMs > 86_400_000 ? { ...day, ...clock } : clock,
  );
}

// @ts-check
// Latency heatmap with drag selection.

/** @import { History } from "./data.js" */
/** @import { Region } from "./heat.js" */
/** @import { Steps } from "./steps.js" */
import { canvasColour } from "../base/colours.js";
import { h } from "../base/dom.js";
import { plural } from "../base/format.js";
import { moment, time } from "./figures.js";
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
  const words = `Latency heatmap of ${plural(history.calls, "span")}: ${time(history.bounds[0])} to ${time(history.bounds[heat.rows])}, median ${time(history.p50)}.`;
  const canvas = h("canvas", { role: "img", "aria-label": words });
  const frame = h("div", { class: "heat-selection", hidden: true });
  const holder = h("div", { class: "heat" }, canvas, frame);
  const told = h("p", { class: "service-hint heat-told" }, "Drag to select a region and compare its attributes with the baseline.");
  const stepMs = steps.stepMin * 60_000;

  const plot = () => ({ width: holder.clientWidth - LEFT_PX, height: HEIGHT_PX - BOTTOM_PX });
  const draw = () => {
    const { width, height } = plot();
    if (width <= 0) return;
    const ratio = window.devicePixelRatio || 1;
    canvas.width = holder.clientWidth * ratio;
    canvas.height = HEIGHT_PX * ratio;
    const pen = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
    pen.scale(ratio, ratio);
    const [cellWidth, cellHeight] = [width / heat.columns, height / heat.rows];
    pen.font = "12px system-ui, sans-serif";
    pen.fillStyle = canvasColour("--muted");
    pen.strokeStyle = canvasColour("--line");
    pen.textAlign = "right";
    pen.textBaseline = "middle";
    for (const { us, row } of durationTicks(history.bounds, 7)) {
      const y = height - row * cellHeight;
      pen.fillText(time(us), LEFT_PX - 8, Math.max(7, y));
      pen.beginPath();
      pen.moveTo(LEFT_PX, y);
      pen.lineTo(LEFT_PX + width, y);
      pen.stroke();
    }
    pen.textAlign = "center";
    for (const atMs of timeTicks(steps, Math.floor(width / 110))) {
      const x = LEFT_PX + ((atMs - steps.startMs) / stepMs) * cellWidth;
      pen.fillText(tickText(atMs, steps.endMs - steps.startMs), Math.min(x, LEFT_PX + width - 20), height + 14);
    }
    pen.fillStyle = canvasColour("--accent");
    for (const { column, row, count } of heat.cells) {
      // A log scale keeps a single slow span visible next to thousands of fast ones.
      pen.globalAlpha = 0.22 + 0.78 * (Math.log(count + 1) / Math.log(heat.most + 1));
      // Round to whole pixels to avoid seams between cells.
      const [left, right] = [column, column + 1].map((at) => Math.round(LEFT_PX + at * cellWidth));
      const [top, bottom] = [row + 1, row].map((at) => Math.round(height - at * cellHeight));
      pen.fillRect(left, top, Math.max(1, right - left), Math.max(1, bottom - top));
    }
  };

  /** @param {Region | null} region */
  const mark = (region) => {
    frame.hidden = !region;
    if (!region) return;
    const share = (/** @type {number} */ atMs) => Math.min(1, Math.max(0, (atMs - steps.startMs) / (heat.columns * stepMs)));
    const rowOf = (/** @type {number} */ us) => {
      const [low, high] = [history.bounds[0], history.bounds[heat.rows]];
      return Math.min(1, Math.max(0, Math.log2(Math.max(us, low) / low) / Math.log2(high / low)));
    };
    const { width, height } = plot();
    const sides = {
      left: LEFT_PX + share(region.startMs) * width,
      width: (share(region.endMs) - share(region.startMs)) * width,
      top: (1 - rowOf(region.mostUs)) * height,
      height: (rowOf(region.mostUs) - rowOf(region.leastUs)) * height,
    };
    for (const [name, px] of Object.entries(sides)) frame.style.setProperty(name, `${px.toFixed(1)}px`);
  };

  /** @param {PointerEvent} event */
  const cellAt = (event) => {
    const { left, top } = canvas.getBoundingClientRect();
    const { width, height } = plot();
    const within = (/** @type {number} */ at, /** @type {number} */ end) => Math.min(end - 1, Math.max(0, Math.floor(at)));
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
    const { startMs, leastUs, mostUs } = regionOf(steps, history.bounds, cell, cell);
    const count = counts.get(`${cell.column} ${cell.row}`) ?? 0;
    told.textContent = `${moment(startMs)}, ${time(leastUs)} to ${time(mostUs)}: ${plural(count, "span")}`;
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
  new ResizeObserver(redraw).observe(holder);
  const themes = new MutationObserver(() => (holder.isConnected ? redraw() : themes.disconnect()));
  themes.observe(document.documentElement, { attributeFilter: ["data-theme"] });
  return {
    element: h("div", {}, holder, told),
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
  const clock = { hour: /** @type {const} */ ("2-digit"), minute: /** @type {const} */ ("2-digit"), hour12: false };
  return new Date(atMs).toLocaleString("en-GB", lengthMs > 86_400_000 ? { ...day, ...clock } : clock);
}

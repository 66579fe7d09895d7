// @ts-check
// Scatter plot of results by start time and duration. The result list is its accessible equivalent.

/** @import { Colour } from "./traces.js" */
import { labelCentre, logTickLabel } from "../base/axis.js";
import { keepDrawn } from "../base/canvas.js";
import { canvasColour } from "../base/colours.js";
import { h, svg, untrustedName, untrustedText } from "../base/dom.js";
import { duration, timeZone } from "../base/format.js";
import { withPrefix } from "../base/prefix.js";
import { axesOf, durationTicks, nearest, pixelOf, pointAtPixel, timeTicks } from "./axes.js";

/**
 * @typedef {object} Point
 * @property {string} href Link target.
 * @property {number} atMs
 * @property {number} durationNs
 * @property {string} service
 * @property {string} name
 * @property {boolean} isError
 *
 * @typedef {{fromMs: number, toMs: number, minNs: number, maxNs: number}} Area
 */

const HEIGHT = 130;
const BELOW = 20;
const LEFT = 58;
/** Hit radius around a point, in pixels. */
const HIT_RADIUS = 12;
/** Pointer movement up to this many pixels counts as a click. */
const DRAG_THRESHOLD = 4;

/** Marker paths, 10 pixels wide and centred on 0, assigned to services by frequency. */
const SHAPES = [
  "M4 0A4 4 0 1 1 -4 0A4 4 0 1 1 4 0",
  "M-4 -4H4V4H-4Z",
  "M0 -5L5 4H-5Z",
  "M0 -5L5 0L0 5L-5 0Z",
  "M0 5L5 -4H-5Z",
  "M-1.5 -5H1.5V-1.5H5V1.5H1.5V5H-1.5V1.5H-5V-1.5H-1.5Z",
];
const OTHER_SHAPE = "M2 0A2 2 0 1 1 -2 0A2 2 0 1 1 2 0";

/**
 * @param {Point[]} points At least one.
 * @param {Colour} colour
 * @param {(area: Area) => void} onSelect Called with the dragged area.
 * @param {(url: string) => void} navigate
 */
export function scatterChart(points, colour, onSelect, navigate) {
  const canvas = h("canvas", {
    role: "img",
    "aria-label": "Scatter plot of duration over time. The results are also listed below.",
  });
  const link = h("a", {
    class: "scatter-link",
    "data-nav": true,
    tabindex: -1,
    "aria-hidden": "true",
    draggable: "false",
    hidden: true,
  });
  const area = h("i", { class: "scatter-area", hidden: true });
  const tip = h("div", { class: "scatter-tip", hidden: true, "aria-hidden": "true" });
  const holder = h("div", { class: "scatter" }, canvas, area, link, tip);
  const services = byCount(points.map(({ service }) => service));
  const shapeOf = (/** @type {string} */ service) =>
    SHAPES[services.indexOf(service)] ?? OTHER_SHAPE;
  let axes = axesOf(points, 600, HEIGHT);
  /** @type {[number, number][]} */
  let pixels = [];

  const draw = () => {
    const width = holder.clientWidth;
    if (width <= LEFT) return;
    axes = axesOf(points, width - LEFT, HEIGHT);
    pixels = points.map((point) => pixelOf(axes, point));
    const scale = devicePixelRatio || 1;
    canvas.width = width * scale;
    canvas.height = (HEIGHT + BELOW) * scale;
    const context = canvas.getContext("2d");
    if (!context) return;
    context.scale(scale, scale);
    drawAxes(context, axes);
    const [bad, surface] = [canvasColour("--bad"), canvasColour("--surface")];
    const styles = new Map(
      [...new Set(points.map(({ service }) => service))].map((service) => [
        service,
        { fill: canvasColour("--service", colour(service)), path: new Path2D(shapeOf(service)) },
      ]),
    );
    // Draw errors last so that they stay visible.
    for (const isError of [false, true]) {
      for (const [at, point] of points.entries()) {
        const marker = styles.get(point.service);
        if (point.isError !== isError || !marker) continue;
        context.setTransform(
          scale,
          0,
          0,
          scale,
          (LEFT + pixels[at][0]) * scale,
          pixels[at][1] * scale,
        );
        context.globalAlpha = isError ? 1 : 0.75;
        context.fillStyle = isError ? surface : marker.fill;
        context.fill(marker.path);
        if (!isError) continue;
        context.strokeStyle = bad;
        context.lineWidth = 2.5;
        context.stroke(marker.path);
      }
    }
  };

  /** @param {PointerEvent | MouseEvent} event */
  const positionOf = (event) => {
    const box = holder.getBoundingClientRect();
    return [event.clientX - box.left - LEFT, event.clientY - box.top];
  };
  /** @type {number[] | null} Start of the current drag. */
  let dragStart = null;
  let isDragging = false;

  holder.addEventListener("pointerdown", (event) => {
    if (event.button === 0 && event.pointerType === "mouse") dragStart = positionOf(event);
  });
  holder.addEventListener("pointermove", (event) => {
    const [x, y] = positionOf(event);
    if (
      dragStart &&
      !isDragging &&
      Math.hypot(x - dragStart[0], y - dragStart[1]) > DRAG_THRESHOLD
    ) {
      isDragging = true;
      holder.setPointerCapture(event.pointerId);
    }
    if (dragStart && isDragging) showArea(area, dragStart, [x, y]);
    else point(nearest(pixels, x, y, HIT_RADIUS));
  });
  holder.addEventListener("pointerleave", () => point(-1));
  holder.addEventListener("pointerup", (event) => {
    if (dragStart && isDragging) {
      const [corner, opposite] = [dragStart, positionOf(event)].map(([x, y]) =>
        pointAtPixel(axes, x, y),
      );
      onSelect({
        fromMs: Math.min(corner.atMs, opposite.atMs),
        toMs: Math.max(corner.atMs, opposite.atMs),
        minNs: Math.min(corner.durationNs, opposite.durationNs),
        maxNs: Math.max(corner.durationNs, opposite.durationNs),
      });
    }
    dragStart = null;
    area.hidden = true;
    // The click event that ends a drag fires after pointerup.
    setTimeout(() => (isDragging = false));
  });
  canvas.addEventListener("click", (event) => {
    const [x, y] = positionOf(event);
    // Use a larger radius for touch; mouse clicks hit the hover link instead.
    const at = nearest(pixels, x, y, 2 * HIT_RADIUS);
    if (!isDragging && at >= 0) navigate(points[at].href);
  });

  /** @param {number} at */
  const point = (at) => {
    link.hidden = tip.hidden = at < 0;
    if (at < 0) return;
    const { href, name, service, durationNs, isError } = points[at];
    const [x, y] = pixels[at];
    link.href = withPrefix(href);
    for (const element of [link, tip]) {
      element.style.setProperty("--x", `${LEFT + x}px`);
      element.style.setProperty("--y", `${y}px`);
    }
    tip.classList.toggle("on-left", x > axes.width / 2);
    tip.replaceChildren(
      h("b", {}, untrustedName(name)),
      h("span", {}, untrustedText(service)),
      `${duration(durationNs)}${isError ? ", failed" : ""}`,
    );
  };

  keepDrawn(holder, draw);
  return h("figure", { class: "card scatter-card" }, legend(services, points, colour), holder);
}

/**
 * @param {string[]} names
 * @returns {string[]} Distinct names, most frequent first.
 */
function byCount(names) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const name of names) counts.set(name, (counts.get(name) ?? 0) + 1);
  return [...counts].sort((a, b) => b[1] - a[1]).map(([name]) => name);
}

/**
 * @param {HTMLElement} area
 * @param {number[]} corner A corner, relative to the plot area.
 * @param {number[]} opposite
 */
function showArea(area, corner, opposite) {
  area.hidden = false;
  const [left, right] = [corner[0], opposite[0]].sort((a, b) => a - b).map((x) => Math.max(0, x));
  const [top, bottom] = [corner[1], opposite[1]]
    .sort((a, b) => a - b)
    .map((y) => Math.min(HEIGHT, Math.max(0, y)));
  for (const [name, value] of Object.entries({
    "--x": LEFT + left,
    "--y": top,
    "--w": right - left,
    "--h": bottom - top,
  })) {
    area.style.setProperty(name, `${value}px`);
  }
}

/**
 * @param {string[]} services Most frequent first.
 * @param {Point[]} points
 * @param {Colour} colour
 */
function legend(services, points, colour) {
  const mark = (/** @type {string} */ path, /** @type {string} */ className) =>
    svg(
      "svg",
      { class: `shape ${className}`, viewBox: "-7 -7 14 14", "aria-hidden": "true" },
      svg("path", { d: path }),
    );
  const shown = services.slice(0, SHAPES.length);
  return h(
    "figcaption",
    { class: "scatter-legend" },
    ...shown.map((name, at) =>
      h("span", {}, mark(SHAPES[at], colour(name)), untrustedName(name, "", "Root span missing")),
    ),
    services.length > shown.length &&
      h(
        "span",
        {},
        mark(OTHER_SHAPE, "svc-none"),
        `${services.length - shown.length} more services`,
      ),
    points.some(({ isError }) => isError) &&
      h("span", {}, mark(SHAPES[0], "with-errors"), "Failed (outlined)"),
    h("small", {}, "Drag to filter by time and duration"),
  );
}

/**
 * @param {CanvasRenderingContext2D} context
 * @param {import("./axes.js").Axes} axes
 */
function drawAxes(context, axes) {
  context.font = `11px ${getComputedStyle(document.body).fontFamily}`;
  context.strokeStyle = canvasColour("--line");
  context.fillStyle = canvasColour("--muted");
  context.textBaseline = "middle";
  context.textAlign = "right";
  context.beginPath();
  for (const durationNs of durationTicks(axes)) {
    const y = Math.round(pixelOf(axes, { atMs: axes.fromMs, durationNs })[1]) + 0.5;
    context.moveTo(LEFT, y);
    context.lineTo(LEFT + axes.width, y);
    context.fillText(logTickLabel(durationNs), LEFT - 6, y);
  }
  context.textAlign = "left";
  context.fillText(timeZone(axes.toMs), 0, HEIGHT + BELOW / 2 + 1);
  context.textAlign = "center";
  for (const { atMs, label } of timeTicks(
    axes,
    -new Date(axes.toMs).getTimezoneOffset() * 60_000,
  )) {
    const x = LEFT + Math.round(pixelOf(axes, { atMs, durationNs: axes.minNs })[0]) + 0.5;
    context.moveTo(x, 0);
    context.lineTo(x, HEIGHT);
    const centre = labelCentre(x, context.measureText(label).width, LEFT + axes.width);
    // A label at the very edge would overlap its neighbour.
    if (x > LEFT + 16 && x < LEFT + axes.width - 20)
      context.fillText(label, centre, HEIGHT + BELOW / 2 + 1);
  }
  context.stroke();
}

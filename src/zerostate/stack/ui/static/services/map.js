// @ts-check
// Service map with request rate, errors and latency per node and edge.

/** @import { Outcome } from "./figure_links.js" */
/** @import { Edge, RedMetrics } from "../../responses.js" */
/** @import { ServiceGraph } from "./graph.js" */
/** @import { Drawing, PlacedEdge, PlacedNode } from "./layout.js" */
import { h, svg } from "../base/dom.js";
import { escapeName, truncate } from "../base/format.js";
import { RED_RATIO, formatMicros, formatRate, formatRatio, rejectedRatio } from "./format.js";
import { ENDS, databaseParts, durationsOf, nameMatches, nodeLabel } from "./graph.js";
import { curve, drawingOf, nameChars } from "./layout.js";
import { tracesUrl } from "./span_filters.js";
import { centreOn, enablePanZoom, fitView } from "./zoom.js";

/** A map is shown whole down to this scale. Larger maps are panned, at `PANNED_SCALE`. */
const MIN_WHOLE_SCALE = 0.5;
const PANNED_SCALE = 0.72;

/** The frame grows beyond the preferred height only to keep a map legible. */
const PREFERRED_HEIGHT_PX = 620;
const MAX_HEIGHT_PX = 1100;

/** Captions for nodes without metrics. */
const TYPES = {
  service: "service",
  database: "database",
  external: "external",
  topic: "destination",
};

/**
 * @typedef {object} ServiceMap
 * @property {HTMLElement} element
 * @property {(filterText: string) => void} highlight Highlights nodes whose name contains a string.
 */

/**
 * @param {ServiceGraph} graph
 * @param {object} options
 * @param {{startMs: number, endMs: number, environment?: string}} options.range
 * @param {number} options.widthPx The expected width, which decides the direction of the layout.
 * @param {string} options.focus ID of the focused node, if any.
 * @param {(node: PlacedNode) => string} options.href Returns a node's link target.
 * @returns {ServiceMap}
 */
export function serviceMap(graph, { range, widthPx, focus, href }) {
  const drawing = drawingOf(graph, { width: widthPx, height: PREFERRED_HEIGHT_PX });
  const calls = Math.max(...drawing.edges.map(({ call }) => call.callsPerSecond));
  const lines = drawing.edges.map((edge) => edgeOf(edge, drawing, calls, range));
  const boxes = drawing.nodes.map((node) => nodeOf(node, drawing, node.id === focus, href(node)));
  const content = svg("g", {}, ...lines, ...boxes);
  const frame = svg(
    "svg",
    {
      class: `map ${drawing.isDense ? "dense" : ""}`,
      tabindex: 0,
      role: "group",
      "aria-label": "Service map. Use the arrow keys to pan, plus and minus to zoom.",
    },
    svg("defs", {}, arrow("arrow"), arrow("arrow-bad")),
    content,
  );
  const view = enablePanZoom(frame, content);
  const called = new Set(drawing.edges.map(({ to }) => to));
  const uncalled = drawing.nodes.filter(({ id }) => !called.has(id));
  const first = (uncalled.length ? uncalled : drawing.nodes).reduce((a, b) =>
    (b.metrics?.callsPerSecond ?? 0) > (a.metrics?.callsPerSecond ?? 0) ? b : a,
  );
  const hint = h("small", { class: "hint" }, "Drag to see the rest of the map");
  const frameSize = { width: 0, height: 0 };
  /** @param {number} width */
  const fit = (width) => {
    if (!width || width === frameSize.width) return;
    const whole = Math.min(
      1,
      width / drawing.width,
      Math.max(PANNED_SCALE, PREFERRED_HEIGHT_PX / drawing.height),
      MAX_HEIGHT_PX / drawing.height,
    );
    const isCut = whole < MIN_WHOLE_SCALE;
    const scale = isCut ? PANNED_SCALE : whole;
    const height = Math.max(160, Math.ceil(drawing.height * scale));
    Object.assign(frameSize, {
      width,
      height: isCut ? Math.min(PREFERRED_HEIGHT_PX, height) : height,
    });
    frame.setAttribute("height", String(frameSize.height));
    hint.hidden = !isCut;
    view.set(centreOn(fitView(drawing, frameSize, scale), drawing, frameSize, first));
  };
  fit(widthPx);
  new ResizeObserver(() => requestAnimationFrame(() => fit(frame.clientWidth))).observe(frame);
  highlightNeighbours(drawing, lines, boxes);
  const controls = h(
    "div",
    { class: "map-controls" },
    hint,
    h("button", { type: "button", "aria-label": "Zoom in", onclick: () => view.zoom(1.3) }, "+"),
    h(
      "button",
      { type: "button", "aria-label": "Zoom out", onclick: () => view.zoom(1 / 1.3) },
      "−",
    ),
    h(
      "button",
      { type: "button", onclick: () => view.set(fitView(drawing, frameSize)) },
      "Fit to view",
    ),
  );
  return {
    element: h("div", {}, frame, controls),
    highlight: (filterText) => {
      for (const [index, node] of drawing.nodes.entries()) {
        boxes[index].classList.toggle(
          "found",
          Boolean(filterText.trim()) && nameMatches(node.name, filterText),
        );
      }
      frame.classList.toggle("seeking", Boolean(filterText.trim()));
      const first = drawing.nodes.find(
        ({ name }) => filterText.trim() && nameMatches(name, filterText),
      );
      if (first && !hint.hidden)
        view.set({ scale: 1, x: frameSize.width / 2 - first.x, y: frameSize.height / 2 - first.y });
    },
  };
}

/**
 * @param {Edge} call
 * @returns {string} The CSS class of the edge and its legend entry.
 */
export function lineStyle({ connection }) {
  if (connection === "external") return "external";
  return connection === "messaging" || connection === "publish" || connection === "consume"
    ? "messaging"
    : "plain";
}

/** @param {RedMetrics} metrics */
const errorText = (metrics) => `${formatRatio(metrics.errorRatio)} errors`;

/** @param {RedMetrics} metrics */
const rejectionText = (metrics) => `${formatRatio(rejectedRatio(metrics))} rejected`;

/** @param {RedMetrics} metrics */
const outcomeText = (metrics) =>
  metrics.rejected ? `${errorText(metrics)}, ${rejectionText(metrics)}` : errorText(metrics);

/** @param {string} id */
function arrow(id) {
  const shape = svg("path", { d: "M0 0L8 4L0 8z" });
  return svg(
    "marker",
    {
      id,
      class: id,
      viewBox: "0 0 8 8",
      refX: 7,
      refY: 4,
      markerWidth: 8,
      markerHeight: 8,
      markerUnits: "userSpaceOnUse",
      orient: "auto",
    },
    shape,
  );
}

/**
 * @param {PlacedNode} node
 * @param {Drawing} drawing
 * @param {boolean} isFocus
 * @param {string} href
 */
function nodeOf(
  { name, type, metrics, isBackground, x, y, width, height },
  { isDense, extraChars },
  isFocus,
  href,
) {
  const maxChars = isDense ? 20 : nameChars(type, Boolean(metrics?.errors)) + extraChars;
  // A database's address goes on the second line, so that the rest survives truncation.
  const { system, address, database } = databaseParts(type === "database" ? name : "");
  const parts = [system, database].filter(Boolean);
  const isSplit =
    Boolean(address) && !isDense && parts.length > 1 && parts.join("/").length > maxChars;
  // A dense map has no second line for the type.
  const plain = isDense ? nodeLabel(type, name) : name;
  const title = isSplit ? database : (address && parts.join("/")) || plain;
  const shown = truncate(escapeName(title) || "unnamed", maxChars);
  const isFailing = Boolean(metrics && metrics.errorRatio >= RED_RATIO);
  const figures = metrics
    ? `${formatRate(metrics)} · ${isBackground ? "background" : `p95 ${formatMicros(metrics.p95)}`}`
    : TYPES[type];
  const description = `${truncate(escapeName(name) || "unnamed", 300)}, ${metrics ? `${figures}, ${outcomeText(metrics)}` : figures}`;
  const [left, middle] = [x - width / 2, isDense ? y + 4 : y - 4];
  return svg(
    "a",
    {
      class: `map-node ${type} ${isFocus ? "focus" : ""}`,
      href,
      "data-nav": true,
      "data-name": shown,
    },
    svg("title", {}, description),
    svg("rect", {
      x: left,
      y: y - height / 2,
      width,
      height,
      rx: type === "service" ? 7 : height / 2,
    }),
    svg("text", { class: "map-name", x: left + (type === "service" ? 10 : 16), y: middle }, shown),
    !isDense &&
      svg(
        "text",
        { class: "map-figures", x: left + (type === "service" ? 10 : 16), y: y + 13 },
        address ? truncate(escapeName(address), 21 + extraChars) : figures,
      ),
    isFailing &&
      svg(
        "text",
        { class: "map-errors", x: left + width - 8, y: middle, "text-anchor": "end" },
        isDense ? "!" : formatRatio(metrics?.errorRatio ?? 0),
      ),
  );
}

/**
 * @param {PlacedEdge} edge
 * @param {Drawing} drawing
 * @param {number} maxRate Calls per second on the busiest edge.
 * @param {{startMs: number, endMs: number, environment?: string}} range
 */
function edgeOf({ call, points, x, y }, { isDense, isHorizontal }, maxRate, range) {
  const isFailing = call.errorRatio >= RED_RATIO;
  /** @type {Outcome} */
  let outcome = "all";
  if (isFailing) outcome = "failed";
  else if (rejectedRatio(call) >= RED_RATIO) outcome = "rejected";
  const notes = { all: "", failed: errorText(call), rejected: rejectionText(call) };
  const width = 1 + 2.5 * Math.sqrt(call.callsPerSecond / maxRate);
  const figures = `${formatRate(call)} · ${formatMicros(durationsOf(call).p95)}`;
  const [from, to] = [call.client, call.server].map((name, end) =>
    truncate(escapeName(nodeLabel(ENDS[call.connection][end], name)), 60),
  );
  const description = `${from} to ${to}: ${formatRate(call)}, ${outcomeText(call)}, p95 ${formatMicros(durationsOf(call).p95)}`;
  const className = `map-edge ${lineStyle(call)} ${isFailing ? "failing" : ""}`;
  const line = svg("path", {
    d: curve(points, isHorizontal),
    "marker-end": `url(#arrow${isFailing ? "-bad" : ""})`,
  });
  line.style.setProperty("stroke-width", `${width.toFixed(2)}px`);
  // Keyboard and screen reader users get the same links in the connections table.
  return svg(
    "a",
    {
      class: className,
      href: tracesUrl(call.traces?.[outcome] ?? call.traces?.all ?? "", range),
      "data-nav": true,
      tabindex: -1,
      "aria-hidden": "true",
    },
    svg("title", {}, [description, call.traces?.inexact?.[outcome]].filter(Boolean).join(". ")),
    svg("path", { class: "map-hit", d: curve(points, isHorizontal) }),
    line,
    !isDense && label(x, y, figures, notes[outcome], isFailing),
  );
}

/**
 * Render an edge label on an opaque background.
 *
 * @param {number} x Centre of the label.
 * @param {number} y
 * @param {string} figures
 * @param {string} note An optional second line.
 * @param {boolean} isFailing
 */
function label(x, y, figures, note, isFailing) {
  // The second line is bold.
  const width = Math.max(figures.length * 6, note.length * 7) + 6;
  const height = note ? 28 : 14;
  const top = y - height / 2;
  return svg(
    "g",
    {},
    svg("rect", { x: x - width / 2, y: top, width, height }),
    svg("text", { x, y: top + 11 }, figures),
    Boolean(note) &&
      svg("g", { class: isFailing ? "map-errors" : "" }, svg("text", { x, y: top + 25 }, note)),
  );
}

/**
 * Dim everything but a node's neighbours while it is hovered or focused.
 *
 * @param {Drawing} drawing
 * @param {SVGElement[]} lines
 * @param {SVGElement[]} boxes
 */
function highlightNeighbours({ nodes, edges }, lines, boxes) {
  /** @param {string | null} id */
  const show = (id) => {
    const near = new Set([id]);
    for (const [index, { from, to }] of edges.entries()) {
      const isNear = from === id || to === id;
      if (isNear) near.add(from).add(to);
      lines[index].classList.toggle("dim", id !== null && !isNear);
      lines[index].classList.toggle("near", isNear);
    }
    for (const [index, node] of nodes.entries())
      boxes[index].classList.toggle("dim", id !== null && !near.has(node.id));
  };
  for (const [index, { id }] of nodes.entries()) {
    for (const name of ["pointerenter", "focus"])
      boxes[index].addEventListener(name, () => show(id));
    for (const name of ["pointerleave", "blur"])
      boxes[index].addEventListener(name, () => show(null));
  }
}

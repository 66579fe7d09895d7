// @ts-check
// Trace minimap with the timeline's current viewport.

/** @import { Trace, TreeNode } from "./model.js" */
/** @import { Viewport } from "./zoom.js" */
import { canvasColour } from "../base/colours.js";
import { h } from "../base/dom.js";
import { rowsOf } from "./model.js";
import { FULL_VIEWPORT, isFullViewport } from "./zoom.js";

const HEIGHT_PX = 56;

/** Shorter drags are clicks. */
const MIN_DRAG_PX = 4;

export class Minimap {
  #canvas = h("canvas", { class: "overview-spans", "aria-hidden": "true" });
  #shown = h("div", { class: "overview-part" });
  #viewport = FULL_VIEWPORT;

  /**
   * @param {Trace} trace
   * @param {(service: string) => string} colour
   * @param {(viewport: Viewport) => void} onZoom
   * @param {AbortSignal} signal
   */
  constructor(trace, colour, onZoom, signal) {
    this.trace = trace;
    this.colour = colour;
    this.onZoom = onZoom;
    this.element = h(
      "div",
      { class: "overview", title: "Drag to zoom in; double-click to reset" },
      this.#canvas,
      this.#shown,
    );
    this.element.addEventListener("pointerdown", (event) => this.#onDown(event));
    this.element.addEventListener("dblclick", () => onZoom(FULL_VIEWPORT));
    const sizes = new ResizeObserver(() => this.#draw());
    sizes.observe(this.element);
    const themes = new MutationObserver(() => this.#draw());
    themes.observe(document.documentElement, { attributeFilter: ["data-theme"] });
    signal.addEventListener("abort", () => {
      sizes.disconnect();
      themes.disconnect();
    });
  }

  /** @param {Trace} trace A later version of the trace. */
  setTrace(trace) {
    this.trace = trace;
    this.#draw();
  }

  /** @param {Viewport} viewport The timeline's viewport. */
  show(viewport) {
    this.#viewport = viewport;
    this.#mark(viewport);
  }

  /** @param {Viewport} viewport */
  #mark(viewport) {
    this.#shown.hidden = isFullViewport(viewport);
    this.#shown.style.setProperty("--from", String(viewport.from));
    this.#shown.style.setProperty("--to", String(viewport.to));
  }

  #draw() {
    const width = this.element.clientWidth;
    const context = this.#canvas.getContext("2d");
    if (!width || !context) return;
    const scale = devicePixelRatio;
    this.#canvas.width = width * scale;
    this.#canvas.height = HEIGHT_PX * scale;
    context.scale(scale, scale);
    const rows = rowsOf(this.trace.roots, new Set());
    const rowPx = Math.min(4, HEIGHT_PX / rows.length);
    for (const [colour, lines] of this.#lines(
      rows.map(({ node }) => node),
      width,
      rowPx,
    )) {
      context.fillStyle = colour;
      for (const [x, y, length] of lines) context.fillRect(x, y, length, Math.max(1, rowPx * 0.8));
    }
  }

  /**
   * @param {TreeNode[]} nodes
   * @param {number} width
   * @param {number} rowPx
   * @returns {Map<string, [number, number, number][]>} Grouped by colour, because changing the fill
   *   style is the main cost.
   */
  #lines(nodes, width, rowPx) {
    const colours = new Map(
      [...this.trace.services.keys()].map((key) => [
        key,
        canvasColour("--service", this.colour(key)),
      ]),
    );
    const failed = canvasColour("--bad");
    /** @type {Map<string, [number, number, number][]>} */
    const lines = new Map([...new Set(colours.values()), failed].map((key) => [key, []]));
    const pxPerNs = width / (this.trace.durationNs || 1);
    // In large traces many rows map to the same pixels; draw each only once.
    const drawn = new Set();
    for (let at = 0; at < nodes.length; at++) {
      const node = nodes[at];
      if (node.type !== "span") continue;
      const colour =
        node.status === "ERROR" ? failed : /** @type {string} */ (colours.get(node.service));
      const x = node.offsetNs * pxPerNs;
      const y = at * rowPx;
      const length = Math.max(1, node.durationNs * pxPerNs);
      const place =
        (Math.floor(y) * width + Math.floor(x)) * 4096 + Math.min(4095, Math.ceil(length));
      if (drawn.has(place)) continue;
      drawn.add(place);
      lines.get(colour)?.push([x, Math.floor(y), length]);
    }
    return lines;
  }

  /** @param {PointerEvent} event */
  #onDown(event) {
    if (event.button !== 0) return;
    const { left, width } = this.element.getBoundingClientRect();
    /** @param {PointerEvent} at */
    const share = (at) => Math.max(0, Math.min(1, (at.clientX - left) / width));
    const start = share(event);
    /** @param {PointerEvent} at */
    const between = (at) => ({ from: Math.min(start, share(at)), to: Math.max(start, share(at)) });
    this.element.setPointerCapture(event.pointerId);
    const done = new AbortController();
    const { signal } = done;
    this.element.addEventListener("pointermove", (move) => this.#mark(between(move)), { signal });
    this.element.addEventListener(
      "pointercancel",
      () => (this.#mark(this.#viewport), done.abort()),
      { signal },
    );
    this.element.addEventListener(
      "pointerup",
      (up) => {
        done.abort();
        const viewport = between(up);
        if ((viewport.to - viewport.from) * width < MIN_DRAG_PX) this.#mark(this.#viewport);
        else this.onZoom(viewport);
      },
      { signal },
    );
  }
}

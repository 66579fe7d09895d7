// @ts-check
// The header row of the waterfall, which maps horizontal positions to time.

/** @import { Viewport } from "./zoom.js" */
import { h } from "../base/dom.js";
import { moved, rulerTicks, scaled } from "./zoom.js";

/** Zoom factor per mouse wheel notch. */
const WHEEL_FACTOR = 1.25;

export class Ruler {
  #ticks = h("div", { class: "cell track", role: "columnheader", "aria-label": "Time" });

  constructor() {
    const name = h("div", { class: "cell name", role: "columnheader" }, "Span");
    this.element = h("div", { class: "ruler", role: "row", "aria-rowindex": 1 }, name, this.#ticks);
  }

  /**
   * @param {Viewport} viewport
   * @param {number} durationNs
   * @param {HTMLElement} rows The element whose grid lines continue the ticks.
   */
  draw(viewport, durationNs, rows) {
    const { ticks, step } = rulerTicks(viewport, durationNs);
    this.#ticks.replaceChildren(
      ...ticks.map(({ at, label }) => {
        const tick = h("span", { class: "tick" }, label);
        tick.style.setProperty("--at", String(at));
        return tick;
      }),
    );
    rows.style.setProperty("--first-tick", String(ticks[0].at));
    rows.style.setProperty("--tick-step", String(step));
  }

  /**
   * Pan or zoom, unless the event scrolls the page.
   *
   * @param {WheelEvent} event
   * @param {Viewport} viewport
   * @param {{onZoom: (viewport: Viewport) => void}} listener
   */
  onWheel(event, viewport, listener) {
    const along = event.deltaX || (event.shiftKey ? event.deltaY : 0);
    if (!event.ctrlKey && (!along || Math.abs(along) < Math.abs(event.deltaY))) return;
    event.preventDefault();
    const { left, width } = this.#ticks.getBoundingClientRect();
    if (!event.ctrlKey) return listener.onZoom(moved(viewport, along / width));
    const at = Math.max(0, Math.min(1, (event.clientX - left) / width));
    listener.onZoom(scaled(viewport, event.deltaY > 0 ? WHEEL_FACTOR : 1 / WHEEL_FACTOR, at));
  }
}

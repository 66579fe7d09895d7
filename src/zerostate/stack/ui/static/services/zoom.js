// @ts-check
// Pan and zoom for an SVG drawing.

/** @import { Size } from "./layout.js" */

/** @typedef {{scale: number, x: number, y: number}} View `x` and `y` are the drawing's origin in the frame. */

const MIN_SCALE = 0.1;
const MAX_SCALE = 4;
const STEP_PX = 60;

/**
 * Fit and centre the drawing in its frame without enlarging it.
 *
 * @param {Size} content
 * @param {Size} frame
 * @param {number} [minScale] Minimum scale. A drawing that overflows is left-aligned.
 * @returns {View}
 */
export function fitView(content, frame, minScale = 0) {
  const whole = Math.min(1, frame.width / content.width, frame.height / content.height);
  const scale = Math.max(whole, minScale);
  return {
    scale,
    x: Math.max(0, (frame.width - content.width * scale) / 2),
    y: (frame.height - content.height * scale) / 2,
  };
}

/**
 * Pan to centre a point, clamped to the drawing's bounds. Axes that already fit are unchanged.
 *
 * @param {View} view
 * @param {Size} content
 * @param {Size} frame
 * @param {{x: number, y: number}} place In drawing coordinates.
 * @returns {View}
 */
export function centreOn({ scale, x, y }, content, frame, place) {
  /** @type {(now: number, at: number, length: number, frameLength: number) => number} */
  const moved = (now, at, length, frameLength) =>
    length * scale <= frameLength
      ? now
      : Math.min(0, Math.max(frameLength - length * scale, frameLength / 2 - at * scale));
  return {
    scale,
    x: moved(x, place.x, content.width, frame.width),
    y: moved(y, place.y, content.height, frame.height),
  };
}

/**
 * @param {View} view
 * @param {number} factor
 * @param {{x: number, y: number}} about The fixed point of the zoom.
 * @returns {View}
 */
export function zoomed(view, factor, about) {
  const scale = Math.min(MAX_SCALE, Math.max(MIN_SCALE, view.scale * factor));
  const change = scale / view.scale;
  return {
    scale,
    x: about.x - (about.x - view.x) * change,
    y: about.y - (about.y - view.y) * change,
  };
}

/**
 * Enable pan and zoom by drag, pinch, Ctrl+wheel, arrow keys, + and -. The wheel alone scrolls the
 * page.
 *
 * @param {SVGElement} frame
 * @param {SVGElement} drawing The content of the frame.
 * @returns {{set: (view: View) => void, zoom: (factor: number) => void}}
 */
export function enablePanZoom(frame, drawing) {
  /** @type {View} */
  let view = { scale: 1, x: 0, y: 0 };
  /** @type {Map<number, {x: number, y: number}>} */
  const pointers = new Map();
  let movedPx = 0;

  /** @param {View} next */
  const set = (next) => {
    view = next;
    drawing.setAttribute("transform", `translate(${view.x} ${view.y}) scale(${view.scale})`);
  };
  const middle = () => ({ x: frame.clientWidth / 2, y: frame.clientHeight / 2 });
  /** @param {{clientX: number, clientY: number}} event */
  const positionOf = (event) => {
    const { left, top } = frame.getBoundingClientRect();
    return { x: event.clientX - left, y: event.clientY - top };
  };
  const spread = () => {
    const [a, b] = [...pointers.values()];
    return {
      length: Math.hypot(a.x - b.x, a.y - b.y),
      about: { x: (a.x + b.x) / 2, y: (a.y + b.y) / 2 },
    };
  };

  frame.addEventListener("pointerdown", (event) => {
    if (event.button) return;
    pointers.set(event.pointerId, positionOf(event));
    if (pointers.size === 1) movedPx = 0;
  });
  frame.addEventListener("pointermove", (event) => {
    const before = pointers.get(event.pointerId);
    if (!before) return;
    const now = positionOf(event);
    const old = pointers.size === 2 ? spread() : null;
    pointers.set(event.pointerId, now);
    movedPx += Math.hypot(now.x - before.x, now.y - before.y);
    // Capture only once dragging starts, so that clicks still reach links.
    if (movedPx > 4 && !frame.hasPointerCapture(event.pointerId))
      frame.setPointerCapture(event.pointerId);
    if (old) {
      const { length, about } = spread();
      const moved = {
        ...view,
        x: view.x + about.x - old.about.x,
        y: view.y + about.y - old.about.y,
      };
      set(zoomed(moved, length / Math.max(1, old.length), about));
    } else set({ ...view, x: view.x + now.x - before.x, y: view.y + now.y - before.y });
  });
  for (const name of ["pointerup", "pointercancel"]) {
    frame.addEventListener(name, (event) =>
      pointers.delete(/** @type {PointerEvent} */ (event).pointerId),
    );
  }
  frame.addEventListener("dragstart", (event) => event.preventDefault());
  frame.addEventListener(
    "click",
    (event) => {
      if (movedPx > 4) event.preventDefault();
    },
    true,
  );
  frame.addEventListener(
    "wheel",
    (event) => {
      if (!event.ctrlKey && !event.metaKey) return;
      event.preventDefault();
      set(zoomed(view, Math.exp(-event.deltaY / 300), positionOf(event)));
    },
    { passive: false },
  );
  frame.addEventListener("keydown", (event) => {
    /** @type {Record<string, [number, number]>} */
    const moves = {
      ArrowLeft: [STEP_PX, 0],
      ArrowRight: [-STEP_PX, 0],
      ArrowUp: [0, STEP_PX],
      ArrowDown: [0, -STEP_PX],
    };
    const move = moves[event.key];
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (move) set({ ...view, x: view.x + move[0], y: view.y + move[1] });
    else if (event.key === "+" || event.key === "=") set(zoomed(view, 1.3, middle()));
    else if (event.key === "-") set(zoomed(view, 1 / 1.3, middle()));
    else return;
    event.preventDefault();
  });
  return { set, zoom: (factor) => set(zoomed(view, factor, middle())) };
}

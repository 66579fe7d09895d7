// @ts-check
// Virtualised span waterfall. A WAI-ARIA treegrid: one row has focus, arrow keys move it, and Enter
// opens the details. Only visible rows are in the DOM.

/** @import { CriticalPath } from "./critical_path.js" */
/** @import { Row, Span, Trace, TreeNode } from "./model.js" */
/** @import { Viewport } from "./zoom.js" */
import { h } from "../base/dom.js";
import { withAncestors } from "./filters.js";
import { foldedRows, taskSteps } from "./folds.js";
import { rowsOf } from "./model.js";
import { Ruler } from "./ruler.js";
import { SpanRow, missingRow } from "./span_row.js";
import { FULL_VIEWPORT, byKey, clampViewport } from "./zoom.js";

/** Extra rows above and below the viewport, so that scrolling shows no gaps. */
const OVERSCAN_ROWS = 6;

/** Row index of a node that is collapsed or filtered out. */
const HIDDEN = -1;

/**
 * @typedef {object} Listener
 * @property {(span: Span) => void} onOpen
 * @property {() => void} onClose
 * @property {(viewport: Viewport) => void} onZoom
 */

/** @param {Trace} trace The keys of missing parents, which are roots, and of folds follow the span keys. */
const rowIndicesOf = ({ spans, roots, folds }) =>
  new Int32Array(spans.length + roots.length + folds.length);

export class Timeline {
  /** @type {Set<number>} */ #collapsed = new Set();
  /** @type {Set<TreeNode> | null} */ #kept = null;
  /** @type {Set<TreeNode>} */ #matches = new Set();
  /** @type {Row[]} */ #rows = [];
  /** @type {Int32Array} Row index by node key. */ #rowIndices;
  /** @type {Map<TreeNode, HTMLElement>} */ #elements = new Map();
  /** @type {WeakMap<Element, SpanRow>} Keyed by row element. */ #spanRows = new WeakMap();
  /** @type {Set<HTMLElement>} Row elements available for reuse. */ #unused = new Set();
  /** @type {CriticalPath} */ #path = new Map();
  /** @type {Span | null} */ #selected = null;
  /** @type {TreeNode | null} */ #active = null;
  #rowPx = parseFloat(getComputedStyle(document.documentElement).getPropertyValue("--row"));
  #ruler = new Ruler();
  #body = h("div", { role: "rowgroup", class: "rows" });
  #isScheduled = false;

  /**
   * @param {Trace} trace
   * @param {(service: string) => string} colour
   * @param {Listener} listener
   * @param {AbortSignal} signal Removes the listeners on navigation.
   */
  constructor(trace, colour, listener, signal) {
    this.trace = trace;
    this.colour = colour;
    this.listener = listener;
    this.viewport = FULL_VIEWPORT;
    this.#rowIndices = rowIndicesOf(trace);
    this.#collapsed = new Set([...foldedRows(trace), ...taskSteps(trace)].map(({ key }) => key));
    this.element = h(
      "div",
      { class: "grid", role: "treegrid", "aria-label": "Trace spans" },
      this.#ruler.element,
      this.#body,
    );
    this.#body.addEventListener("click", (event) => this.#onClick(event));
    this.#body.addEventListener("keydown", (event) => this.#onKey(event));
    const onWheel = (/** @type {WheelEvent} */ event) =>
      this.#ruler.onWheel(event, this.viewport, listener);
    this.element.addEventListener("wheel", onWheel, { passive: false });
    for (const type of ["scroll", "resize"])
      window.addEventListener(type, () => this.#scheduleDraw(), { signal, passive: true });
    // The timeline's position is known only once attached, and shifts with the content above it.
    const sizes = new ResizeObserver(() => this.#scheduleDraw());
    for (const target of [this.element, document.body]) sizes.observe(target);
    signal.addEventListener("abort", () => sizes.disconnect());
    this.#layOut();
    this.zoom(FULL_VIEWPORT);
  }

  /**
   * Show a later version of the trace. Folding, selection, focus and the position of the rows on
   * the screen are preserved, also if `alongside` changes the content above the timeline.
   *
   * @param {Trace} trace
   * @param {() => void} alongside Must set the filter, the matches and the path of `trace`.
   */
  setTrace(trace, alongside) {
    const synthetic = new Map([...trace.roots, ...trace.folds].map((node) => [node.spanId, node]));
    const successor = (/** @type {TreeNode | null} */ node) =>
      (node && (trace.bySpanId.get(node.spanId) ?? synthetic.get(node.spanId))) ?? null;
    const anchor = this.#anchor();
    const anchorPx = this.#topPx(anchor);
    const hadFocus = this.#body.contains(document.activeElement);
    const collapsed = [...this.trace.spans, ...this.trace.roots, ...this.trace.folds].filter(
      (node) => this.#collapsed.has(node.key),
    );
    // A new fold starts collapsed only if that hides no existing row.
    collapsed.push(
      ...foldedRows(trace).filter(
        (fold) => !fold.children.some(({ spanId }) => this.trace.bySpanId.has(spanId)),
      ),
    );
    this.#collapsed = new Set(collapsed.flatMap((node) => successor(node)?.key ?? []));
    this.#active = successor(this.#active);
    this.#selected = this.#selected && (trace.bySpanId.get(this.#selected.spanId) ?? null);
    this.#rebind(successor);
    this.trace = trace;
    this.#rowIndices = rowIndicesOf(trace);
    this.keep(null);
    alongside();
    const shiftPx = this.#topPx(successor(anchor)) - anchorPx;
    if (shiftPx) scrollBy({ top: shiftPx, behavior: "instant" });
    this.#draw();
    if (hadFocus && this.#active) this.#elements.get(this.#active)?.focus({ preventScroll: true });
  }

  /** @returns {TreeNode | null} The selected row if it is on the screen, or else the top row. */
  #anchor() {
    const selectedPx = this.#topPx(this.#selected);
    if (selectedPx >= 0 && selectedPx < innerHeight) return this.#selected;
    const top = this.#body.getBoundingClientRect().top;
    return top < 0 ? (this.#rows[Math.ceil(-top / this.#rowPx)]?.node ?? null) : null;
  }

  /**
   * @param {TreeNode | null} node
   * @returns {number} The position of its row in the window; NaN without a row.
   */
  #topPx(node) {
    const at = node ? this.#rowIndices[node.key] : HIDDEN;
    return at === HIDDEN ? NaN : this.#body.getBoundingClientRect().top + at * this.#rowPx;
  }

  /**
   * Assign the existing elements to the new nodes, so that a click in progress is not lost.
   *
   * @param {(node: TreeNode) => TreeNode | null} successor
   */
  #rebind(successor) {
    const previous = this.#elements;
    this.#elements = new Map();
    for (const [node, element] of previous) {
      const next = successor(node);
      if (
        node.type === "span" &&
        next?.type === "span" &&
        next.depth === node.depth &&
        !this.#elements.has(next)
      ) {
        this.#spanRows.get(element)?.show(next, this.colour(next.service));
        this.#elements.set(next, element);
      } else element.remove();
    }
  }

  /** @param {CriticalPath} path The segments to underline. */
  markPath(path) {
    this.#path = path;
    this.#drawTracks();
  }

  /** @param {Set<TreeNode> | null} kept Nodes that pass the filter; null for all. */
  keep(kept) {
    this.#kept = kept;
    this.#layOut();
  }

  /** @param {Iterable<TreeNode>} matches Search matches to highlight. */
  markFound(matches) {
    this.#matches = new Set(matches);
    for (const node of withAncestors(this.#matches))
      if (node.type === "span" && node.fold) this.#matches.add(node.fold);
    for (const node of this.#matches)
      if (node.type === "span" && node.isDuplicate && node.parent) this.#matches.add(node.parent);
    this.#draw();
  }

  /** @param {Viewport} viewport The time range that fills the width. */
  zoom(viewport) {
    this.viewport = clampViewport(viewport, this.trace.durationNs);
    this.#ruler.draw(this.viewport, this.trace.durationNs, this.#body);
    this.#drawTracks();
  }

  /** Collapse every span except the roots. */
  collapseAll() {
    const parents = this.trace.spans.filter((span) => span.children.length && span.parent);
    this.#collapsed = new Set([...parents, ...this.trace.folds].map((span) => span.key));
    this.#layOut();
  }

  /** @param {Span[]} [rows] By default, all. */
  expand(rows) {
    if (rows) for (const { key } of rows) this.#collapsed.delete(key);
    else this.#collapsed.clear();
    this.#layOut();
  }

  /**
   * Select a span and expand its ancestors.
   *
   * @param {Span | null} span
   * @param {{focus?: boolean}} [options]
   */
  select(span, { focus = false } = {}) {
    this.#selected = span;
    if (!span) return this.#draw();
    for (let at = span.parent; at; at = at.parent) this.#collapsed.delete(at.key);
    for (const node of withAncestors([span]))
      if (node.type === "span" && node.fold) this.#collapsed.delete(node.fold.key);
    // An explicitly selected span is shown even if the filter excludes it.
    if (this.#kept) for (const target of withAncestors([span])) this.#kept.add(target);
    this.#active = span;
    this.#layOut();
    this.#reveal(span, focus);
  }

  /** Restore focus to the active row. */
  focus() {
    if (this.#active) this.#reveal(this.#active, true);
  }

  /** Recompute the row list and render the visible rows. */
  #layOut() {
    this.#rows = rowsOf(this.trace.roots, this.#collapsed, this.#kept, !this.#kept);
    this.#rowIndices.fill(HIDDEN);
    this.#rows.forEach(({ node }, at) => (this.#rowIndices[node.key] = at));
    if (!this.#active || this.#rowIndices[this.#active.key] === HIDDEN)
      this.#active = this.#rows[0]?.node ?? null;
    this.element.setAttribute("aria-rowcount", String(this.#rows.length + 1));
    this.#body.style.height = `${this.#rows.length * this.#rowPx}px`;
    this.#draw();
  }

  /** Schedule a render for the next frame, coalescing repeated calls. */
  #scheduleDraw() {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    requestAnimationFrame(() => {
      this.#isScheduled = false;
      if (this.element.isConnected) this.#draw({ isOnlyScrolled: true });
    });
  }

  /** @param {{isOnlyScrolled?: boolean}} [options] `isOnlyScrolled` skips updating existing rows. */
  #draw({ isOnlyScrolled = false } = {}) {
    const visible = this.#visibleRows();
    for (const [node, element] of this.#elements) {
      if (visible.has(node)) continue;
      this.#elements.delete(node);
      if (node.type === "span") this.#unused.add(element);
      else element.remove();
    }
    // Keep DOM order equal to row order for screen readers. Existing rows are never moved, because
    // they would lose focus.
    let next = /** @type {HTMLElement | null} */ (this.#body.firstElementChild);
    for (const [node, at] of visible) {
      const known = this.#elements.get(node);
      const element = known ?? this.#createRow(node, next);
      if (!known && element !== next) this.#body.insertBefore(element, next);
      next = /** @type {HTMLElement | null} */ (element.nextElementSibling);
      if (!known || !isOnlyScrolled) this.#update(element, node, at);
    }
    for (const element of this.#unused) element.remove();
  }

  /** @returns {Map<TreeNode, number>} The visible rows and the focused row, in order. */
  #visibleRows() {
    const top = this.#body.getBoundingClientRect().top;
    let first = Math.max(0, Math.floor(-top / this.#rowPx));
    let end = Math.min(this.#rows.length, Math.ceil((innerHeight - top) / this.#rowPx));
    // After a jump every row is new, so defer the off-screen rows to the next frame.
    if (first < end && ![first, end - 1].some((at) => this.#elements.has(this.#rows[at].node)))
      this.#scheduleDraw();
    else
      [first, end] = [
        Math.max(0, first - OVERSCAN_ROWS),
        Math.min(this.#rows.length, end + OVERSCAN_ROWS),
      ];
    const rowIndices = [];
    for (let at = first; at < end; at++) rowIndices.push(at);
    const active = this.#active ? this.#rowIndices[this.#active.key] : undefined;
    if (active !== undefined && active < first) rowIndices.unshift(active);
    if (active !== undefined && active >= Math.max(first, end)) rowIndices.push(active);
    return new Map(rowIndices.map((at) => [this.#rows[at].node, at]));
  }

  /**
   * @param {TreeNode} node
   * @param {HTMLElement | null} next The element currently at the row's position.
   */
  #createRow(node, next) {
    const element = node.type === "span" ? this.#rowOfSpan(node, next) : missingRow(node);
    this.#elements.set(node, element);
    this.#drawTrack(element, node);
    return element;
  }

  /**
   * @param {Span} span
   * @param {HTMLElement | null} next Reused if free, because a row that stays in place keeps its
   *   layout.
   */
  #rowOfSpan(span, next) {
    const [unused] = next && this.#unused.has(next) ? [next] : this.#unused;
    const row = this.#spanRows.get(unused) ?? new SpanRow();
    this.#unused.delete(row.element);
    this.#spanRows.set(row.element, row);
    row.show(span, this.colour(span.service));
    return row.element;
  }

  /**
   * @param {HTMLElement} element
   * @param {TreeNode} node
   * @param {number} at
   */
  #update(element, node, at) {
    element.style.top = `${at * this.#rowPx}px`;
    element.tabIndex = node === this.#active ? 0 : -1;
    element.setAttribute("aria-rowindex", String(at + 2));
    element.setAttribute("aria-selected", String(node === this.#selected));
    if (node.children.length)
      element.setAttribute("aria-expanded", String(this.#rows[at].expanded));
    else element.removeAttribute("aria-expanded");
    element.classList.toggle("match", this.#matches.has(node));
  }

  #drawTracks() {
    for (const [node, element] of this.#elements) this.#drawTrack(element, node);
  }

  /**
   * @param {HTMLElement} element
   * @param {TreeNode} node
   */
  #drawTrack(element, node) {
    if (node.type !== "span") return;
    const path = node.isFold
      ? node.children
          .flatMap((span) => this.#path.get(span) ?? [])
          .sort((a, b) => a.fromNs - b.fromNs)
      : this.#path.get(node);
    this.#spanRows.get(element)?.drawTrack(node, {
      viewport: this.viewport,
      durationNs: this.trace.durationNs,
      path,
      pathNs: this.#path.summary?.pathDuration,
    });
  }

  /**
   * Scroll a row into view.
   *
   * @param {TreeNode} node
   * @param {boolean} focus
   */
  #reveal(node, focus) {
    this.#draw();
    const element = this.#elements.get(node);
    // The row's scroll-margin keeps it clear of overlays.
    element?.scrollIntoView({ block: "nearest" });
    if (focus) element?.focus({ preventScroll: true });
  }

  /** @param {Event} event */
  #nodeAt(event) {
    const row = /** @type {Element} */ (event.target).closest(".row");
    return [...this.#elements].find(([, element]) => element === row)?.[0];
  }

  /** @param {MouseEvent} event */
  #onClick(event) {
    const node = this.#nodeAt(event);
    if (!node) return;
    this.#active = node;
    const onToggle = /** @type {Element} */ (event.target).closest(".toggle");
    if (node.children.length && (onToggle || node.type === "missing" || node.isFold))
      this.#toggle(node);
    else if (node.type === "span") this.#open(node);
  }

  /** @param {Span} span */
  #open(span) {
    this.#selected = span;
    this.listener.onOpen(span);
    this.#reveal(span, true);
  }

  /** @param {TreeNode} node */
  #toggle(node) {
    if (!this.#collapsed.delete(node.key)) this.#collapsed.add(node.key);
    this.#layOut();
    this.#reveal(node, true);
  }

  /** @param {number} at */
  #goTo(at) {
    const row = this.#rows[Math.max(0, Math.min(at, this.#rows.length - 1))];
    if (!row) return;
    this.#active = row.node;
    this.#reveal(row.node, true);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const node = this.#nodeAt(event);
    if (!node || event.altKey || event.ctrlKey || event.metaKey) return;
    const viewport = byKey(event.key, this.viewport);
    if (viewport) this.listener.onZoom(viewport);
    else if (!this.#handleKey(event.key, node)) return;
    event.preventDefault();
  }

  /**
   * @param {string} key
   * @param {TreeNode} node
   * @returns {boolean} Whether the key was handled.
   */
  #handleKey(key, node) {
    const at = this.#rowIndices[node.key];
    const { expanded } = this.#rows[at];
    const pageRows = Math.max(1, Math.floor(innerHeight / this.#rowPx) - 6);
    if (key === "ArrowDown") this.#goTo(at + 1);
    else if (key === "ArrowUp") this.#goTo(at - 1);
    else if (key === "PageDown") this.#goTo(at + pageRows);
    else if (key === "PageUp") this.#goTo(at - pageRows);
    else if (key === "Home") this.#goTo(0);
    else if (key === "End") this.#goTo(this.#rows.length - 1);
    else if (key === "ArrowRight") {
      if (expanded) this.#goTo(at + 1);
      else if (node.children.length) this.#toggle(node);
    } else if (key === "ArrowLeft") {
      if (expanded) this.#toggle(node);
      else if (node.type === "span" && node.fold && !this.#kept)
        this.#goTo(this.#rowIndices[node.fold.key]);
      else if (node.parent) this.#goTo(this.#rowIndices[node.parent.key]);
    } else if (key === "Enter" || key === " ") {
      if (node.type === "span" && !node.isFold) this.#open(node);
      else this.#toggle(node);
    } else if (key === "Escape") this.listener.onClose();
    else return false;
    return true;
  }
}

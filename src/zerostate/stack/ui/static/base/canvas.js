// @ts-check
// The life cycle of a canvas.

/**
 * Call `draw` when `element` is attached, is resized or changes theme, and `release` once it is
 * removed. Nothing refers to a removed element, because live views replace their charts all day.
 *
 * @param {Element} element
 * @param {(isRestyled: boolean) => void} draw
 * @param {() => void} [release]
 */
export function keepDrawn(element, draw, release) {
  const update = (/** @type {boolean} */ isRestyled) => {
    if (element.isConnected) {
      themes.observe(document.documentElement, { attributeFilter: ["data-theme"] });
      draw(isRestyled);
    } else {
      themes.disconnect();
      release?.();
    }
  };
  const themes = new MutationObserver(() => update(true));
  // Removal changes the size to zero.
  new ResizeObserver(() => update(false)).observe(element);
}

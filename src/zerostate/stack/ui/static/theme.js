// @ts-check
// Theme selection; follows the system preference by default. This is a classic script in the head
// because a module would run after first paint and flash the wrong theme.
"use strict";

(() => {
  const KEY = "zerostate-theme";
  const root = document.documentElement;

  /** @returns {string} */
  function stored() {
    try {
      return localStorage.getItem(KEY) ?? "";
    } catch {
      // Storage may be disabled; the selection then lasts until reload.
      return "";
    }
  }

  root.dataset.theme = stored();
  // Canvases repaint on mutations of `data-theme`, which include assignments of the same value.
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () =>
    root.setAttribute("data-theme", root.dataset.theme ?? ""),
  );
  document.addEventListener("DOMContentLoaded", () => {
    const control = /** @type {HTMLSelectElement} */ (document.getElementById("theme"));
    control.value = root.dataset.theme ?? "";
    control.addEventListener("change", () => {
      root.dataset.theme = control.value;
      try {
        localStorage.setItem(KEY, control.value);
      } catch {
        return;
      }
    });
  });
})();

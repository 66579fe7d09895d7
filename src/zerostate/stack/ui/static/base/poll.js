// @ts-check
// Periodic refresh of a view.

const INTERVAL_MS = 2000;

/** The pause is at least this multiple of a refresh's duration, which bounds the load of a large view. */
const PAUSE_FACTOR = 5;

/** A wait that does not lengthen the pause of a live view. */
const MAX_WAIT_MS = 1000;

/**
 * Call `refresh` until it returns false or `signal` aborts. Background tabs pause, and a failed
 * refresh is retried.
 *
 * @param {AbortSignal} signal
 * @param {() => Promise<boolean>} refresh
 * @param {(error: Error | null) => void} onOutcome Called after each refresh.
 * @param {number} [intervalMs]
 */
export async function poll(signal, refresh, onOutcome, intervalMs = INTERVAL_MS) {
  let pauseMs = intervalMs;
  for (let isLive = true; isLive;) {
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
    if (signal.aborted) return;
    if (document.hidden) continue;
    const startMs = performance.now();
    try {
      isLive = await refresh();
      pauseMs = Math.max(intervalMs, (performance.now() - startMs) * PAUSE_FACTOR);
      onOutcome(null);
    } catch (error) {
      if (!signal.aborted) onOutcome(/** @type {Error} */ (error));
    }
  }
}

/**
 * Return a function that refreshes a value without holding up its caller. It runs one `load` at a
 * time, pauses like `poll`, and resolves to the newest value after at most `MAX_WAIT_MS`.
 *
 * @template T
 * @param {T} initial
 * @returns {(load: () => Promise<T>) => Promise<T>} `load` must not reject.
 */
export function backgroundRefresh(initial) {
  let [newest, dueMs] = [initial, 0];
  return async (load) => {
    const startMs = performance.now();
    if (startMs < dueMs) return newest;
    dueMs = Infinity;
    const loading = load().then((value) => {
      const endMs = performance.now();
      [newest, dueMs] = [value, endMs + (endMs - startMs) * PAUSE_FACTOR];
    });
    await Promise.race([loading, new Promise((resolve) => setTimeout(resolve, MAX_WAIT_MS))]);
    return newest;
  };
}

/**
 * Return whether replacing `element` would take away the user's focus or text selection.
 *
 * @param {Element} element
 */
export function isInUse(element) {
  const selection = getSelection();
  const hasSelection =
    selection !== null && !selection.isCollapsed && selection.containsNode(element, true);
  return hasSelection || element.contains(document.activeElement);
}

/**
 * Replace `element` with `next` if their text differs and the user is not using it.
 *
 * @param {Element | null} element
 * @param {Element} next
 */
export function refreshElement(element, next) {
  if (element && element.textContent !== next.textContent && !isInUse(element))
    element.replaceWith(next);
}

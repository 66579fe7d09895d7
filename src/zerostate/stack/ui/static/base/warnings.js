// @ts-check
// The banner of warnings about the stack itself.

import { withPrefix } from "./prefix.js";

/** The warnings of the health check, and that of the view's latest partial response. */
const reported = { health: /** @type {string[]} */ ([]), partial: "" };

/**
 * Show and return the warnings of the health check. Never rejects.
 *
 * @param {AbortSignal} signal
 */
export async function checkHealth(signal) {
  // Not getJson: a 503 response carries the warnings too.
  const health = await fetch(withPrefix("/healthz"), { signal })
    .then((response) => response.json())
    .catch(() => null);
  if (health) showWarnings({ health: health.warnings ?? [] });
  return reported.health;
}

/** @param {Partial<typeof reported>} changes */
export function showWarnings(changes) {
  const { health, partial } = Object.assign(reported, changes);
  const banner = /** @type {HTMLElement} */ (document.getElementById("damage"));
  // A response repeats the damage warning of its signal.
  const warnings = partial
    ? [partial, ...health.filter((text) => !partial.includes(text))]
    : health;
  const sentences = warnings
    .map((text) => `${text[0].toUpperCase()}${text.slice(1).replace(/\.$/, "")}.`)
    .join(" ");
  // A screen reader announces every assignment.
  if (banner.textContent !== sentences) banner.textContent = sentences;
  banner.hidden = !warnings.length;
}

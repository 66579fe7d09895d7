// @ts-check
// Query history in localStorage, most recent first.

const KEY = "zerostate.searches";
const MAX_SEARCHES = 12;

/** @returns {string[]} */
export function recentSearches() {
  try {
    const stored = JSON.parse(localStorage.getItem(KEY) ?? "[]");
    return Array.isArray(stored) ? stored.filter((entry) => typeof entry === "string") : [];
  } catch {
    // Storage may be disabled or contain invalid data.
    return [];
  }
}

/** @param {string} query */
export function remember(query) {
  try {
    const others = recentSearches().filter((entry) => entry !== query);
    localStorage.setItem(KEY, JSON.stringify([query, ...others].slice(0, MAX_SEARCHES)));
  } catch {
    // Storage may be disabled or full.
  }
}

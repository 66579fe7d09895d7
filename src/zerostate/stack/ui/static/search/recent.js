// @ts-check
// Query history in localStorage, most recent first.

const KEY = "zerostate.searches";
const MAX_SEARCHES = 12;

/** @returns {string[]} */
export function recentSearches() {
  try {
    const found = JSON.parse(localStorage.getItem(KEY) ?? "[]");
    return Array.isArray(found) ? found.filter((one) => typeof one === "string") : [];
  } catch {
    // Storage may be disabled or contain invalid data.
    return [];
  }
}

/** @param {string} query */
export function remember(query) {
  try {
    const others = recentSearches().filter((one) => one !== query);
    localStorage.setItem(KEY, JSON.stringify([query, ...others].slice(0, MAX_SEARCHES)));
  } catch {
    // Storage may be disabled or full.
  }
}

// @ts-check
// The sub-path under which a reverse proxy serves the UI. Views use root-relative paths; the
// prefix is added where they become a link, a request or a history entry.

/** Such as "/traces", or empty. Set by the server. */
export const PREFIX = globalThis.document?.documentElement?.dataset.prefix ?? "";

/** @param {string} url */
const hasPrefix = (url) => url.startsWith(PREFIX) && /^(?:[/?#]|$)/.test(url.slice(PREFIX.length));

/**
 * Add the prefix to a root-relative URL. Other URLs are returned unchanged.
 *
 * The prefix may equal the path of a view, so a path does not show whether it has the prefix
 * already. Pass `routePath(url)`, never `url.pathname`.
 *
 * @param {string} url
 */
export function withPrefix(url) {
  return PREFIX && url.startsWith("/") && !url.startsWith("//") ? PREFIX + url : url;
}

/**
 * @param {URL} url
 * @returns {string} The path without the prefix.
 */
export function routePath({ pathname }) {
  return hasPrefix(pathname) ? pathname.slice(PREFIX.length) || "/" : pathname;
}

// @ts-check
// The sub-path under which a reverse proxy serves the UI. Views use root-relative paths; the
// prefix is added where they become a link, a request or a history entry.

/** Such as "/traces", or empty. Set by the server. */
export const PREFIX = globalThis.document?.documentElement?.dataset.prefix ?? "";

/** @param {string} url */
const hasPrefix = (url) => url.startsWith(PREFIX) && /^(?:[/?#]|$)/.test(url.slice(PREFIX.length));

/**
 * Add the prefix to a root-relative URL that lacks it. Other URLs are returned unchanged.
 *
 * @param {string} url
 */
export function withPrefix(url) {
  return PREFIX && url.startsWith("/") && !url.startsWith("//") && !hasPrefix(url)
    ? PREFIX + url
    : url;
}

/**
 * @param {URL} url
 * @returns {string} The path without the prefix.
 */
export function routePath({ pathname }) {
  return hasPrefix(pathname) ? pathname.slice(PREFIX.length) || "/" : pathname;
}

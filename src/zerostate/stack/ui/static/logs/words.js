// @ts-check
// The syntax of the message box, in which `-word` excludes a word. Pure.
// URLs and the API keep the two lists apart, so a minus sign in a link is always literal.

/** A word or a quoted phrase, as the API splits them. */
const TERM = /"[^"]*"|[^\s"]+/g;

/** After its minus sign, neither a number nor an option such as `--flag` is an exclusion. */
const EXCLUDED = /^-("[^"]+"|[^\s"\d.-][^\s"]*)$/;

const PLAIN_WORD = /^[^\s"\d.-]/;

/**
 * @param {string} text The contents of the message box.
 * @returns {{words: string, exclude: string}}
 */
export function readWords(text) {
  const terms = text.match(/(?<=^|\s)-"[^"]+"|"[^"]*"|[^\s"]+/g) ?? [];
  return {
    words: terms.filter((term) => !EXCLUDED.test(term)).join(" "),
    exclude: terms.flatMap((term) => EXCLUDED.exec(term)?.[1] ?? []).join(" "),
  };
}

/**
 * Return the contents of the message box for a search: the inverse of `readWords`.
 *
 * @param {{words: string, exclude: string}} search
 */
export function wordsText({ words, exclude }) {
  const wanted = (words.match(TERM) ?? []).map((term) =>
    EXCLUDED.test(term) ? `"${term}"` : term,
  );
  const unwanted = (exclude.match(TERM) ?? [])
    .filter((term) => term !== '""')
    .map((term) => (term.startsWith('"') || PLAIN_WORD.test(term) ? `-${term}` : `-"${term}"`));
  return [...wanted, ...unwanted].join(" ");
}

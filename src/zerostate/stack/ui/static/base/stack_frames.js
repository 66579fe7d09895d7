// @ts-check
// Division of a stack trace into messages, application frames and library frames. Pure.

import { LIBRARY_FILE, LIBRARY_FUNCTION } from "./name_rules.js";

/**
 * @typedef {object} StackPart
 * @property {"message" | "application" | "library"} kind
 * @property {string} text The lines of a frame with a shortened path, or a line of a message.
 * @property {string} [path] The full path.
 */

/** The first line of a frame in Python, V8, .NET, the JVM, PHP, Ruby, Firefox and Safari. */
const FRAMES = [
  /^[ |]*File "(?<path>[^"]+)", line \d+/,
  /^\s+at (?:async )?(?:(?<name>[^(]+) \()?(?<path>.+?):\d+:\d+\)?(?: \{|,)?$/,
  /^\s+at (?<name>[^(]+)\(.*?\) in (?<path>.+):line \d+/,
  /^\s+at (?:async )?(?<name>[^(]+?) \((?<path><anonymous>|index \d+|native)\)/,
  /^\s+at (?:[^\s(]*\/)?(?<name>[^\s(]+)\(/,
  /^ {3}(?:\p{L}+:? ){1,3}(?<name>[^\s(.]+\.[^\s(]+)\([^()]*\)/u,
  /^#\d+ (?:(?<path>.+?)\(\d+\)|\[internal function\]): /,
  /^\s+from (?<path>.+?):\d+:in [`'](?<name>[^']+)'/,
  /^(?<name>[^@:]*)@(?<path>[a-z-]+:\S+):\d+:\d+$/,
];

/** The second line of a frame in Go. */
const GO_LOCATION = /^\s+(?<path>\S+\.(?:go|s)):\d+/;

const INSTALLATION =
  /^.*\/(?:site-packages|dist-packages|node_modules|gems|vendor|pkg\/mod|go\/src|lib(?:64)?\/(?:python|ruby)[\d.t]*)\//;

/** Longer lines are never frames, which limits the time that the patterns take. */
const MAX_FRAME_CHARS = 1000;

/**
 * @param {string} text
 * @returns {StackPart[]}
 */
export function stackParts(text) {
  const lines = text.trimEnd().split(/\r?\n/);
  /** @type {StackPart[]} */
  const parts = [];
  for (let index = 0; index < lines.length; index += 1) {
    const line = lines[index];
    const location = GO_LOCATION.exec(lines[index + 1] ?? "");
    const frame =
      line.length > MAX_FRAME_CHARS
        ? undefined
        : FRAMES.map((pattern) => pattern.exec(line)).find(Boolean)?.groups;
    if (location?.groups) {
      const name = line.replace(/^created by |\([^()]*\)$/g, "");
      // Arguments and offsets are addresses.
      parts.push(
        framePart(
          [line.replace(/\([^()]*\)$/, ""), location[0]],
          location.groups.path,
          name === "panic" ? "runtime.panic" : name,
        ),
      );
      index += 1;
    } else if (frame) {
      const own = [line];
      // Python follows a frame with its source, and with markers of the failing expression.
      while (/^[ |]*File "/.test(line) && indent(lines[index + 1] ?? "") > indent(line))
        own.push(lines[(index += 1)]);
      parts.push(
        framePart(
          own.filter((each) => !/^[ |]*[~^]+$/.test(each)),
          frame.path ?? "",
          frame.name ?? "",
        ),
      );
    } else if (!/^[ |]*$/.test(line)) {
      parts.push({ kind: "message", text: line.replace(/^[ |]+(?:\+ )?/, "") });
    }
  }
  return parts;
}

/** @param {string} line */
function indent(line) {
  return /^[ |]*/.exec(line)?.[0].length ?? 0;
}

/**
 * @param {string[]} lines
 * @param {string} path
 * @param {string} name
 * @returns {StackPart}
 */
function framePart(lines, path, name) {
  const unix = path.replaceAll("\\", "/");
  const isLibrary =
    LIBRARY_FILE.test(unix) ||
    LIBRARY_FUNCTION.test(name) ||
    /\((?:Unknown Source|Native Method)\)/.test(lines[0]) ||
    /^(?:index \d+|native)$/.test(path);
  // The last directory is kept, unless it has a digit, as that of a release does.
  const short = INSTALLATION.test(unix)
    ? unix.replace(INSTALLATION, "")
    : (/(?:(?<=^|\/)[^/\d]+\/)?[^/]*$/.exec(unix)?.[0] ?? unix);
  const text = lines
    .map((line) => line.replace(/^[\s|]+/, "").replace(/^File "([^"]+)", line (\d+),/, "$1:$2"))
    .join("\n");
  return {
    kind: isLibrary ? "library" : "application",
    text: text.replace(path, () => short),
    path,
  };
}

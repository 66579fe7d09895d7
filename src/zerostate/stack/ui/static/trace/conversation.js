// @ts-check
// GenAI conversations: the Conversation tab, and the messages of one span.

/** @import { Exchange } from "../../responses.js" */
/** @import { Message } from "./api.js" */
/** @import { TraceContext } from "./trace.js" */
import { h, untrustedName, untrustedText } from "../base/dom.js";
import { duration, plural } from "../base/format.js";
import { asyncSection } from "../base/page.js";
import { batchedList, formatJson, longText, section } from "../base/values.js";
import { getConversation } from "./api.js";

/** Characters of a message shown before it is expanded. */
const MAX_MESSAGE_CHARS = 2000;

/** @param {TraceContext} traceContext */
export function draw({ page, trace }) {
  const content = asyncSection(
    page,
    getConversation(trace.traceId, page.signal),
    (body) => {
      const exchanges = new Map(body.calls.map((exchange) => [exchange.spanId, exchange]));
      const calls = trace.spans.flatMap((span) => {
        const exchange = exchanges.get(span.storedId);
        return exchange ? { span, exchange } : [];
      });
      const limit = body.truncated
        ? [
            h(
              "p",
              { class: "hint" },
              "This trace has too many log records; later messages may be missing.",
            ),
          ]
        : [];
      if (!calls.length)
        return [
          h(
            "p",
            { class: "hint" },
            "No finished span of this trace has GenAI messages. Most instrumentations record them only on request.",
          ),
          ...limit,
        ];
      const item = (/** @type {number} */ at) => {
        const { span, exchange } = calls[at];
        const link = h(
          "a",
          { href: `/trace/${trace.traceId}?span=${span.spanId}`, "data-nav": true },
          untrustedName(span.name),
        );
        const facts = [span.summary, duration(span.durationNs), span.service]
          .filter(Boolean)
          .join(" · ");
        const error = span.status === "ERROR" && h("span", { class: "mark error" }, "ERROR");
        return h(
          "li",
          { class: "card" },
          h("p", {}, link, " ", error, " ", untrustedText(facts, "aside")),
          messageList(exchange, exchange.repeated),
        );
      };
      return [...limit, batchedList([...calls.keys()], item)];
    },
    "conversation",
  );
  return { nodes: [content] };
}

/**
 * Render the messages of a span. The history up to the model's previous response is collapsed.
 *
 * @param {Exchange} exchange
 */
export function messageSection(exchange) {
  const earlier = exchange.input.findLastIndex(([role]) => role === "assistant") + 1;
  return section(
    "Messages",
    messageList(exchange, earlier),
    exchange.input.length + exchange.output.length,
  );
}

/**
 * @param {Exchange} exchange
 * @param {number} earlier The number of leading messages to collapse.
 */
function messageList({ input, output }, earlier) {
  const history = h(
    "details",
    {},
    h("summary", { class: "aside" }, plural(earlier, "earlier message")),
  );
  history.addEventListener(
    "toggle",
    () => history.append(batchedList(input.slice(0, earlier), messageItem)),
    { once: true },
  );
  return h(
    "div",
    {},
    earlier > 0 && history,
    batchedList([...input.slice(earlier), ...output], messageItem),
  );
}

/** @param {Message} message */
function messageItem([role, parts]) {
  const items = parts.map(([label, text]) => {
    const json = formatJson(text);
    return h(
      "div",
      {},
      label && untrustedText(label, "aside"),
      h("p", { class: json ? "value" : "" }, longText(json ?? text, "empty", MAX_MESSAGE_CHARS)),
    );
  });
  return h(
    "li",
    {
      class: `gen-ai-message ${role === "assistant" ? "assistant" : ""}`,
      "data-testid": "message",
    },
    untrustedText(role, "kind"),
    ...items,
  );
}

// @ts-check
// The active and pending silences, and the form that adds one.

/** @import { Silence, SilenceList } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { actionButton } from "../base/action_button.js";
import { getJson, postJson } from "../base/api.js";
import { h, untrustedText } from "../base/dom.js";
import { dateMinute } from "../base/format.js";
import { buildUrl } from "../base/timerange.js";
import { labelChips } from "./history.js";
import { parseMatchers } from "./labels.js";

const PATH = "/api/zs/triage/silences";

/**
 * Create the card. It is not redrawn with the rules, so a refresh keeps what was typed.
 *
 * @param {Page} page
 * @param {() => Promise<unknown>} onChange
 */
export function silencesCard(page, onChange) {
  const list = h("ul", { class: "entries" });
  const message = h("p", { class: "field-error", role: "alert" });
  const [labels, start, duration, comment] = [
    { placeholder: "service=shop", required: true },
    { type: "datetime-local" },
    { value: "2h", required: true },
    {},
  ].map((props) => /** @type {HTMLInputElement} */ (h("input", { type: "text", ...props })));
  const refresh = async () => {
    /** @type {SilenceList} */
    const { silences: active, pending = [] } = await getJson(PATH, page.signal);
    const silences = [...active, ...pending];
    const ids = silences.map(({ id, state, hint }) => `${id} ${state} ${hint}`).join();
    if (list.dataset.ids !== ids) list.replaceChildren(...silences.map(item));
    list.dataset.ids = ids;
  };
  /** @param {() => Promise<unknown>} action */
  const attempt = async (action) => {
    try {
      await action();
      message.textContent = "";
    } catch (error) {
      message.textContent = error instanceof Error ? error.message : String(error);
    }
  };
  /** @param {Silence} silence */
  const item = (silence) => {
    const expire = actionButton(
      "Expire",
      () => attempt(() => postJson(`${PATH}/${silence.id}/expire`, page.signal).then(onChange)),
      { class: "link" },
    );
    const chips = labelChips(Object.entries(silence.labels));
    const [from, to] = [silence.startsAt, silence.endsAt].map((time) =>
      dateMinute(BigInt(Date.parse(time)) * 1_000_000n),
    );
    const isPending = silence.state === "pending";
    const until = h("span", {}, isPending ? `from ${from} until ${to}` : `until ${to}`);
    return h(
      "li",
      {},
      silence.comment && h("p", { class: "main" }, untrustedText(silence.comment)),
      h(
        "p",
        {},
        isPending && h("span", { class: "mark quiet" }, "Pending"),
        ...(chips.length ? chips : ["Labels erased by a deletion"]),
        until,
        expire,
      ),
      silence.hint &&
        h("div", { class: "alert-warning", role: "status" }, untrustedText(silence.hint)),
    );
  };
  const add = async () => {
    const params = {
      labels: JSON.stringify(parseMatchers(labels.value)),
      start: start.value && new Date(start.value).toISOString(),
      duration: duration.value.trim(),
      comment: comment.value,
    };
    await postJson(buildUrl(`${PATH}/add`, params), page.signal);
    labels.value = start.value = comment.value = "";
    await onChange();
  };
  const form = h(
    "form",
    { class: "silence-form" },
    h("label", {}, "Labels", labels),
    h("label", {}, "Start (optional, local time)", start),
    h("label", {}, "Duration", duration),
    h("label", {}, "Comment", comment),
    actionButton("Add silence", () => attempt(add), { type: "submit" }),
  );
  void attempt(refresh);
  const hint = h(
    "p",
    { class: "hint" },
    "A silence mutes the notifications that have all of its labels, from its start until it expires.",
  );
  return {
    element: h(
      "section",
      { class: "card rule", "data-testid": "silences" },
      h("h2", {}, "Silences"),
      hint,
      list,
      form,
      message,
    ),
    refresh,
  };
}

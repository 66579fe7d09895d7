// @ts-check
// The destinations of notifications, and the form that tests and saves one.

/** @import { AddedDestination, DestinationList, ListedDestination, RemovedDestination, TestedDestination } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { actionButton } from "../base/action_button.js";
import { getJson, postJson } from "../base/api.js";
import { codeSpans, h, untrustedText } from "../base/dom.js";
import { dateMinute, plural } from "../base/format.js";

const PATH = "/api/zs/destinations";

/** @type {Record<string, string>} */
const KIND_NAMES = {
  slack: "Slack",
  discord: "Discord",
  teams: "Teams",
  ntfy: "ntfy",
  telegram: "Telegram",
  email: "Email",
  alertmanager: "Alertmanager",
  webhook: "Webhook",
};

const KIND_CHOICES = [
  ["", "Detect from the address"],
  ["slack", "Slack or Mattermost"],
  ["discord", "Discord"],
  ["teams", "Teams"],
  ["ntfy", "ntfy"],
  ["webhook", "Plain webhook (Alertmanager's format)"],
];

/**
 * Create the card. It is not redrawn with the rules, so a refresh keeps what was typed.
 *
 * @param {Page} page
 * @param {() => Promise<unknown>} onChange
 */
export function destinationsCard(page, onChange) {
  const hint = h("p", { class: "hint" });
  const list = h("ul", { class: "entries" });
  const denied = h("p", { class: "destination-denial", "data-testid": "denial", hidden: true });
  const status = h("p", { class: "destination-status", role: "status" });
  const failure = h("p", { class: "field-error", role: "alert" });
  let shown = "";
  let queue = Promise.resolve();

  const refresh = async () => {
    /** @type {DestinationList} */
    const body = await getJson(PATH, page.signal);
    if (JSON.stringify(body) === shown) return;
    shown = JSON.stringify(body);
    const { destinations, denial } = body;
    hint.textContent = destinations.length
      ? "A saved address is a secret, and is never shown again."
      : "No destination is configured, so no notifications are sent. Paste the address of a Slack, Discord or Teams webhook, or of an ntfy topic, to be notified of incidents and new errors.";
    list.replaceChildren(...destinations.map((each) => item(each, denial ? [] : actions(each))));
    denied.replaceChildren(
      h("strong", {}, "You cannot add or test destinations."),
      " ",
      ...codeSpans(denial ?? ""),
    );
    denied.hidden = !denial;
    form.hidden = Boolean(denial);
  };

  /**
   * Run an action after the earlier ones.
   *
   * @param {string} progress
   * @param {() => Promise<string>} action Resolves to the description of its result.
   */
  const attempt = (progress, action) => {
    queue = queue.then(async () => {
      [status.textContent, failure.textContent] = [progress, ""];
      try {
        status.textContent = await action();
      } catch (error) {
        const message = error instanceof Error ? error.message : String(error);
        status.textContent = "";
        failure.textContent = message.charAt(0).toUpperCase() + message.slice(1);
      }
    });
    return queue;
  };

  /** @type {(path: string, body: object) => Promise<void>} */
  const test = (path, body) =>
    attempt("Sending a test message…", async () => {
      /** @type {TestedDestination} */
      const { host, problem } = await postJson(path, page.signal, body);
      if (problem) throw new Error(`The test failed: ${problem}.`);
      await refresh();
      return `${host} accepted the test message.`;
    });

  /** @param {{address: string, kind: string}} body */
  const save = (body) =>
    attempt("Saving…", async () => {
      /** @type {AddedDestination} */
      const saved = await postJson(`${PATH}/add`, page.signal, body);
      const { added, destination, note } = saved;
      form.reset();
      await onChange();
      const outcome = added
        ? `Saved as ${destination.name}.`
        : `This address is already configured as ${destination.name}.`;
      return note ? `${outcome} ${note}` : outcome;
    });

  /** @param {string} name */
  const remove = (name) =>
    attempt("Removing…", async () => {
      /** @type {RemovedDestination} */
      const { dropped } = await postJson(`${PATH}/${name}/remove`, page.signal, {});
      await onChange();
      const ending = dropped ? `, and dropped ${plural(dropped, "queued notification")}` : "";
      return `Removed ${name}${ending}.`;
    });

  /** @param {ListedDestination} destination */
  const actions = ({ name, saved }) =>
    saved
      ? [
          actionButton("Send test", () => test(`${PATH}/${name}/test`, {}), { class: "link" }),
          removeButton(() => remove(name)),
        ]
      : [];

  const form = addressForm((body) => test(`${PATH}/test`, body), save);
  void attempt("", () => refresh().then(() => ""));
  return {
    element: h(
      "section",
      { class: "card rule", "data-testid": "destinations" },
      h("h2", {}, "Destinations"),
      hint,
      list,
      denied,
      form,
      status,
      failure,
    ),
    refresh,
  };
}

/**
 * @param {(body: {address: string, kind: string}) => unknown} onTest
 * @param {(body: {address: string, kind: string}) => unknown} onSave
 */
function addressForm(onTest, onSave) {
  // Without a name or completion, the browser does not store the secret.
  const address = h("input", {
    type: "text",
    inputmode: "url",
    required: true,
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: "false",
    placeholder: "https://hooks.slack.com/services/…",
  });
  const kind = h(
    "select",
    {},
    ...KIND_CHOICES.map(([value, label]) => h("option", { value }, label)),
  );
  const body = () => ({ address: address.value, kind: kind.value });
  return h(
    "form",
    { class: "destination-form", "aria-label": "Add a destination", hidden: true },
    h("label", {}, "Address", address),
    h("label", {}, "Kind", kind),
    // Enter selects the first button.
    actionButton("Send test", () => onTest(body()), { type: "submit" }),
    actionButton("Save", () => onSave(body()), { type: "submit", class: "primary" }),
  );
}

/**
 * Create a button that needs a second click, because a removed address cannot be recovered.
 *
 * @param {() => unknown} onConfirm
 */
function removeButton(onConfirm) {
  const press = () => {
    if (button.textContent !== "Remove") return onConfirm();
    button.textContent = "Confirm removal";
    return undefined;
  };
  /** @type {HTMLButtonElement} */
  const button = actionButton("Remove", press, { class: "link" });
  button.addEventListener("blur", () => (button.textContent = "Remove"));
  return button;
}

/**
 * @param {ListedDestination} destination
 * @param {HTMLElement[]} actions
 */
function item({ name, kind, host, saved, environment, waiting, lastDelivery, problem }, actions) {
  const delivery = lastDelivery
    ? `Last delivery ${dateMinute(BigInt(Date.parse(lastDelivery)) * 1_000_000n)}`
    : "No delivery since the stack started";
  return h(
    "li",
    { "data-testid": "destination" },
    h("p", { class: "main" }, h("b", {}, KIND_NAMES[kind] ?? kind), " at ", untrustedText(host)),
    h(
      "p",
      {},
      h("span", {}, saved ? name : `${name}, from the rules file`),
      environment && h("span", {}, "only for ", untrustedText(environment)),
      h("span", {}, delivery),
      !problem && waiting > 0 && h("span", {}, `${waiting} waiting`),
      ...actions,
    ),
    problem &&
      warning(`Delivery failed; ${plural(waiting, "notification")} queued for retry.`, problem),
  );
}

/**
 * @param {string} summary
 * @param {string} detail
 */
export function warning(summary, detail) {
  return h(
    "div",
    { class: "alert-warning", role: "alert" },
    h("strong", {}, summary),
    " ",
    untrustedText(detail),
  );
}

// @ts-check
// The controls that acknowledge, silence and accept an incident, and its notifications.

/** @import { Incident, SentNotification, Silence, SilenceList } from "../../responses.js" */
/** @import { Page } from "../base/page.js" */
import { actionButton } from "../base/action_button.js";
import { getJson, postJson } from "../base/api.js";
import { h, untrustedText } from "../base/dom.js";
import { card } from "../base/page.js";
import { buildUrl } from "../base/timerange.js";
import { link } from "../home/lists.js";
import { clockTime, rangeAround } from "./model.js";

const SILENCES = "/api/zs/triage/silences";
const DURATIONS = {
  "30m": "30 minutes",
  "2h": "2 hours",
  "8h": "8 hours",
  "1d": "1 day",
  "7d": "7 days",
};
/** @type {Record<string, string>} */
const DELIVERY_MARKS = { delivered: "good", waiting: "warn", dropped: "error" };

const isOpen = (/** @type {Incident} */ { status }) => status === "ongoing" || status === "no_data";
const timeOf = (/** @type {string} */ unixNano) => clockTime(Number(unixNano) / 1e6);

/**
 * Create the controls. `update` shows the state of the incident and keeps what the user has chosen.
 *
 * @param {Page} page
 * @param {Incident} incident
 */
export function actionBar(page, incident) {
  const states = h("div", { class: "incident-states", role: "status" });
  const problem = h("p", { class: "field-error", role: "alert" });
  const notifications = h("div");
  const decide = (/** @type {string} */ action) =>
    postJson(`/api/zs/triage/incidents/${incident.id}/${action}`, page.signal);
  /** @type {(label: string, action: () => unknown, className?: string) => HTMLButtonElement} */
  const button = (label, action, className) =>
    actionButton(label, () => attempt(action), { class: className });
  /** @param {() => unknown} action */
  const attempt = async (action) => {
    problem.textContent = "";
    try {
      await action();
    } catch (error) {
      problem.textContent = error instanceof Error ? error.message : String(error);
    }
  };
  const acknowledge = button("", async () =>
    update(await decide(incident.acknowledgement ? "unacknowledge" : "acknowledge")),
  );
  const duration = h(
    "select",
    { "aria-label": "Duration of the silence" },
    ...Object.entries(DURATIONS).map(([value, label]) =>
      h("option", { value, selected: value === "2h" }, `for ${label}`),
    ),
  );
  const silence = button("Silence", async () => {
    await postJson(
      buildUrl(`${SILENCES}/add`, {
        labels: JSON.stringify({ id: incident.id }),
        duration: duration.value,
      }),
      page.signal,
    );
    await update(incident);
  });
  // Nothing undoes an acceptance, so it needs a confirmation.
  const confirming = (/** @type {boolean} */ isConfirming) => {
    [startAccept.hidden, confirmation.hidden] = [isConfirming, !isConfirming];
    (isConfirming ? cancel : startAccept).focus();
  };
  const accept = button("Accept", async () => {
    if (isOpen(await decide("accept")))
      confirmation.replaceChildren(
        "Accepted. The incident ends once the evaluation has caught up.",
      );
    else page.navigate(page.url.href);
  });
  const [startAccept, cancel] = [
    button("Accept as normal", () => confirming(true)),
    button("Cancel", () => confirming(false)),
  ];
  const confirmation = h(
    "span",
    { hidden: true, role: "status" },
    "This ends the incident, and the same behaviour is no longer reported.",
    accept,
    cancel,
  );
  const controls = h(
    "div",
    { class: "incident-controls" },
    acknowledge,
    h("span", {}, silence, duration),
    startAccept,
    confirmation,
  );
  /** @param {Silence} each */
  const silenceState = (each) => {
    const expire = button(
      "Expire silence",
      () => postJson(`${SILENCES}/${each.id}/expire`, page.signal).then(() => update(incident)),
      "link",
    );
    // A silence without an id also covers other notifications, so it is expired where its labels are shown.
    const action = each.labels.id ? expire : link("/alerts", "View silence");
    const from = each.state === "pending" ? ` from ${clockTime(Date.parse(each.startsAt))}` : "";
    return h(
      "p",
      {},
      h("b", {}, from ? "Will be silenced" : "Silenced"),
      `${from} until ${clockTime(Date.parse(each.endsAt))}. `,
      action,
    );
  };
  /** @param {Incident} latest */
  const update = async (latest) => {
    incident = latest;
    const taken = incident.acknowledgement;
    controls.hidden = !isOpen(incident);
    acknowledge.textContent = taken ? "Withdraw acknowledgement" : "Acknowledge";
    const lines = (await silencesOf(incident, page.signal)).map(silenceState);
    if (taken)
      lines.unshift(
        h(
          "p",
          {},
          h("b", {}, "Acknowledged"),
          " by ",
          untrustedText(taken.by),
          ` at ${timeOf(taken.timeUnixNano)}.`,
        ),
      );
    // Replacing equal lines would take the focus from their buttons.
    if (lines.map((line) => line.textContent).join("") !== states.textContent)
      states.replaceChildren(...lines);
    const sent = await getJson(
      buildUrl("/api/zs/alerts/notifications", { incident: incident.id }),
      page.signal,
    );
    notifications.replaceChildren(
      sent.notifications.length
        ? card(
            "Notifications",
            null,
            h("ul", { class: "entries" }, ...sent.notifications.map(notificationItem)),
          )
        : "",
    );
  };
  void attempt(() => update(incident));
  return {
    element: h("div", { class: "incident-triage" }, controls, states, problem),
    notifications,
    update,
  };
}

/**
 * Return whether the notifications of an incident have all of the labels.
 *
 * @param {Incident} incident
 * @param {Record<string, string>} labels Empty if a deletion has erased them.
 */
function hasLabels({ causes: [cause], series, environment }, labels) {
  /** @type {Record<string, string>} */
  const own = {
    alertname: "ZeroStateIncident",
    cause: cause.name,
    service: cause.kind === "service" ? cause.name : series.service,
    environment,
  };
  const pairs = Object.entries(labels);
  return pairs.length > 0 && pairs.every(([name, value]) => own[name] === value);
}

/**
 * Return the active and pending silences of an incident, also those of an id that it had earlier.
 *
 * @param {Incident} incident
 * @param {AbortSignal} signal
 */
async function silencesOf(incident, signal) {
  /** @type {SilenceList} */
  const { silences: active, pending = [] } = await getJson(SILENCES, signal);
  const silences = [...active, ...pending];
  const { startMs, endMs } = rangeAround(incident);
  const isOwn = async (/** @type {Silence} */ { labels }) => {
    const { id } = labels;
    if (!id) return isOpen(incident) && hasLabels(incident, labels);
    // An id starts with a time, so only few need a request.
    const atMs = parseInt(id.slice(0, 8), 16) * 1000;
    if (id === incident.id || !(atMs >= startMs && atMs <= endMs)) return id === incident.id;
    return (
      (await getJson(`/api/zs/incidents/${encodeURIComponent(id)}`, signal).catch(() => null))
        ?.id === incident.id
    );
  };
  const verdicts = await Promise.all(silences.map(isOwn));
  return silences.filter((_, at) => verdicts[at]);
}

/** @param {SentNotification} notification */
function notificationItem({ event, destination, timeUnixNano, state, deliveredUnixNano, problem }) {
  const outcome = h(
    "span",
    { class: `mark ${DELIVERY_MARKS[state]}` },
    state,
    deliveredUnixNano && ` at ${timeOf(deliveredUnixNano)}`,
  );
  return h(
    "li",
    { "data-testid": "notification" },
    h("p", {}, h("b", {}, `${timeOf(timeUnixNano)} ${event}`), untrustedText(destination), outcome),
    problem && untrustedText(problem),
  );
}

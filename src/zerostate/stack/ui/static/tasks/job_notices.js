// @ts-check
// The cards on a job's page that report an early stop, moved inputs and open payments.

/** @import { Job } from "../../responses.js" */
import { h, untrustedText } from "../base/dom.js";
import { executorName, taskLinks } from "./job_cells.js";
import { errorLabel, groupDigits } from "./labels.js";

const MAX_LINKS = 30;

/**
 * @param {string} testId
 * @param {string} title
 * @param {HTMLElement[]} entries The card is hidden without any.
 * @param {string} hint
 */
function listCard(testId, title, entries, hint) {
  if (!entries.length) return h("div", { hidden: true });
  return h(
    "section",
    { class: "card", "data-testid": testId },
    h("h2", {}, title),
    h("ul", { class: "entries" }, ...entries),
    h("p", { class: "hint" }, hint),
  );
}

/** @param {Job} job */
export function stopNote({ isBudgetExhausted, state }) {
  const note = (/** @type {string} */ text) => h("p", { "data-testid": "stop" }, text);
  if (isBudgetExhausted)
    return note(
      "The rest of the budget does not cover another task. Repeat the job with a higher budget to process the remaining inputs.",
    );
  return (
    state === "unfinished" &&
    note(
      "The requester's node stopped, or no longer reports this job, so its latest tasks may be missing. Repeat the job to resume it.",
    )
  );
}

/** @param {Job} job */
export function movesCard(job) {
  const byRoute = Map.groupBy(
    job.tasks.flatMap((task) => task.moves.map((move) => ({ ...move, task }))),
    ({ fromExecutor, toExecutor }) => `${fromExecutor} ${toExecutor}`,
  );
  const entries = [...byRoute.values()].map((moves) => {
    const [{ fromExecutor, toExecutor }] = moves;
    const reasons = new Set(moves.map(({ reason }) => errorLabel(reason)).filter(Boolean));
    const route = h(
      "span",
      {},
      "From ",
      executorName(job, { executor: fromExecutor }),
      " to ",
      executorName(job, { executor: toExecutor }),
    );
    return h(
      "li",
      {},
      h("p", {}, route, h("small", {}, untrustedText([...reasons].join(", "), "", ""))),
      taskLinks(
        job,
        moves.map(({ task }) => task),
        MAX_LINKS,
        "Retried or moved",
      ),
    );
  });
  const hint = "The node gave these inputs to another executor, and did not pay the first.";
  return listCard("moves", "Moved inputs", entries, hint);
}

/** @param {Job} job */
export function unpaidCard(job) {
  const entries = job.executors
    .filter(({ unpaidCost }) => unpaidCost !== "0")
    .map(({ peerId, unpaidCost }) =>
      h(
        "li",
        {},
        h(
          "p",
          {},
          h(
            "span",
            {},
            `${groupDigits(unpaidCost)} is owed to `,
            executorName(job, { executor: peerId }),
          ),
        ),
        taskLinks(
          job,
          job.tasks.filter((task) => task.isUnpaid && task.executor === peerId),
          MAX_LINKS,
          "Unpaid",
        ),
      ),
    );
  const hint = "The node retries each payment until the executor confirms it.";
  return listCard("unpaid", "Unpaid inputs", entries, hint);
}

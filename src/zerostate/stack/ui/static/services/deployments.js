// @ts-check
// The commits of the deployments that a chart marks.

/** @import { Deployment, Incidents } from "../../responses.js" */
import { h } from "../base/dom.js";
import { escapeName } from "../base/format.js";
import { clockTime } from "../incidents/model.js";

const MAX_LISTED = 5;

/**
 * Render the latest deployments whose commits are known; hidden without any.
 *
 * @param {Promise<Incidents | null>} events Never rejects.
 */
export function deploymentCommits(events) {
  const list = h("div", {
    class: "hint deployment-commits",
    "data-testid": "deployment-commits",
    hidden: true,
  });
  void events.then((found) => {
    const rows = (found?.deployments ?? [])
      .filter(({ commits }) => commits)
      .slice(-MAX_LISTED)
      .map(row);
    list.append(...rows);
    list.hidden = !rows.length;
  });
  return list;
}

/** @param {Deployment} deployment */
function row({ service, version, timeUnixNano, rollback, commits = "", commitsUrl }) {
  return h(
    "div",
    {},
    `${clockTime(Number(timeUnixNano) / 1e6)}: `,
    h("bdi", {}, escapeName(service)),
    rollback ? " was rolled back to " : " was deployed as ",
    h("bdi", {}, escapeName(version)),
    rollback ? ", without commits " : ", with commits ",
    commitsUrl
      ? h(
          "a",
          { href: commitsUrl, target: "_blank", rel: "noopener noreferrer", title: commitsUrl },
          commits,
        )
      : commits,
  );
}

// Shows each server's variables under the names of the Raft paper's Figure 2.

import { byId, fill, h, text } from "./dashboard/dom.js";

/**
 * @typedef {object} State
 * @property {number} term
 * @property {string | null} voted_for
 * @property {number} commit
 * @property {{ id: string, next: number, matched: number }[]} [followers] A leader's view of its followers.
 */

/**
 * @param {{ id: string, role: string, state?: State }[]} servers
 */
export function showStateTable(servers) {
  const leaders = servers.filter(({ role }) => role === "leader");
  const leader = leaders.toSorted((one, other) => one.state.term - other.state.term).at(-1);
  const rows = servers.map(({ id, role, state }) => {
    const progress = leader?.state.followers?.find((follower) => follower.id === id);
    // The commit index is volatile, so a server that is down has none.
    const own = [state?.term, state?.voted_for, role === "down" ? null : state?.commit];
    return { id, cells: [...own, progress?.next, progress?.matched] };
  });
  fill(byId("state-rows"), rows, () => rows.map(({ id, cells }) =>
    h("tr", {}, h("th", { scope: "row", title: id }, id), ...cells.map((cell) => h("td", {}, String(cell ?? "–"))))));
  text(byId("state-owner"), leader === undefined ? "Only a leader keeps" : `The leader, ${leader.id}, keeps`);
}

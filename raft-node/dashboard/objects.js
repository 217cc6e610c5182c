// The Objects view: a table for each replicated object, with a row for its replica on each member.

import { attribute, byId, fill, h, hidden, plural, text } from "./dom.js";
import { objectsOf, OUT_OF_REACH, STATES } from "./model.js";
import { linkTo } from "./navigation.js";

/** The label and the severity of each health. */
const HEALTH = {
  ok: ["Healthy", "ok"],
  halted: ["Halted", "error"],
  disk_full: ["Waiting to write", "error"],
  hung: ["Not responding", "error"],
  slow: ["Running a slow command", "warning"],
  upgrade_failed: ["Upgrade failed", "warning"],
  differs: ["Differs from other replicas", "warning"],
  snapshot_failed: ["Snapshots and backups fail", "warning"],
  unused: ["Not in use yet", "warning"],
  replaying: ["Replaying the log", "warning"],
};
const COLUMNS = ["Member", "Health", "Version", "Backlog", "Code"];
const NOTHING = "–";

/**
 * @typedef {{ member: string, health: string, level: string, detail?: string | null, version?: string,
 *   backlog?: string, code?: string | null }} Replica
 */

/**
 * @param {string} name
 * @param {object} member A member of the model.
 * @returns {Replica} What the member reports about the object.
 */
function replicaOf(name, { id, state, status, replicas }) {
  if (status === null || OUT_OF_REACH.includes(state)) {
    return { member: id, health: "Unknown", level: "unknown", detail: `Member: ${STATES[state].toLowerCase()}` };
  }
  const own = objectsOf(status).find((object) => object.name === name);
  if (own === undefined) return { member: id, health: "Missing", level: "warning", detail: "Its program does not have this object" };
  // The health and the code come from a separate report, which may be missing.
  const listed = replicas?.objects.find((object) => object.name === name);
  const [health, level] = HEALTH[listed?.health] ?? ["Not reported", "unknown"];
  const supported = own.latest_version > own.version ? ` (supports ${own.latest_version})` : "";
  const version = `${own.version === 0 ? "none" : own.version}${supported}`;
  const backlog = own.waiting === undefined ? NOTHING : plural(own.waiting, "command", "commands");
  return { member: id, health, level, detail: listed?.detail, version, backlog, code: listed?.code };
}

/**
 * @param {string} member
 * @returns {HTMLElement} Its empty table row. On a phone, each cell shows its `data-label`.
 */
function emptyRow(member) {
  const [version, backlog, code] = COLUMNS.slice(2).map((label) => h("td", { "data-label": label }));
  code.append(h("code"));
  const health = h("td", {}, h("strong"), h("small"));
  return h("tr", { "data-node": member }, h("th", { scope: "row" }, member), health, version, backlog, code);
}

/**
 * @param {string} name
 * @param {string[]} members
 * @returns {HTMLElement} The object's panel, without its data.
 */
function emptyPanel(name, members) {
  const head = h("tr", {}, ...COLUMNS.map((label) => h("th", { scope: "col" }, label)));
  return h("section", { class: "panel", "data-object": name, "aria-label": `Object ${name}` },
    h("div", { class: "panel-head" }, h("h2", {}, name), h("span", { class: "hint" }),
      h("a", { href: linkTo("objects", { object: name }), "aria-label": `Browse data of ${name}` }, "Browse data")),
    h("table", { class: "records replicas", "aria-label": `Replicas of ${name}` },
      h("thead", {}, head), h("tbody", {}, ...members.map(emptyRow))));
}

/**
 * Updates the cells in place, so that a selected fingerprint stays selected while the backlog changes.
 * @param {HTMLElement} panel
 * @param {Replica[]} replicas
 */
function update(panel, replicas) {
  const healthy = replicas.filter(({ level }) => level === "ok").length;
  const codes = new Set(replicas.map(({ code }) => code).filter(Boolean));
  const differs = codes.size > 1 ? ". Members run different code" : "";
  text(panel.querySelector(".hint"), `Healthy on ${healthy} of ${plural(replicas.length, "member", "members")}${differs}`);
  for (const [position, row] of panel.querySelectorAll("tbody tr").entries()) {
    const replica = replicas[position];
    const [, health, version, backlog, code] = row.cells;
    attribute(row, "data-level", replica.level);
    text(health.firstChild, replica.health);
    text(health.lastChild, replica.detail ?? "");
    text(version, replica.version ?? NOTHING);
    text(backlog, replica.backlog ?? NOTHING);
    text(code.firstChild, replica.code ?? NOTHING);
  }
}

/** @param {object} model See model.js. */
export function showObjects(model) {
  const members = model.members.filter((member) => member.role !== "none");
  // During a deployment, only some members have a new object.
  const names = [...new Set(members.flatMap(({ status }) => objectsOf(status).map(({ name }) => name)))].sort();
  const ids = members.map(({ id }) => id);
  hidden(byId("objects-tab"), names.length === 0 && document.body.dataset.view !== "objects");
  hidden(byId("objects-instead"), names.length === 0);
  hidden(byId("no-objects"), names.length > 0);
  hidden(byId("object-panels"), names.length === 0);
  fill(byId("object-panels"), [names, ids], () => names.map((name) => emptyPanel(name, ids)));
  for (const [position, name] of names.entries()) {
    update(byId("object-panels").children[position], members.map((member) => replicaOf(name, member)));
  }
}

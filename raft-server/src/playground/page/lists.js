// Shows the logs, the clients' requests, and the sentences of the run.

import { byId, fill, h, hidden } from "./dashboard/dom.js";
import { termClass } from "./dashboard/picture/sketch.js";
import { countUpTo, logOf, seconds } from "./film.js";

const FEWEST_COLUMNS = 5;
const MOST_COLUMNS = 12;
const MOST_REQUESTS = 5;
const MOST_LINES = 60;

/** Names the entry that this one has replaced: by its term, if both have the same label. */
function formerly({ label, replaced }) {
  if (replaced === undefined) return null;
  const name = replaced.label === label ? `term ${replaced.term}` : replaced.label;
  return h("span", { class: "was", title: `was ${replaced.label}, term ${replaced.term}` }, h("span", {}, "was "), name);
}

function cell(entry) {
  if (entry === undefined) return h("td");
  const state = entry.committed ? "committed" : "not committed";
  const attributes = { class: `cell ${termClass(entry.term)}`, "data-committed": String(entry.committed) };
  return h("td", { title: `${entry.label}, term ${entry.term}, ${state}` },
    h("div", attributes,
      h("b", {}, entry.label), " ",
      h("small", {}, h("span", {}, "term "), String(entry.term)),
      h("span", { class: "unseen" }, `, ${state}`),
      formerly(entry)));
}

export function showLogs(servers, now) {
  const known = servers.filter((server) => server.machine !== undefined);
  const rows = known.map((server) => ({ id: server.id, role: server.role, log: logOf(server, now) }));
  fill(byId("logs"), rows, () => {
    const last = Math.max(FEWEST_COLUMNS, ...rows.map(({ log }) => log.at(-1)?.index ?? 0));
    const count = Math.min(last, MOST_COLUMNS);
    const indexes = Array.from({ length: count }, (_, column) => last - count + 1 + column);
    byId("logs").dataset.crowded = count > 6;
    const row = ({ id, role, log }) => {
      const behind = log.at(-1)?.index < indexes[0] ? `at ${log.at(-1).index}` : "";
      const note = ["leader", "down"].includes(role) ? role : behind;
      return h("tr", { "data-role": role },
        h("th", { scope: "row", title: id }, id, " ", h("small", {}, note)),
        ...indexes.map((index) => cell(log.find((entry) => entry.index === index))));
    };
    return [
      h("caption", {}, "The logs"),
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "index"), ...indexes.map((index) => h("th", { scope: "col" }, String(index))))),
      h("tbody", {}, ...rows.map(row)),
    ];
  });
}

export function showRequests({ film }, now) {
  const count = countUpTo(film.requests, now);
  const requests = film.requests.slice(Math.max(0, count - MOST_REQUESTS), count).reverse().map(({ text, server, answer }) => ({
    text,
    id: film.servers[server].id,
    answer: answer?.at <= now ? answer : { kind: "waiting", text: "No response yet." },
  }));
  hidden(byId("no-requests"), requests.length > 0);
  fill(byId("requests"), requests, () => requests.map(({ text, id, answer }) =>
    h("li", { "data-kind": answer.kind }, h("code", {}, text), ` sent to ${id}`, h("p", {}, answer.text))));
}

/** Shows the sentences up to now, and returns those of this very moment. */
export function showLines({ film }, now) {
  const count = countUpTo(film.lines, now);
  const lines = film.lines.slice(Math.max(0, count - MOST_LINES), count);
  fill(byId("lines"), lines, () => lines.toReversed().map((line) =>
    h("li", { "data-outside": String(line.outside), "data-latest": String(line.at === lines.at(-1).at) },
      h("span", {}, seconds(line.at)), " ", h("p", {}, line.text))));
  return lines.filter((line) => line.at === now).map((line) => line.text);
}

// Shows the ends of the logs side by side, coloured by term.

import { fitted, paint, termClass, widthOf } from "./sketch.js";
import { whereIsTheWrite } from "./story.js";
import { amount } from "./words.js";

const MOST = 12;
const REMEMBERED = 256;
/** The widths of a column for short labels, for long ones, and for the term alone. */
const SHORT = 46;
const LONG = 84;
const BARE = 22;
/** The width of the names, as in picture.css. */
const NAME = 78;

const isSame = (one, other) => one?.index === other?.index && one?.term === other?.term;
const entryAt = (node, index) => node.log.entries.find((entry) => entry.index === index);

/** Notes the labels of uncommitted entries. If one is undone, the histories do not say what it was. */
export function rememberOpen(labels, nodes) {
  for (const { log } of nodes.filter((node) => node.log)) {
    for (const { index, term, label } of log.entries)
      if (index > log.commit) labels.set(`${index} ${term}`, label);
  }
  for (const key of [...labels.keys()].slice(0, -REMEMBERED)) labels.delete(key);
}

/** Returns a function for the label of the entry that a node dropped at an index; null if it dropped none. */
function undoneAt(node, past, labels) {
  const drops = past.signs.filter(({ sign, subject }) => sign === "undone" && subject === node.id);
  return (index) => {
    const drop = drops.findLast(({ from, to }) => from <= index && index <= to);
    return drop === undefined ? null : (labels.get(`${index} ${drop.of_term}`) ?? `term ${drop.of_term}`);
  };
}

/** The indexes to show: as many as fit, and more in narrower columns if the logs differ before those. */
function columnsOf(nodes, room) {
  const entries = nodes.flatMap(({ log }) => log.entries);
  const last = Math.max(...entries.map(({ index }) => index));
  const all = Array.from({ length: MOST }, (_, back) => last - MOST + 1 + back).filter((index) =>
    entries.some((entry) => entry.index === index),
  );
  const widest = Math.max(...entries.map(({ label }) => widthOf(label ?? "", true) + 8));
  const fit = Math.floor(room / Math.min(Math.max(widest, SHORT), LONG));
  const conflicts = (index) =>
    new Set(nodes.map((node) => entryAt(node, index)?.term).filter(Boolean)).size > 1;
  const first = all.findIndex(conflicts);
  const count = Math.min(
    Math.max(fit, first < 0 ? 0 : all.length - first + 1, 1),
    Math.floor(room / BARE) || 1,
  );
  return {
    indexes: all.slice(-count),
    count: Math.min(count, MOST),
    isBare: room / Math.min(count, all.length) < SHORT - 10,
  };
}

function cellOf(entry, undone, isCommitted, isBare) {
  const dropped =
    undone === null
      ? null
      : [
          "div",
          { class: "undone", title: `Discarded: ${undone}` },
          ["span", { class: "unseen" }, " discarded: "],
          ["s", {}, undone],
        ];
  if (entry === undefined) return ["td", {}, dropped];
  const { index, term, label, durable } = entry;
  const state = isCommitted(entry) ? "committed" : durable === false ? "not durable yet" : "not committed";
  const kind = `entry ${termClass(term)}${isCommitted(entry) ? "" : " open"}`;
  const box = [
    "div",
    { class: kind, title: `Entry ${index} of term ${term}${label ? `: ${label}` : ""} (${state})` },
    ["span", { class: isBare ? "unseen" : "label" }, label ?? ""],
    ["small", {}, ["span", { class: isBare ? "unseen" : "" }, " term "], String(term)],
    ["span", { class: "unseen" }, `, ${state}`],
  ];
  return ["td", {}, box, dropped];
}

function rowOf(node, { indexes, count, isBare }, isCommitted, undone) {
  const isOld = ["down", "silent"].includes(node.state);
  const name = [
    "th",
    { scope: "row", title: node.id, "aria-label": node.id },
    fitted(node.id, NAME),
    isOld ? ["small", {}, " as last seen"] : null,
  ];
  const end = node.log.entries.at(-1)?.index;
  if (end === undefined || end < indexes[0]) {
    return [
      "tr",
      {},
      name,
      [
        "td",
        { colspan: count, class: "behind" },
        end === undefined ? "no entries" : `ends at entry ${amount(end)}`,
      ],
    ];
  }
  const cells = Array.from({ length: count }, (_, column) =>
    cellOf(entryAt(node, indexes[column]), undone(indexes[column]), isCommitted, isBare),
  );
  return ["tr", {}, name, ...cells];
}

/**
 * The nodes answer at different moments, so a follower may show entries that its leader made after its own
 * answer. A leader has all entries of its term: this adds them to its log.
 */
function caughtUp(node, nodes) {
  if (node.state !== "leader") return node;
  const entries = [...node.log.entries];
  const made = nodes.flatMap(({ log }) => log.entries).filter(({ term }) => term === node.term);
  for (const entry of made.sort((one, other) => one.index - other.index))
    if (entry.index > (entries.at(-1)?.index ?? 0)) entries.push(entry);
  return { ...node, log: { ...node.log, entries } };
}

/** Draws the logs of those nodes that show theirs. */
export function drawLogs(element, { scene, past }, width, labels) {
  const answers = scene.nodes.filter(({ log }) => log);
  const nodes = answers.map((node) => caughtUp(node, answers));
  if (!nodes.some(({ log }) => log.entries.length > 0)) return paint(element);
  // A follower learns of a commit a little after its leader.
  const isCommitted = (entry) =>
    nodes.some((node) => entry.index <= node.log.commit && isSame(entryAt(node, entry.index), entry));
  const columns = columnsOf(nodes, width - NAME - 6);
  const isTight = columns.indexes.at(-1) >= (columns.isBare ? 100 : 10_000);
  const head = Array.from({ length: columns.count }, (_, column) => {
    const index = columns.indexes[column];
    if (index === undefined) return ["td", {}];
    return [
      "th",
      { scope: "col" },
      isTight ? `…${String(index).slice(columns.isBare ? -1 : -3)}` : String(index),
    ];
  });
  const rows = nodes.map((node) => rowOf(node, columns, isCommitted, undoneAt(node, past, labels)));
  return paint(
    element,
    ["h3", {}, "Current logs", ["span", {}, " dashed: not committed · struck out: discarded"]],
    [
      "table",
      { "aria-label": "The last entries of each log" },
      ["thead", {}, ["tr", {}, ["th", { scope: "col" }, "Entry"], ...head]],
      ["tbody", {}, ...rows],
    ],
    ["p", {}, whereIsTheWrite(nodes, past.voters, isCommitted)],
  );
}

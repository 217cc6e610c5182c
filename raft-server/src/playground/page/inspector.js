// Lists the messages in flight, and lets the user inspect or drop one.

import { attribute, byId, fill, h, hidden, text } from "./dashboard/dom.js";
import { countUpTo, endOf, messagesAt, seconds } from "./film.js";

/**
 * @typedef {object} Message
 * @property {number} at When it was sent, in microseconds.
 * @property {number | null} arrives Null if it never entered the network.
 * @property {number} [dropped] When the user dropped it.
 * @property {boolean} lost
 * @property {number} from The sender's position.
 * @property {number} to The receiver's position.
 * @property {string} kind
 * @property {{ name: string, fields: [string, string][] }} [rpc] Runs that release 0.3 saved lack it.
 *
 * @typedef {{ about: { kind: string }, film: { messages: Message[], servers: { id: string }[], until: number } }} Take
 */

/** How many messages are listed. */
const MAX_MESSAGES = 60;

/** What each RPC is for, with the section of the Raft paper or of Ongaro's dissertation. */
const PURPOSES = {
  PreVote: "Asks whether a RequestVote would succeed, without increasing any term (dissertation §9.6).",
  RequestVote: "A candidate asks for a vote (paper §5.2).",
  AppendEntries: "The leader replicates log entries. Without entries, it is a heartbeat (paper §5.3).",
  InstallSnapshot: "The leader sends a snapshot in place of entries that it has discarded (paper §7).",
  TimeoutNow: "The leader transfers leadership (dissertation §3.10).",
  ReadIndex: "A follower asks for the leader's commit index, to serve a linearizable read (dissertation §6.4).",
  "Forwarded write": "A follower forwards a client's write to the leader (dissertation §6.2).",
  Handshake: "Identifies the sender and its cluster on a new connection. Not in the paper.",
  "Storage report": "Reports what each server has persisted, to detect a disk rollback. Not in the paper.",
};

/** @type {string | null} */
let selectedId = null;

/**
 * @param {Take} take
 * @param {Message} message
 * @returns {string} An ID that stays the same when the run is simulated again with a later action.
 */
export function idOf({ film }, message) {
  const first = countUpTo(film.messages, message.at - 1);
  return `${message.at}/${film.messages.indexOf(message, first) - first}`;
}

/** @returns {string | null} The ID of the message that is being inspected. */
export function selectedMessageId() {
  return selectedId;
}

/**
 * @param {Message} message
 * @param {number} now
 * @returns {boolean} Whether the simulated network still holds the message.
 */
function isQueued({ arrives, dropped = Infinity }, now) {
  return arrives !== null && now < arrives && now < dropped;
}

/**
 * @param {Take} take
 * @param {Message} message
 * @param {number} now
 * @returns {string} The action that drops the message: it counts the messages on its link in order of arrival.
 */
function dropAction(take, message, now) {
  const { from, to } = message;
  const queue = messagesAt(take, now).filter((other) => other.from === from && other.to === to && isQueued(other, now));
  const position = queue.toSorted((one, other) => one.arrives - other.arrives).indexOf(message) + 1;
  return `drop:${take.film.servers[from].id}:${take.film.servers[to].id}:${position}`;
}

/**
 * @param {Take} take
 * @param {Message} message
 * @returns {string} Its sender, receiver and RPC.
 */
function titleOf({ film }, { from, to, rpc, kind }) {
  return `${film.servers[from].id} → ${film.servers[to].id} ${rpc?.name ?? kind}`;
}

/**
 * @param {Message} message
 * @param {number} now
 * @returns {string} What happens to it.
 */
function fateOf({ at, arrives, lost, dropped }, now) {
  if (dropped <= now) return `Sent at ${seconds(at)}, dropped at ${seconds(dropped)}.`;
  return `Sent at ${seconds(at)}, ${lost ? "will be lost" : `arrives at ${seconds(arrives)}`}.`;
}

/**
 * @param {import("./player.js").Player} player
 */
export function connectInspector(player) {
  const select = (/** @type {Event} */ { target }) => {
    const id = target.closest("[data-message]")?.dataset.message;
    if (id === undefined) return;
    selectedId = id;
    player.pause();
  };
  // While the run plays, elements are replaced between the press and the release of a click.
  byId("ring").addEventListener("pointerdown", select);
  for (const type of ["pointerdown", "click"]) byId("messages").addEventListener(type, select);
  byId("next-message").addEventListener("click", () => {
    const { take, now } = player;
    // Messages that the paper does not have, such as the handshake of a connection, are skipped.
    const next = take.film.messages.find(({ at, kind }) => at > now && kind !== "other");
    if (next !== undefined) selectedId = idOf(take, next);
    player.jumpTo(next === undefined ? take.film.until + 1 : (next.at + endOf(next)) / 2);
  });
  const reveal = (/** @type {Event} */ { target }) => {
    if (target.closest("[data-message], #next-message")) byId("inspector").scrollIntoView({ block: "nearest" });
  };
  byId("ring").addEventListener("pointerup", reveal);
  for (const id of ["messages", "next-message"]) byId(id).addEventListener("click", reveal);
  byId("drop").addEventListener("click", ({ target }) => {
    if (target.ariaDisabled !== "true") player.act(target.dataset.act);
  });
}

/**
 * @param {Take} take
 * @param {number} now
 */
export function showInspector(take, now) {
  const messages = messagesAt(take, now).slice(-MAX_MESSAGES);
  const rows = messages.map((message) => ({ id: idOf(take, message), title: titleOf(take, message) }));
  fill(byId("messages"), rows, () => rows.map(({ id, title }) => h("button", { type: "button", "data-message": id }, title)));
  for (const button of byId("messages").children) {
    attribute(button, "aria-pressed", String(button.dataset.message === selectedId));
  }
  const message = messages[rows.findIndex(({ id }) => id === selectedId)];
  hidden(byId("inspector"), message === undefined);
  if (message === undefined) return;
  const { name, fields = [] } = message.rpc ?? {};
  text(byId("inspector-title"), titleOf(take, message));
  text(byId("inspector-note"), `${PURPOSES[name] ?? ""} ${fateOf(message, now)}`.trim());
  fill(byId("fields"), fields, () => fields.map(([field, value]) => h("div", {}, h("dt", {}, field), h("dd", {}, value))));
  hidden(byId("drop"), !["play", "tour"].includes(take.about.kind));
  attribute(byId("drop"), "aria-disabled", String(!isQueued(message, now)));
  attribute(byId("drop"), "data-act", dropAction(take, message, now));
}

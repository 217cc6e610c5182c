// A card a member. Colour, shape and word all say the same of it.

import { age, attribute, byId, duration, h, hidden, number, plural, shape, text } from "./dom.js";
import { followersOf, lagOf, STATES } from "./model.js";

/** After this time, the page calls a member's report old. */
const OLD_MS = 1000;
/** A follower that the leader has not heard for longer than this is late: heartbeats come far more often. */
const LATE_MS = 500;

/** Notes for members that are not plain voters. A learner needs none: its state shows it. */
const ROLE_NOTES = {
  leaving: "It is leaving the cluster, and votes until the change is committed.",
  none: "It is not a member of the cluster.",
};

/** Notes for states whose names are not enough. */
const STATE_NOTES = {
  pre_candidate: "It is requesting pre-votes, and starts a new term only if a quorum grants them.",
};

const FACTS = [
  ["Term", (status) => number(status.term)],
  ["Voted for", (status) => status.voted_for ?? "nobody"],
  ["Last log index", (status) => number(status.last_log_index)],
  ["Commit index", (status) => number(status.commit_index)],
  ["Applied", (status) => number(status.last_applied)],
  ["Uptime", (status) => age(status.uptime_ms).replace("less than ", "")],
  ["Release", (status) => status.version],
  ["Cluster version", (status) => number(status.level || null)],
];

class Card {
  constructor() {
    this.shape = shape("unknown");
    this.id = h("h2", {});
    this.state = h("span", { class: "state" });
    this.address = h("p", { class: "address" });
    this.note = h("p", { class: "card-note" });
    this.facts = FACTS.map(() => h("dd", {}, "–"));
    const facts = FACTS.map(([name], at) => h("div", {}, h("dt", {}, name), this.facts[at]));
    this.lag = h("p", { class: "lag" });
    this.element = h("article", { class: "card", "data-state": "unknown" },
      h("header", {}, this.shape, this.id, this.state),
      this.address, h("dl", {}, ...facts), this.lag, this.note);
  }

  show(model, member, now, cut) {
    const { element, facts } = this;
    attribute(element, "data-node", member.id);
    // A removed node still calls itself a follower.
    const state = member.role === "none" ? "outside" : member.state;
    attribute(element, "data-state", state);
    attribute(element, "aria-label", `${member.id}: ${STATES[state]}`);
    attribute(this.shape.firstChild, "href", `#shape-${state === "outside" ? "unknown" : state}`);
    text(this.id, member.id);
    text(this.state, STATES[state]);
    text(this.address, member.address);
    attribute(this.id, "title", member.id);
    attribute(this.address, "title", member.address);
    const old = member.status !== null && (member.reach !== "up" || cut) && now - member.heardAt > OLD_MS;
    attribute(element, "data-old", String(old));
    attribute(element, "data-ailing", String(member.ailment !== null));
    FACTS.forEach(([, say], at) => text(facts[at], member.status === null ? "–" : say(member.status)));
    const lag = this.#lag(model, member);
    attribute(this.lag, "data-behind", String(lag.behind));
    text(this.lag, lag.says);
    const note = this.#note(member, now, old);
    text(this.note, note);
    hidden(this.note, note === "");
  }

  #lag(model, member) {
    if (member.state === "leader") {
      const followers = followersOf(model, member);
      return { behind: false, says: followers === 0 ? "No followers" : plural(followers, "follower", "followers") };
    }
    const lag = lagOf(model, member);
    if (lag === null) {
      const looks = model.leader === null && member.reach === "up";
      return { behind: false, says: looks ? "No leader" : "" };
    }
    // A leader that has not heard of a member does not know how far its log is.
    if (lag.contact === null) return { behind: true, says: "No contact with the leader" };
    if (lag.gets === "snapshot" && lag.contact <= LATE_MS) return { behind: true, says: "Receiving a snapshot from the leader" };
    // The member was last heard long ago, so its progress is out of date.
    if (lag.behind === 0 && lag.contact > LATE_MS) return { behind: false, says: `Last contact with the leader ${duration(lag.contact)} ago` };
    const says = lag.behind === 0 ? "In sync" : `${plural(lag.behind, "entry", "entries")} behind the leader`;
    const late = lag.contact > LATE_MS ? `, last contact ${duration(lag.contact)} ago` : "";
    return { behind: lag.behind > 0, says: says + late };
  }

  #note(member, now, old) {
    const said = [];
    if (member.role in ROLE_NOTES) said.push(ROLE_NOTES[member.role]);
    if (member.state in STATE_NOTES) said.push(STATE_NOTES[member.state]);
    if (member.state === "failed") said.push(member.status.failed);
    else if (member.ailment === "cut_off") said.push("It is disconnected from the leader.");
    else if (member.ailment !== null && member.reach === "up") said.push(sentence(ownReason(member)));
    else if (member.reach !== "up" && member.error !== null) said.push(sentence(member.error));
    if (old) said.push(`Last updated ${age(now - member.heardAt)} ago.`);
    else if (member.status === null && member.reach !== "up") said.push("It has not responded since this page was opened.");
    return said.join(" ");
  }
}

/** The problem that a member reports about itself. */
function ownReason(member) {
  return member.why.reasons.find(({ code, node_id }) => code === member.ailment && node_id === member.id).detail;
}

/** An error as a sentence of its own. */
function sentence(error) {
  const plain = error.replace(/ \(os error \d+\)/, "");
  const first = plain.charAt(0).toUpperCase() + plain.slice(1);
  return /[.!?]$/.test(first) ? first : `${first}.`;
}

export class Members {
  #cards = new Map();

  /** Shows a model. `cut`: no stream says how the members are now. */
  show(model, now, cut) {
    const wanted = model.members.map((member) => {
      const card = this.#cards.get(member.id) ?? new Card();
      this.#cards.set(member.id, card);
      card.show(model, member, now, cut);
      return card.element;
    });
    const grid = byId("members");
    if (wanted.length !== grid.childElementCount || wanted.some((element, at) => grid.children[at] !== element)) {
      grid.replaceChildren(...wanted);
    }
  }
}

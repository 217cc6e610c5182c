// The top of the page: how the cluster does, and what is in the way.

import { attribute, byId, bytes, fill, h, hidden, number, text } from "./dom.js";
import { listed } from "./picture/words.js";

/** An election is over before anybody could read why there is one: reasons are shown after this time. */
const PATIENCE_MS = 1000;

/** The summary while no node answers. */
const OUT_OF_SIGHT = {
  level: "lost",
  sentence: "The cluster is unreachable",
  note: "This page shows the last known state, and keeps reconnecting.",
};

/** The summary if the only members that may answer are those that the page may not ask. */
const BLOCKED = {
  level: "lost",
  sentence: "This page cannot connect to the newer members",
  note: "It shows the last known state, because the members that it knew when it was loaded do not respond.",
};

const LOGGED_OUT = { level: "lost", sentence: "Log in to see the cluster", note: "" };

/** Links to the pages of members. */
const links = (members) => ["Open the page of ", ...members.flatMap(({ id, page }, at) => [at === 0 ? "" : " or ", h("a", { href: page }, id)]), "."];

/** Names an object, with its version and the commands that wait for it. */
function describe({ name, version, waiting }) {
  if (version === 0) return `${name} (not in use yet)`;
  return `${name} (version ${version}${waiting > 0 ? `, ${number(waiting)} waiting` : ""})`;
}

/** Shows the store's size, and its use of each limit. */
function showQuota({ keys, quota }) {
  const use = (used, limit, format) => `${Math.floor((100 * used) / limit)}% of ${format(limit)}`;
  text(byId("fact-bytes"), quota ? bytes(quota.bytes) : "–");
  text(byId("quota-keys"), quota?.max_keys ? use(keys, quota.max_keys, number) : "");
  text(byId("quota-bytes"), quota?.max_bytes ? use(quota.bytes, quota.max_bytes, bytes) : quota ? "No quota" : "");
}

export class Summary {
  #shownReasons = "";

  /** Shows a model. `old`: nothing was heard for so long that it says nothing of the cluster as it is.
   * `blocked` are the members that the page may not ask. */
  show(known, old, blocked) {
    const lost = blocked.length > 0 ? BLOCKED : OUT_OF_SIGHT;
    const instead = document.body.dataset.login === "true" ? LOGGED_OUT : old && known.term !== null ? lost : null;
    const model = { ...known, ...instead };
    hidden(byId("other-pages"), instead !== BLOCKED);
    fill(byId("other-pages"), blocked, links);
    attribute(byId("health"), "data-level", model.level);
    text(byId("sentence"), model.sentence);
    text(byId("health-note"), model.note);
    text(byId("fact-leader"), model.leader?.id ?? "none");
    text(byId("fact-term"), number(model.term));
    text(byId("fact-commit"), number(model.commit));
    text(byId("fact-up"), `${model.healthy} of ${model.total}`);
    text(byId("fact-keys"), number(model.keys));
    showQuota(model);
    const holders = model.members.filter((member) => member.holds_version && member.role !== "none");
    hidden(byId("held-version"), holders.length === 0);
    if (holders.length > 0) {
      const names = listed(holders.map(({ id }) => id));
      text(byId("held-version"), `The cluster version is held at ${holders[0].status.level} by --max-cluster-version on ${names}.`);
    }
    hidden(byId("objects"), model.objects.length === 0);
    text(byId("objects"), `Objects: ${model.objects.map(describe).join(", ")}`);
    text(byId("cluster-id"), model.clusterId === null ? "" : `cluster ${model.clusterId.slice(0, 8)}`);
    byId("cluster-id").title = model.clusterId ?? "";
    document.title = `${model.level === "ok" ? "" : "⚠ "}Raft: ${model.sentence}`;
    this.#reasons(model);
  }

  #reasons(model) {
    const isLeaderless = model.leader === null;
    const isEarly = isLeaderless && model.now - model.leaderlessSince <= PATIENCE_MS;
    const answers = isEarly ? [] : model.answers;
    hidden(byId("reasons"), answers.length === 0);
    text(byId("reasons-title"), isLeaderless ? "Why there is no leader" : "Problems");
    const said = JSON.stringify(answers);
    if (said === this.#shownReasons) return;
    this.#shownReasons = said;
    const given = new Set([""]);
    byId("reasons-list").replaceChildren(...answers.map((each) => answer(each, given)));
  }
}

/** Shows one member's explanation. Advice that is in `given` is omitted, and other advice is added to it. */
function answer({ id, reasons, summary }, given) {
  const items = reasons.map(({ detail, advice }) => {
    const isRepeated = given.has(advice);
    given.add(advice);
    return h("li", {}, h("p", { class: "detail" }, detail), isRepeated ? null : h("p", { class: "advice" }, advice));
  });
  return h("div", { class: "answer", "data-node": id },
    h("h3", {}, `Reported by ${id}`),
    items.length > 0 ? h("ul", {}, ...items) : h("p", { class: "detail" }, summary));
}

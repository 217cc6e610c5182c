// Retries or discards all failed jobs of a queue.
//
// The page lists the jobs, asks with their number, and then changes each one only if it still has its listed revision.
// So a job that fails or is edited after the question is left alone.

import { newName, Refused, Unreachable } from "./api.js";
import { byId, h, hidden, number, plural } from "./dom.js";

/** How many jobs are changed at a time. Browsers allow six connections to a server, and the page needs two more. */
const CONCURRENCY = 4;
const RETRY = { retry: true, verb: "Retry", doing: "Requeueing", done: "requeued", kind: null };
const DISCARD = { retry: false, verb: "Discard", doing: "Discarding", done: "discarded", kind: "danger" };

/** @typedef {typeof RETRY | typeof DISCARD} Action */
/** @typedef {{ queue: string, id: string, revision: number }} FailedJob */

const button = (label, click, kind = null) => h("button", { type: "button", class: kind, on: { click } }, label);
const jobCount = (count) => plural(count, "job", "jobs");

/** @param {Error} error Any other error than that of a request is thrown again. */
function reasonOf(error) {
  if (!(error instanceof Refused || error instanceof Unreachable)) throw error;
  return error.detail ?? error.message;
}

export class FailedJobs {
  #api;
  #say;
  #group = byId("all-failed");
  #queue = "";
  /** Ends the action under way. Null if there is none. */
  #stop = null;

  /**
   * @param {import("./api.js").Api} api
   * @param {(text: string, isError: boolean) => void} say Shows what came of an action.
   */
  constructor(api, say) {
    this.#api = api;
    this.#say = say;
  }

  /** @param {string} queue Ends any action, and offers those of this queue once it has failed jobs. */
  open(queue) {
    this.#queue = queue;
    this.#reset();
    this.show(false);
  }

  /** @param {boolean} hasJobs */
  show(hasJobs) {
    hidden(this.#group, !hasJobs && this.#stop === null);
  }

  #reset() {
    this.#stop?.abort();
    this.#stop = null;
    this.#offer(...[RETRY, DISCARD].map((action) => button(`${action.verb} all`, () => this.#ask(action), action.kind)));
  }

  /** @param {...HTMLElement} parts The last one gets the focus, because it is the harmless one. */
  #offer(...parts) {
    const hadFocus = this.#group.contains(document.activeElement);
    this.#group.replaceChildren(...parts);
    if (hadFocus) parts.at(-1).focus();
  }

  /** @param {Action} action */
  async #ask(action) {
    this.#stop = new AbortController();
    const { signal } = this.#stop;
    const cancel = button("Cancel", () => this.#reset());
    this.#offer(h("span", { class: "hint" }, "Counting the jobs …"), cancel);
    try {
      const jobs = await this.#list(signal);
      if (signal.aborted) return;
      const label = `${action.verb} ${jobCount(jobs.length)}${action.retry ? "" : " permanently"}`;
      if (jobs.length === 0) this.#reset();
      else this.#offer(button(label, () => this.#resolve(jobs, action), action.kind), cancel);
    } catch (error) {
      if (signal.aborted) return;
      this.#reset();
      this.#say(`The failed jobs cannot be listed: ${reasonOf(error)}`, true);
    }
  }

  /**
   * @param {AbortSignal} signal
   * @returns {Promise<FailedJob[]>}
   */
  async #list(signal) {
    const jobs = [];
    let after = "";
    while (after !== null) {
      const page = await this.#api.queues("/jobs", { queue: this.#queue, state: "failed", after }, signal);
      jobs.push(...page.jobs.map(({ queue, id, revision }) => ({ queue, id, revision })));
      after = page.after;
    }
    return jobs;
  }

  /**
   * @param {FailedJob[]} jobs
   * @param {Action} action
   */
  async #resolve(jobs, action) {
    const stop = this.#stop;
    const progress = h("span", { class: "hint" }, `${action.doing} …`);
    this.#offer(progress, button("Stop", () => stop.abort()));
    const remaining = jobs.values();
    const tally = { done: 0, changed: 0, problem: null };
    const work = async () => {
      for (const job of remaining) {
        if (stop.signal.aborted || tally.problem !== null) return;
        await this.#resolveOne({ ...job, retry: action.retry }, tally);
        progress.textContent = `${action.doing} … ${number(tally.done)} of ${number(jobs.length)}`;
      }
    };
    await Promise.all(Array.from({ length: CONCURRENCY }, work));
    if (this.#stop === stop) this.#reset();
    const { done, changed, problem } = tally;
    const count = done === jobs.length ? jobCount(done) : `${number(done)} of ${jobCount(jobs.length)}`;
    const sentences = [`${count} ${jobs.length === 1 ? "was" : "were"} ${action.done}.`];
    if (changed > 0) sentences.push(`${number(changed)} had changed, and ${changed === 1 ? "was" : "were"} left alone.`);
    if (problem !== null) sentences.push(problem);
    this.#say(sentences.join(" "), done < jobs.length);
  }

  /**
   * @param {FailedJob & { retry: boolean }} request
   * @param {{ done: number, changed: number, problem: string | null }} tally Gets the result.
   */
  async #resolveOne(request, tally) {
    try {
      const { succeeded } = await this.#api.resolveFailedJob(request, newName());
      tally[succeeded ? "done" : "changed"] += 1;
    } catch (error) {
      if (error.status === 412) tally.changed += 1;
      else if (error.status < 500) tally.problem = reasonOf(error);
      else tally.problem = `${reasonOf(error).replace(/\.$/, "")}, so a few more may have been. It is safe to try again.`;
    }
  }
}

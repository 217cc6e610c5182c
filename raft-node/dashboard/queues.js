// The Queues view: all queues with the latest failures, or a page of one queue's jobs in one state.

import { newName, Refused, Unreachable } from "./api.js";
import { attribute, byId, fill, h, hidden, isolated, number, text } from "./dom.js";
import { FailedJobs } from "./failed_jobs.js";
import { linkTo } from "./navigation.js";
import { Poller } from "./poller.js";
import { visible, visibleJson, visibleKey, visibleLines } from "./values.js";

const MAX_POLL_MS = 30_000;
const STATES = ["waiting", "running", "delayed", "failed"];
/** Nodes do not count the jobs that are done. They list those whose results are kept. */
const LISTED_STATES = [...STATES, "done"];
/** Workers store so many characters of an exception, and do not mark the cut. */
const MAX_ERROR_CHARACTERS = 1000;
/** Celery acknowledges a task when it starts, and only malformed messages become failed jobs. */
const CELERY_STATES = { running: "unacknowledged", failed: "malformed" };

const stateName = (state, isCelery) => (isCelery ? CELERY_STATES[state] : null) ?? state;

/**
 * @typedef {{ queue: string, id: string, key: string, revision: number, preview: string, error: string | null, progress?: string | null }} Job
 * @typedef {{ id: string, key: string, status: string, name: string | null, date_done: string | null, error: string, traceback: string | null }} Task
 */

/** @param {Job} job */
const nameOf = ({ queue, id }) => `${visibleKey(id.replace(/^0+(?=\d+$)/, ""))} of ${visibleKey(queue)}`;

/** @param {string} error */
const markCut = (error) => (Array.from(error).length >= MAX_ERROR_CHARACTERS && !error.endsWith("…") ? `${error}…` : error);

/** A job's row stays while its progress changes. */
const idOfJob = (job) => JSON.stringify({ ...job, progress: null });

/**
 * @param {string} label
 * @param {string} json The start of a value.
 */
const labelled = (label, json) => h("div", { class: "labelled" }, h("small", {}, label), h("pre", { class: "value" }, visibleJson(json)));

const keyLink = (key, label) => h("a", { href: linkTo("keys", { prefix: key, key }) }, ...isolated(label));

/**
 * Displays a row for each ID. Rows that remain are not touched, so they keep the focus and their open details.
 * @param {HTMLElement} list
 * @param {object[]} items
 * @param {(item: object) => HTMLElement} makeRow
 * @param {(item: object) => string} [idOf]
 */
function showRows(list, items, makeRow, idOf = JSON.stringify) {
  const ids = items.map((item) => idOf(item));
  for (const row of Array.from(list.children)) if (!ids.includes(row.rowId)) row.remove();
  for (const [at, rowId] of ids.entries()) {
    if (list.children[at]?.rowId !== rowId) list.insertBefore(Object.assign(makeRow(items[at]), { rowId }), list.children[at] ?? null);
  }
  while (list.children.length > ids.length) list.lastChild.remove();
}

/** @param {{ name: string, celery?: boolean }} queue */
function queueRow({ name, celery }) {
  const cell = (state) => h("td", {}, h("a", { href: linkTo("queues", { queue: name, state }), "data-state": state, "data-label": stateName(state, celery) }));
  return h("tr", {}, h("th", { scope: "row" }, h("code", {}, ...isolated(visibleKey(name)))), ...STATES.map(cell));
}

/**
 * @param {HTMLElement} rows The body of a table.
 * @param {object[]} queues
 * @param {boolean} showsFailed Whether to display the last column.
 */
function showCounts(rows, queues, showsFailed) {
  showRows(rows, queues, queueRow, (queue) => queue.name);
  for (const [at, queue] of queues.entries()) {
    for (const link of rows.children[at].querySelectorAll("a")) {
      text(link, number(queue[link.dataset.state]));
      attribute(link, "aria-label", `${link.textContent} ${link.dataset.label} in ${visibleKey(queue.name)}`);
    }
  }
  for (const row of rows.parentElement.rows) hidden(row.lastElementChild, !showsFailed);
  hidden(rows.parentElement, queues.length === 0);
}

/** @param {Task} task */
function taskRow({ id, key, status, name, date_done: time, error, traceback }) {
  const facts = [name, status === "RETRY" ? "Celery will retry it" : time && new Date(time).toLocaleString()];
  return h("li", {},
    h("div", {}, keyLink(key, visibleKey(id)), h("small", {}, visible(facts.filter(Boolean).join(" · ")))),
    h("p", { class: "exception" }, visibleLines(error)),
    traceback && h("details", {}, h("summary", {}, "Traceback"), h("pre", { class: "value" }, visibleLines(traceback))));
}

export class Queues {
  #api;
  /** @type {{ queue: string, state: string, after: string } | null} The page of jobs; null for all queues. */
  #page = null;
  #failed;
  #poller = new Poller("queues", MAX_POLL_MS);

  /** @param {import("./api.js").Api} api */
  constructor(api) {
    this.#api = api;
    this.#failed = new FailedJobs(api, (message, isError) => this.#say(message, isError));
    byId("queue-prefix").addEventListener("input", () => this.#poller.reset());
  }

  /** @param {URLSearchParams} parameters */
  open(parameters) {
    const { queue = "", state, after = "" } = Object.fromEntries(parameters);
    this.#page = queue || state ? { queue, state: LISTED_STATES.includes(state) ? state : "failed", after } : null;
    const title = this.#page === null ? "Latest failed jobs" : `${visibleKey(queue)}: ${this.#page.state} jobs`;
    fill(byId("jobs-title"), title, isolated);
    text(byId("job-outcome"), "");
    byId("job-rows").replaceChildren();
    for (const id of ["no-jobs", "jobs-next", "failed-tasks", "job-states"]) hidden(byId(id), true);
    hidden(byId("queue-list"), this.#page !== null);
    hidden(byId("all-queues"), this.#page === null);
    this.#failed.open(queue);
    this.#poller.reset();
  }

  /** Drops the jobs that were listed in a cluster that another one has replaced. */
  forgetCluster() {
    this.open(new URLSearchParams(this.#page ?? {}));
  }

  /** Reloads the view if that is due. */
  async poll() {
    await this.#poller.poll(async (signal) => {
      if (this.#page === null) this.#showQueues(await this.#api.queues("", { prefix: byId("queue-prefix").value }, signal));
      else this.#showJobs(await this.#api.queues("/jobs", this.#page, signal));
    });
  }

  /** @param {{ queues: object[], more: boolean, failed_jobs: Job[], failed_tasks: Task[] }} listing */
  #showQueues({ queues, more, failed_jobs: jobs, failed_tasks: tasks }) {
    const celery = queues.filter((queue) => queue.celery);
    showCounts(byId("queue-rows"), queues.filter((queue) => !queue.celery), true);
    showCounts(byId("celery-rows"), celery, celery.some((queue) => queue.failed > 0));
    hidden(byId("no-queues"), queues.length > 0);
    text(byId("queues-scope"), more ? "There are more queues: filter by name" : "");
    showRows(byId("task-rows"), tasks, taskRow);
    hidden(byId("failed-tasks"), tasks.length === 0);
    this.#showJobs({ jobs, after: null });
  }

  /** @param {{ jobs: Job[], after: string | null, celery?: boolean }} page */
  #showJobs({ jobs, after, celery }) {
    if (celery) fill(byId("jobs-title"), `${visibleKey(this.#page.queue)}: ${stateName(this.#page.state, true)} messages`, isolated);
    showRows(byId("job-rows"), jobs, (job) => this.#jobRow(job), idOfJob);
    for (const [at, { progress }] of jobs.entries()) {
      const element = byId("job-rows").children[at].querySelector(".progress");
      hidden(element, !progress);
      fill(element, progress, () => (progress ? [labelled("Progress", progress)] : []));
    }
    this.#failed.show(this.#page?.state === "failed" && jobs.length > 0);
    if (this.#page !== null) this.#showStates(celery);
    hidden(byId("job-list"), this.#page === null && jobs.length === 0 && byId("job-outcome").textContent === "");
    hidden(byId("no-jobs"), jobs.length > 0);
    hidden(byId("jobs-next"), after === null);
    attribute(byId("jobs-next"), "href", linkTo("queues", { ...this.#page, after }));
  }

  /** @param {boolean} isCelery Celery keeps its results elsewhere. */
  #showStates(isCelery) {
    const { queue, state: current } = this.#page;
    const link = (state) => h("a", { href: linkTo("queues", { queue, state }), "aria-current": state === current && "page" }, stateName(state, isCelery));
    fill(byId("job-states"), [queue, current, isCelery], () => (isCelery ? STATES : LISTED_STATES).map(link));
    hidden(byId("job-states"), false);
  }

  /** @param {Job} job */
  #jobRow(job) {
    const hasFailed = (this.#page?.state ?? "failed") === "failed";
    return h("li", {},
      h("div", {}, keyLink(job.key, `Job ${nameOf(job)}`), hasFailed ? this.#actions(job) : null),
      this.#page?.state === "done" ? labelled("Result", job.preview) : h("pre", { class: "value" }, visibleJson(job.preview)),
      h("div", { class: "progress" }),
      hasFailed ? h("p", { class: "exception" }, visibleLines(markCut(job.error ?? "No exception was recorded."))) : null);
  }

  /** @param {Job} job */
  #actions(job) {
    const group = h("span", { class: "job-actions", role: "group", "aria-label": `Job ${nameOf(job)}` });
    const button = (label, click, kind) => h("button", { type: "button", class: kind, on: { click } }, label);
    const offer = (buttons) => {
      group.replaceChildren(...buttons);
      buttons[1].focus();
    };
    const resolve = async (retry) => {
      group.inert = true;
      await this.#resolve(job, retry);
      group.inert = false;
    };
    const choices = [button("Retry", () => resolve(true)), button("Discard", () => offer(confirmation), "danger")];
    const confirmation = [button("Discard permanently", () => resolve(false), "danger"), button("Cancel", () => offer(choices))];
    group.append(...choices);
    return group;
  }

  /**
   * @param {Job} job
   * @param {boolean} retry Whether to requeue the job, or to discard it.
   */
  async #resolve(job, retry) {
    const action = retry ? "requeued" : "discarded";
    let succeeded = false;
    let problem = "has changed, or another job has its ID.";
    try {
      ({ succeeded } = await this.#api.resolveFailedJob({ queue: job.queue, id: job.id, revision: job.revision, retry }, newName()));
    } catch (error) {
      if (!(error instanceof Refused || error instanceof Unreachable)) throw error;
      if (error.status === 412) problem = "was already retried or discarded.";
      else problem = error.status < 500 ? `was not ${action}: ${error.detail}` : `may not have been ${action}. It is safe to try again.`;
    }
    this.#say(`Job ${nameOf(job)} ${succeeded ? `was ${action}.` : problem}`, !succeeded);
  }

  /**
   * @param {string} message What came of an action.
   * @param {boolean} isError
   */
  #say(message, isError) {
    const outcome = byId("job-outcome");
    text(outcome, message);
    attribute(outcome, "data-error", String(isError));
    hidden(byId("job-list"), false);
    // The list keeps its position, unless the user has to read why the job is still there.
    outcome.focus({ preventScroll: !isError });
    this.#poller.reset();
  }
}

// The dialog for operations on the cluster. It shows what one would do, and asks before it does that.

import { attribute, byId, fill, h, hidden, text } from "./dom.js";
import { credentials } from "./login.js";
import { STATES } from "./model.js";
import { carryOut } from "./orders.js";
import { Outcomes, paragraphs } from "./outcome.js";
import { OPERATIONS, planOf } from "./plans.js";
import { visible } from "./values.js";

const FIGURES = [["Voters", "voters"], ["Available", "working"], ["Quorum", "majority"], ["Failure tolerance", "spare"]];
const PLAIN = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

const button = (id, label, click, more = {}) => h("button", { type: "button", id, on: { click }, ...more }, label);
const field = (id, label, input) => h("div", { id: `${id}-field` }, h("label", { for: id, id: `${id}-label` }, label), input);

export class Manage {
  #model = null;
  #home = null;
  /** The plan that is shown, and the one that waits for its confirmation. */
  #plan = null;
  #asked = null;
  /** The plan under way. It stays in sight while the cluster changes, because the user needs its commands. */
  #running = null;
  #request = new AbortController();
  /** The outcome that is shown, and whether the cluster has been seen as its plan leaves it. */
  #told = null;
  #outcomes = new Outcomes((outcome) => this.#tell(outcome));
  #dialog;
  #form;

  constructor() {
    const kinds = Object.keys(OPERATIONS).map((name, at) =>
      h("label", {}, h("input", { type: "radio", name: "operation", value: name, checked: at === 0 }), h("span", {}, name)));
    this.#form = h("form", { on: { submit: (event) => event.preventDefault(), input: () => this.#edited() } },
      h("fieldset", { class: "kinds" }, h("legend", { class: "unseen" }, "Operation"), ...kinds),
      h("div", { class: "fields" },
        field("manage-member", "Member", h("select", { id: "manage-member" })),
        field("manage-name", "Name of the new member", h("input", { id: "manage-name", maxlength: "64", ...PLAIN })),
        field("manage-address", "Address", h("input", { id: "manage-address", placeholder: "HOST:PORT", maxlength: "255", ...PLAIN })),
        h("label", { id: "manage-learner-field", class: "tick" }, h("input", { type: "checkbox", id: "manage-learner" }), "Add as a learner")),
      h("div", { id: "manage-preview" }),
      h("div", { id: "manage-commands" }),
      h("p", { id: "manage-obstacle", class: "hint", role: "status" }),
      h("div", { class: "confirm" },
        h("p", { id: "manage-question", role: "status" }),
        button("manage-cancel", "Cancel", () => this.#cancel()),
        button("manage-go", "Confirm", () => this.#go(), { class: "primary" })));
    this.#dialog = h("dialog", { id: "manage-dialog", class: "panel", "aria-labelledby": "manage-title", on: { close: () => this.#closed() } },
      h("div", { class: "panel-head" }, h("h2", { id: "manage-title" }, "Manage the cluster"),
        button("manage-close", "Close", () => this.#dialog.close(), { class: "plain" })),
      this.#form,
      h("div", { role: "status" }, h("div", { id: "manage-outcome", class: "outcome", hidden: true })));
    document.body.append(this.#dialog);
    byId("manage").addEventListener("click", () => {
      this.#dialog.showModal();
      this.#draw();
    });
  }

  /** @param {import("./permissions.js").Allowed} allowed A token that may only download backups gets no other choice. */
  restrict({ manage }) {
    hidden(this.#form.querySelector(".kinds"), !manage);
    if (!manage) this.#form.elements.operation.value = "Backup";
  }

  /** `model` is null while the page does not know the present state of the cluster. `home` served the page. */
  show(model, home) {
    this.#model = model;
    this.#home = home;
    this.#review();
    if (document.body.dataset.login === "true") this.#dialog.close();
    if (this.#dialog.open) this.#draw();
  }

  #edited() {
    this.#running = null;
    this.#tell(null);
    this.#ask(null);
  }

  #closed() {
    if (this.#running === null) this.#tell(null);
    this.#ask(null);
  }

  /** Only a download can be taken back once it has begun. */
  get #isDownloading() {
    return this.#running?.request.file !== undefined;
  }

  #cancel() {
    if (this.#isDownloading) this.#request.abort();
    this.#ask(null);
  }

  /** Ends a result that is no longer true. A response may come before the event that shows its effect. */
  #review() {
    const { level, plan } = this.#told?.outcome ?? {};
    if (plan?.isInEffect === undefined) return;
    const isInEffect = this.#model !== null && plan.isInEffect(this.#model);
    if (level === "unsure" && isInEffect) this.#tell({ level: "done", title: `Finished: ${plan.title}`, lines: [], plan });
    else if (isInEffect) this.#told.wasInEffect = true;
    else if (level === "done" && this.#told.wasInEffect) this.#tell(null);
  }

  #ask(plan) {
    if (document.activeElement === byId("manage-cancel")) byId("manage-go").focus();
    this.#asked = plan;
    this.#draw();
  }

  #go() {
    const plan = this.#plan;
    if (plan.obstacle !== null || this.#running !== null) return;
    if (this.#asked === null) {
      this.#ask(plan);
    } else {
      this.#running = plan;
      this.#ask(null);
      this.#tell(null);
      this.#outcomes.run(plan.waiting ?? `${plan.title} …`, () => this.#carryOut(plan));
    }
  }

  async #carryOut(plan) {
    this.#request = new AbortController();
    const outcome = await carryOut(plan, this.#request.signal);
    if (this.#running === plan) {
      this.#running = null;
      // A learner has yet to be started with its command.
      if (outcome.level === "done" && !plan.request.body?.learner) {
        for (const id of ["manage-member", "manage-name", "manage-address"]) byId(id).value = "";
      }
      this.#draw();
    }
    const delay = outcome.isTimeout && this.#model?.leader ? plan.explainDelay?.(this.#model) : null;
    return { ...outcome, lines: delay ?? outcome.lines, plan };
  }

  #tell(outcome) {
    const element = byId("manage-outcome");
    this.#told = outcome && { outcome, wasInEffect: false };
    hidden(element, outcome === null);
    if (outcome === null) return;
    attribute(element, "data-level", outcome.level);
    element.replaceChildren(h("p", { class: "title" }, visible(outcome.title)), ...paragraphs(outcome));
    element.scrollIntoView({ block: "nearest" });
    this.#review();
  }

  #draw() {
    const operation = OPERATIONS[this.#form.elements.operation.value];
    const plan = this.#running ?? planOf(operation, this.#model, this.#fields(operation), this.#home);
    this.#plan = plan;
    // A confirmation is for the majority that the user saw.
    const gist = (some) => JSON.stringify([some.request, some.obstacle, some.before, some.after]);
    if (this.#asked !== null && gist(this.#asked) !== gist(plan)) this.#asked = null;
    fill(byId("manage-preview"), [plan.lines, plan.before, plan.after, plan.warning], () => preview(plan));
    fill(byId("manage-commands"), plan.commands, () => commands(plan.commands));
    text(byId("manage-obstacle"), plan.obstacle ?? "");
    attribute(byId("manage-obstacle"), "data-error", String(plan.title !== null));
    text(byId("manage-question"), this.#asked === null ? "" : `${plan.title}?`);
    hidden(byId("manage-cancel"), this.#asked === null && !this.#isDownloading);
    text(byId("manage-go"), this.#asked === null ? `${plan.title ?? this.#form.elements.operation.value} …` : "Confirm");
    attribute(byId("manage-go"), "aria-disabled", String(plan.obstacle !== null || this.#running !== null));
  }

  /** Shows the fields that an operation has, and returns what they hold. */
  #fields(operation) {
    const select = byId("manage-member");
    hidden(byId("manage-member-field"), !operation.choices);
    for (const id of ["manage-name-field", "manage-address-field"]) hidden(byId(id), !operation.hasNewcomer);
    hidden(byId("manage-learner-field"), !operation.mayLearn);
    text(byId("manage-member-label"), operation.chosen ?? "Member");
    const choices = this.#model === null ? [] : (operation.choices?.(this.#model) ?? []);
    const options = [["", "Choose …"], ...choices.map(({ id, state }) => [id, `${id} (${STATES[state].toLowerCase()})`])];
    const chosen = select.value;
    fill(byId("manage-member"), options, () => options.map(([value, label]) => h("option", { value, selected: value === chosen }, label)));
    return {
      member: choices.find(({ id }) => id === select.value) ?? null,
      name: byId("manage-name").value.trim(),
      address: byId("manage-address").value.trim(),
      learner: byId("manage-learner").checked,
    };
  }
}

function preview(plan) {
  if (plan.lines.length === 0) return [];
  const parts = [h("h3", {}, "What will happen"), ...paragraphs(plan)];
  if (plan.before) {
    const row = (name, figures) => h("tr", {}, h("th", { scope: "row" }, name),
      ...FIGURES.map(([, figure]) => h("td", {}, figures[figure] < 0 ? "no quorum" : String(figures[figure]))));
    const head = h("tr", {}, h("th", { scope: "col" }, h("span", { class: "unseen" }, "When")), ...FIGURES.map(([name]) => h("th", { scope: "col" }, name)));
    parts.push(h("table", {}, h("thead", {}, head), h("tbody", {}, row("Now", plan.before), row("After", plan.after))));
  }
  return plan.warning === null ? parts : [...parts, h("p", { class: "warning" }, plan.warning)];
}

function commands(lines) {
  if (lines.length === 0) return [];
  const needs = [
    "Authorization" in credentials() ? "a token in RAFT_TOKEN" : null,
    location.protocol === "https:" ? "the CA certificate in RAFT_TLS_CA" : null,
  ].filter((need) => need !== null);
  const hint = needs.length === 0 ? [] : [h("p", { class: "hint" }, `A client needs ${needs.join(" and ")}.`)];
  return [h("h3", {}, "CLI equivalent"), ...lines.map(copyable), ...hint];
}

function copyable(line) {
  const code = h("code", {}, line);
  const copy = h("button", { type: "button", "aria-live": "polite", on: { blur: () => text(copy, "Copy") } }, "Copy");
  copy.addEventListener("click", async () => {
    try {
      await navigator.clipboard.writeText(line);
      text(copy, "Copied");
    } catch {
      // A page that came without TLS from another machine has no clipboard.
      getSelection().selectAllChildren(code);
      text(copy, document.execCommand("copy") ? "Copied" : "Selected");
    }
  });
  return h("div", { class: "command" }, code, copy);
}

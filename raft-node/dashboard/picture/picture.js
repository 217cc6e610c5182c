// The picture: one past in three magnifications, the logs, and the story. The dashboard and the playground
// share it.
//
// It shows the scenes that it is given (scene.js describes them), and has no clock and no requests of its
// own.

import { attribute, h, hidden, text } from "../dom.js";
import { ballotOf, drawBallot } from "./ballot.js";
import { drawHour, figuresAt, rangeOf } from "./hour.js";
import { incidentsOf, latestOf, leadersOf } from "./incidents.js";
import { drawLanes } from "./lanes.js";
import { drawLogs, rememberOpen } from "./logs.js";
import { pastOf, signatureOf, SLACK } from "./past.js";
import { lens, paint, widthOf } from "./sketch.js";
import { headlineOf, messagesIn, stepsOf } from "./story.js";
import { clock, offset, zone } from "./words.js";

/** So many milliseconds after the last event, the lanes have been drawn to their end. */
const SETTLED_MS = 5000;
/** Below these widths the picture has the layout for phones, and the logs stand below the vote. */
const NARROW = 560;
const STACKED = 900;
/** A vote with more messages takes the whole width. */
const BESIDE = 18;
/** The gap between the vote and the logs, as in picture.css. */
const GAP = 36;
/** A click so near to an incident opens it. */
const NEAR_PX = 10;
/** The marks of so many milliseconds before an incident belong to its story. */
const MARKS_MS = 3000;

function frameOf(width, nodes) {
  const names = Math.max(...nodes.map(({ id }) => widthOf(id, true)));
  const isNarrow = width < NARROW;
  return { width, isNarrow, left: isNarrow ? 0 : Math.round(Math.min(Math.max(names + 14, 92), 150)) };
}

/** The headline of a moment without an incident. */
function calmHeadline({ scene, leaders }, moment) {
  if (scene.nodes.every(({ events }) => events === null)) {
    return { title: "No event history is available", facts: [] };
  }
  const at = moment ?? scene.now;
  const reign = leaders.findLast(({ from, until }) => from <= at && at < until);
  const leads = moment === null ? "leads" : "led";
  const title = reign === undefined ? "No leader is known" : `${reign.leader} ${leads} term ${reign.term}`;
  if (moment !== null)
    return {
      title: `${title} at ${clock(moment, scene)}`,
      facts: ["“Earlier” and “Later” lead to the incidents around this moment"],
    };
  return { title, facts: reign === undefined ? [] : [`since ${clock(reign.from, scene)}`] };
}

/** Says how far back the nodes of a real cluster remember. A node forgets all when it restarts. */
function limitsOf({ scene, past }) {
  if (!scene.wall || past.events.length === 0) return "";
  return `The event history starts at ${clock(past.events[0].at, scene)}. Times are in ${zone(scene.now)}.`;
}

function tableOf(incident, scene) {
  const time = (at) =>
    at === null
      ? ["td", {}, "not recorded"]
      : ["td", { "data-at": at.toFixed(3) }, offset(at - incident.began, true)];
  const row = ({ kind, from, to, text, sent, arrives }) => {
    return [
      "tr",
      { "data-kind": kind, "data-from": from, "data-to": to },
      ["td", {}, `${from} ${text}`],
      time(sent),
      time(arrives),
    ];
  };
  const head = [
    "thead",
    {},
    ["tr", {}, ...["Message", "Sent", "Arrived"].map((name) => ["th", { scope: "col" }, name])],
  ];
  const caption = ["caption", {}, `Times are relative to ${clock(incident.began, scene, "ms")}`];
  return ["table", { class: "listing" }, caption, head, ["tbody", {}, ...messagesIn(incident).map(row)]];
}

export class Picture {
  #root;
  #parts;
  #isLive;
  #onChoose;
  #width = 0;
  #scene = null;
  #known = { signature: null };
  /** The user's choice: `{ id }` of an incident, `{ moment }`, or null. */
  #choice = null;
  /** The last step that is shown; null for all. */
  #step = null;
  #incident = null;
  #strip = null;
  /** All that the last drawing depended on, except for the logs. */
  #drawn = null;
  #logsWidth = 0;
  /** The labels of entries that were seen uncommitted. */
  #labels = new Map();

  /**
   * Builds the picture in an element. With `live`, it shows the present until the user opens an incident.
   * `onChoose(at)` gets the argument with which `open` shows what the user has chosen.
   */
  constructor(root, { live = false, onChoose = () => {} } = {}) {
    this.#onChoose = onChoose;
    this.#root = root;
    this.#isLive = live;
    this.#parts = this.#build();
    new ResizeObserver(() => {
      if (root.clientWidth === this.#width) return;
      this.#width = root.clientWidth;
      // Drawing changes the height, which must not happen while sizes are reported.
      requestAnimationFrame(() => this.#draw());
    }).observe(root);
  }

  /** Shows a scene. Its past is worked out again only if it has changed. */
  show(scene) {
    this.#scene = scene;
    const signature = signatureOf(scene.nodes);
    if (signature !== this.#known.signature) {
      const past = pastOf(scene.nodes);
      const incidents = incidentsOf(past);
      this.#known = { signature, past, incidents, leaders: leadersOf(past, incidents) };
    }
    rememberOpen(this.#labels, scene.nodes);
    this.#draw();
  }

  /** Shows the incident at a time, or else that moment. With null, it shows the latest again. */
  open(at, near = 1) {
    this.#choice = at === null ? null : this.#choiceAt(at, near);
    this.#step = null;
    this.#draw();
  }

  #choiceAt(at, near) {
    // An incident may begin during an election.
    const begun = this.#known.incidents?.find(({ began }) => Math.abs(began - at) < SLACK);
    if (begun !== undefined) return { id: begun.id };
    const distance = ({ isElection, began, won, signs }) => {
      if (isElection && at >= began && at <= (won?.from ?? Infinity)) return 0;
      const times = [began, won?.from ?? began, ...signs.map((sign) => sign.at)];
      return Math.min(...times.map((time) => Math.abs(time - at)));
    };
    const nearest = this.#known.incidents?.toSorted((one, other) => distance(one) - distance(other))[0];
    return nearest !== undefined && distance(nearest) <= near ? { id: nearest.id } : { moment: at };
  }

  #choose(choice, step = null) {
    this.#choice = choice;
    this.#step = step;
    this.#draw();
    this.#onChoose(choice === null ? null : (choice.moment ?? this.#incident.began));
  }

  #build() {
    const button = (name, click) => h("button", { type: "button", "data-repeats": true, on: { click } }, name);
    const stepTo = (step) => this.#choose({ id: this.#incident.id }, step);
    const parts = {
      title: h("h3", { class: "headline" }),
      facts: h("p", { class: "subline" }),
      limits: h("p", { class: "limits" }),
      earlier: button("Earlier", () => this.#turn(-1)),
      later: button("Later", () => this.#turn(1)),
      latest: button(this.#isLive ? "Live" : "Latest", () => this.#choose(null)),
      hour: h("div", {
        class: "hour",
        role: "slider",
        tabindex: 0,
        "aria-label": "Moment",
        "aria-valuemin": 0,
        "aria-valuemax": 100,
      }),
      slider: h("input", {
        type: "range",
        min: 1,
        on: { input: ({ target }) => stepTo(Number(target.value)) },
      }),
      steps: h("ol", { class: "steps" }),
    };
    for (const name of ["upper", "lanes", "lower", "figures", "ballot", "logs", "table"])
      parts[name] = h("div", { class: name });
    parts.told = h("h3");
    parts.messages = h("details", {}, h("summary", {}, "All messages, as a table"), parts.table);
    const stepper = h("label", {}, "Step by step", parts.slider);
    parts.story = h(
      "div",
      { class: "story" },
      h("div", { class: "story-head" }, parts.told, stepper),
      parts.steps,
      parts.messages,
    );
    parts.close = h("div", { class: "close" }, parts.ballot, parts.logs);
    parts.hour.addEventListener("click", (event) => this.#point(event));
    parts.hour.addEventListener("keydown", (event) => this.#press(event));
    parts.steps.addEventListener(
      "click",
      ({ target }) => target.closest("li") && stepTo(Number(target.closest("li").dataset.step)),
    );
    const turns = h(
      "div",
      { class: "turns", role: "group", "aria-label": "Incidents" },
      parts.earlier,
      parts.later,
      parts.latest,
    );
    const heading = h("div", {}, parts.title, parts.facts, parts.limits);
    const head = h("div", { class: "picture-head" }, heading, turns);
    this.#root.classList.add("picture");
    this.#root.replaceChildren(
      head,
      parts.hour,
      parts.upper,
      parts.figures,
      parts.lanes,
      parts.lower,
      parts.close,
      parts.story,
    );
    return parts;
  }

  /** The incident before (-1) or after (1) the one that is shown. */
  #neighbour(direction) {
    const { incidents = [] } = this.#known;
    const at =
      this.#choice?.moment ?? (this.#isLive && this.#choice === null ? Infinity : this.#incident?.began);
    return direction < 0
      ? incidents.findLast(({ began }) => began < at)
      : incidents.find(({ began }) => began > at);
  }

  #turn(direction) {
    const incident = this.#neighbour(direction);
    if (incident !== undefined) this.#choose({ id: incident.id });
  }

  #point({ clientX }) {
    if (this.#strip === null) return;
    const { at, from } = this.#strip;
    const moment = at(clientX - this.#parts.hour.getBoundingClientRect().left);
    if (moment >= from) this.#choose(this.#choiceAt(Math.min(moment, this.#scene.now), at(NEAR_PX) - at(0)));
  }

  #press(event) {
    if (this.#strip === null) return;
    const { from, to } = this.#strip;
    const stride = (to - from) / 60;
    const move = {
      ArrowLeft: -1,
      ArrowDown: -1,
      ArrowRight: 1,
      ArrowUp: 1,
      PageDown: -10,
      PageUp: 10,
      Home: -60,
      End: 60,
    }[event.key];
    if (move === undefined) return;
    event.preventDefault();
    const at = this.#choice?.moment ?? this.#incident?.began ?? this.#scene.now;
    this.#choose({ moment: Math.min(Math.max(at + move * stride, from), this.#scene.now) });
  }

  /** All that the parts draw from. */
  #view() {
    const scene = this.#scene;
    const { incidents } = this.#known;
    const chosen = incidents.find(({ id }) => id === this.#choice?.id);
    if (chosen === undefined && this.#choice?.id !== undefined) this.#choice = null;
    if (this.#choice === null) this.#step = null;
    const latest = this.#isLive ? (incidents.at(-1) ?? null) : latestOf(incidents);
    this.#incident = this.#choice === null ? latest : (chosen ?? null);
    // A leader that has left the cluster keeps its lane.
    const absent = this.#incident?.node && !scene.nodes.some(({ id }) => id === this.#incident.node);
    const nodes = absent
      ? [...scene.nodes, { id: this.#incident.node, state: "unknown", events: null }]
      : scene.nodes;
    return { ...this.#known, scene, nodes, frame: frameOf(this.#width, nodes) };
  }

  #draw() {
    if (this.#scene === null || this.#scene.nodes.length === 0 || this.#width === 0) return;
    const view = this.#view();
    const { scene, past, signature } = view;
    const isSettled = scene.wall && !this.#isLive && !(scene.now - past.events.at(-1)?.at < SETTLED_MS);
    const inputs = JSON.stringify([signature, this.#width, this.#choice, this.#step, rangeOf(scene, past)]);
    if (!isSettled || inputs !== this.#drawn) this.#drawPast(view);
    this.#drawn = isSettled ? inputs : null;
    drawLogs(this.#parts.logs, view, this.#logsWidth, this.#labels);
  }

  #drawPast(view) {
    const parts = this.#parts;
    const { scene, past, frame } = view;
    const incident = this.#incident;
    const moment = this.#choice?.moment ?? null;
    const isPresent = this.#isLive && this.#choice === null;
    const steps = incident === null ? [] : stepsOf(past, incident, this.#marksOf(incident));
    const shown = Math.min(this.#step ?? steps.length, steps.length);
    const isStepping = shown < steps.length;
    const telling = {
      incident,
      steps: steps.slice(0, shown),
      upTo: isStepping ? steps[shown - 1].at : scene.now,
      isStepping,
    };
    const chosen = isPresent ? scene.now : (moment ?? incident?.began ?? null);
    this.#strip = drawHour(parts.hour, view, chosen);
    this.#drawHead(view, isPresent ? null : incident, chosen);
    const hasLanes = isPresent || incident !== null;
    const x = hasLanes
      ? drawLanes(parts.lanes, view, { ...telling, story: steps, incident: isPresent ? null : incident })
      : paint(parts.lanes);
    const whole = [frame.left, frame.width];
    const spot = this.#strip.x(chosen);
    paint(
      parts.upper,
      hasLanes && chosen >= this.#strip.from ? lens(frame.width, [spot, spot], whole) : null,
    );
    paint(parts.figures, moment === null ? null : figuresAt(scene.nodes, moment));
    this.#drawClose(view, telling, isPresent ? null : x);
    this.#drawStory(view, steps, shown, isPresent);
  }

  #marksOf(incident) {
    const { incidents } = this.#known;
    const next =
      incidents.find(({ began, isElection }) => isElection && began > incident.began)?.began ?? Infinity;
    const end = Math.max(incident.won?.from ?? 0, ...incident.signs.map(({ at }) => at));
    const before = incidents.findLast(({ won }) => won && won.from < incident.began)?.won.from ?? -Infinity;
    const from = Math.max(incident.began - MARKS_MS, before);
    return (this.#scene.marks ?? []).filter(({ at }) => at >= from && at <= (incident.isOver ? end : next));
  }

  #drawHead(view, incident, chosen) {
    const { title, facts, limits, earlier, later, latest, hour } = this.#parts;
    const { scene, leaders } = view;
    const headline =
      incident === null
        ? calmHeadline(view, this.#choice?.moment ?? null)
        : headlineOf(incident, leaders, scene);
    text(title, headline.title);
    text(facts, headline.facts.join(" · "));
    text(limits, limitsOf(view));
    attribute(this.#root, "data-cause", incident?.cause ?? "");
    attribute(earlier, "aria-disabled", String(this.#neighbour(-1) === undefined));
    attribute(later, "aria-disabled", String(this.#neighbour(1) === undefined));
    attribute(latest, "aria-disabled", String(this.#choice === null));
    const { from, to } = this.#strip;
    attribute(
      hour,
      "aria-valuenow",
      String(Math.max(0, Math.round((100 * ((chosen ?? to) - from)) / (to - from)))),
    );
    attribute(hour, "aria-valuetext", headline.title);
  }

  /** Draws the vote, and leaves room for the logs. `x` places a time in the lanes above, if they show the vote. */
  #drawClose(view, telling, x) {
    const { close, ballot: element, lower } = this.#parts;
    const { past, frame } = view;
    const { incident, upTo } = telling;
    // While the user steps through an incident, the vote keeps its place before it has begun.
    const ballot =
      incident === null
        ? null
        : (ballotOf(past, incident, upTo) ?? ballotOf(past, incident, incident.attempts[0]?.at));
    const isWorthIt = ballot !== null && ballot.messages.length > 0;
    const isBeside = isWorthIt && frame.width >= STACKED && ballot.messages.length <= BESIDE;
    const width = isBeside ? Math.floor((frame.width - GAP) / 2) : frame.width;
    attribute(close, "data-beside", String(isBeside));
    if (isWorthIt) drawBallot(element, view, { ...frame, width }, ballot, telling);
    else paint(element);
    paint(
      lower,
      isWorthIt && x ? lens(frame.width, [x(ballot.from), x(ballot.to)], [frame.left, width]) : null,
    );
    this.#logsWidth = width;
  }

  #drawStory({ scene, leaders }, steps, shown, isPresent) {
    const { story, told, slider, steps: list, messages, table } = this.#parts;
    const incident = this.#incident;
    hidden(story, steps.length === 0);
    if (steps.length === 0) return;
    text(told, isPresent ? headlineOf(incident, leaders, scene).title : "What happened");
    attribute(slider, "max", String(steps.length));
    if (slider.value !== String(shown)) slider.value = shown;
    attribute(slider, "aria-valuetext", `Step ${shown} of ${steps.length}: ${steps[shown - 1].text}`);
    const item = ({ at, text }, position) => {
      const attributes = {
        "data-step": position + 1,
        "data-at": at.toFixed(3),
        "data-later": position >= shown,
      };
      const isFine = at <= (incident.won?.committed ?? incident.won?.from ?? incident.began + 1000);
      return ["li", attributes, ["b", {}, offset(at - incident.began, isFine)], ` ${text}`];
    };
    paint(list, ...steps.map(item));
    hidden(
      messages,
      incident.attempts.every(({ pre, vote }) => (vote ?? pre).requests.length === 0),
    );
    paint(table, tableOf(incident, scene));
  }
}

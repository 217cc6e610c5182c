// Keeps the time of the page: plays, pauses and seeks, and loads the part of the run that it needs.

import { filmOf } from "./engine.js";
import { between, endOf, isRoutine } from "./film.js";

/** The speeds of "auto": while messages that matter travel, and otherwise. */
const SLOW = 1 / 160;
const QUICK = 1 / 8;
/** The longest real time that the way to a tour's next stop takes, in microseconds. */
const LONGEST_RIDE = 6_000_000;

const millis = (at) => (at / 1000).toFixed(3);
const partsOf = (link) => link.split("&").filter((part) => part !== "");

export class Player {
  /** The film and what is known about it; null while a link cannot be shown. */
  take = null;
  now = 0;
  isPlaying = false;
  /** "auto", or simulated time by real time. */
  speed = "auto";
  /** The file that the user has opened. */
  file = undefined;
  problem = null;
  /** How many films are being loaded. Time stands still meanwhile. */
  loading = 0;
  #link = "";
  #wanted = 0;
  #goal = Infinity;
  #haste = 1;
  #lastFrame = 0;
  #frame = 0;
  #work = Promise.resolve();
  #onChange;

  constructor(onChange) {
    this.#onChange = onChange;
  }

  /** The link of this moment. */
  get link() {
    return `${this.#link}&at=${millis(this.now)}`;
  }

  /** Shows a link at the moment that it names, or else at the one that matters. */
  open(link) {
    this.pause();
    return this.#queue(async () => {
      if (!(await this.#load(link))) {
        this.take = null;
        return;
      }
      const { about, film } = this.take;
      const named = partsOf(link).find((part) => part.startsWith("at="));
      const opens = about.tour?.stops[0].at ?? Math.max(about.opens, about.begin);
      const wanted = this.#within(named === undefined ? opens : Math.round(Number(named.slice(3)) * 1000));
      this.now = wanted;
      if (wanted < film.from || wanted > film.until) await this.#load(this.link);
    });
  }

  /** Does something now, such as `kill:n1`. Later actions of the run are dropped. */
  act(action) {
    return this.#queue(async () => {
      if (this.take === null) return;
      const parts = partsOf(this.take.about.link);
      const acts = parts.find((part) => part.startsWith("do="))?.slice(3).split(",") ?? [];
      const past = acts.filter((act) => Math.round(parseFloat(act) * 1000) <= this.now);
      const done = `do=${[...past, `${millis(this.now)}:${action}`].join(",")}`;
      this.#goal = Infinity;
      this.#haste = 1;
      await this.#load([...parts.filter((part) => !part.startsWith("do=")), done, `at=${millis(this.now)}`].join("&"));
    });
  }

  /** Pauses at a moment. */
  jumpTo(at) {
    this.isPlaying = false;
    cancelAnimationFrame(this.#frame);
    this.seek(at);
  }

  seek(at) {
    const wanted = this.#within(Math.round(at));
    const isThere = () => wanted >= this.take.film.from && wanted <= this.take.film.until;
    if (this.loading === 0 && isThere()) {
      this.now = wanted;
      return this.#onChange();
    }
    this.#wanted = wanted;
    return this.#queue(async () => {
      // A slider that is dragged asks for many moments, of which only the last one counts.
      if (this.take === null || this.#wanted !== wanted) return;
      if (isThere() || await this.#load(`${this.#link}&at=${millis(wanted)}`)) this.now = wanted;
    });
  }

  /** Plays until `goal`, faster if the way is long, or without one until the run ends. */
  play(goal = Infinity) {
    this.#goal = goal;
    this.#haste = goal === Infinity ? 1 : Math.max(1, this.#rideTo(goal) / LONGEST_RIDE);
    this.isPlaying = true;
    this.#lastFrame = performance.now();
    cancelAnimationFrame(this.#frame);
    this.#frame = requestAnimationFrame(() => this.#tick());
    this.#onChange();
  }

  pause() {
    this.isPlaying = false;
    cancelAnimationFrame(this.#frame);
    this.#onChange();
  }

  #within(at) {
    const { about, film } = this.take;
    return Math.min(Math.max(at, about.saved ? film.from : about.begin), about.end);
  }

  #tick() {
    const time = performance.now();
    // A hidden page gets no frames, and must not leap ahead afterwards.
    const passed = Math.min(time - this.#lastFrame, 100) * 1000;
    this.#lastFrame = time;
    this.#frame = requestAnimationFrame(() => this.#tick());
    if (this.loading > 0) return;
    const end = Math.min(this.#goal, this.take.about.end);
    const next = Math.min(end, Math.round(this.#after(this.now, passed * this.#haste)));
    if (next === end) this.jumpTo(end);
    else this.seek(next);
  }

  /** The simulated time after so much real time. */
  #after(now, real) {
    if (this.speed !== "auto") return now + Math.max(1, real * Number(this.speed));
    const reach = now + Math.max(1, real * QUICK);
    const near = between(this.take.film.messages, now - 10_000, reach);
    const first = near.find((message) => !isRoutine(message) && endOf(message) > now);
    if (first === undefined) return reach;
    return first.at > now ? first.at : now + Math.max(1, real * SLOW);
  }

  /** How much real time the way to `goal` takes. */
  #rideTo(goal) {
    let real = 0;
    for (let now = this.now; now < goal; now = this.#after(now, 50_000)) real += 50_000;
    return real;
  }

  /** Loads one film after the other, so that the last wish wins. */
  #queue(work) {
    this.loading += 1;
    this.#onChange();
    this.#work = this.#work.then(work).catch(reportError).then(() => {
      this.loading -= 1;
      this.#onChange();
    });
    return this.#work;
  }

  async #load(link) {
    const needsFile = partsOf(link).some((part) => part === "file" || part.startsWith("bug="));
    const answer = await filmOf(link, needsFile ? this.file : undefined);
    this.problem = answer.error ?? null;
    if (this.problem !== null) {
      this.pause();
      return false;
    }
    this.take = answer;
    this.#link = answer.about.tour ? `tour=${answer.about.tour.name}` : answer.about.link;
    return true;
  }
}

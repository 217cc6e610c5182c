// Shows the text of a tour, or what there is to know about a seed or a recording.

import { attribute, byId, fill, h, hidden, text } from "./dashboard/dom.js";
import { seconds } from "./film.js";

const links = [...byId("tours").querySelectorAll("a")];
const isCalm = matchMedia("(prefers-reduced-motion: reduce)");

/** Turns paragraphs with `**` around stressed words into elements. */
const prose = (source) => source.split("\n\n").map((paragraph) =>
  h("p", {}, ...paragraph.split("**").map((part, place) => (place % 2 ? h("strong", {}, part) : part))));

/** The stop that the run is at, or on its way to. */
const placeOf = ({ take, now }) => take.about.tour.stops.findIndex((stop) => stop.at >= now);
const linkOf = ({ about }) => links.find((link) => (about.tour ? link.hash === `#tour=${about.tour.name}` : about.kind === "play" && link === links.at(-1)));

export function connectGuide(player) {
  byId("guide-next").addEventListener("click", () => {
    const { stops } = player.take.about.tour;
    const place = placeOf(player);
    const stop = stops[place + 1];
    if (stop === undefined && player.now === stops[place].at) {
      location.hash = links[links.indexOf(linkOf(player.take)) + 1].hash;
    } else if (stop === undefined || isCalm.matches) {
      player.jumpTo((stop ?? stops[place]).at);
    } else {
      player.seek(stops[place].at + 1);
      player.play(stop.at);
    }
  });
  byId("guide-back").addEventListener("click", () => {
    player.jumpTo(player.take.about.tour.stops[Math.max(0, placeOf(player) - 1)].at);
  });
  byId("finding-go").addEventListener("click", () => {
    player.jumpTo(player.take.about.opens);
  });
}

/** On a phone, the guide covers the lower part of the screen, and scrolls if its text is long. */
function scrollToStop(place) {
  byId("guide").scrollTop = 0;
  if (place > 0 && getComputedStyle(byId("guide")).position === "sticky") {
    document.querySelector(".transport").scrollIntoView();
  }
}

function showTour(player) {
  const { stops, question } = player.take.about.tour;
  const place = placeOf(player);
  const stop = stops[place];
  const isLast = place === stops.length - 1;
  const isFinal = linkOf(player.take) === links.at(-2);
  byId("guide").dataset.arrived = player.now === stop.at;
  text(byId("guide-place"), `${place + 1} of ${stops.length}${player.isPlaying ? " · playing" : ""}`);
  if (byId("guide-title").textContent !== stop.title) scrollToStop(place);
  text(byId("guide-title"), stop.title);
  fill(byId("guide-text"), stop.text, prose);
  attribute(byId("guide-back"), "aria-disabled", String(place === 0));
  text(byId("guide-next"), isLast && player.now === stop.at ? (isFinal ? "Free play" : "Next tour") : "Next");
  hidden(byId("question"), !isLast);
  if (!isLast) byId("answer").open = false;
  text(byId("question-title"), question.title);
  fill(byId("answer-text"), question.text, prose);
}

function findingOf({ about, film }) {
  const seed = new URLSearchParams(about.link).get("run");
  const bug = new URLSearchParams(about.link).get("bug");
  if (about.broken) {
    const { property, rule, message, event } = about.broken;
    // Some checks append the values that they have compared.
    const [said] = message.replace(`${property}: `, "").split("\n  left: ");
    return {
      title: event ? `${property} was violated at ${seconds(about.end)}` : `${property} does not hold`,
      text: [
        seed && `This is seed ${seed} of raft-sim${bug ? `, with the injected bug ${bug}` : ""}.`,
        `**The rule:** ${rule}`,
        `**The violation:** ${said.length > 600 ? `${said.slice(0, 600)}…` : said}`,
        event && `**The last event** went to ${event}.`,
        event ? "“Step back” shows the preceding events." : "This check looks at the whole run after its end, so the cause lies earlier.",
      ],
    };
  }
  if (about.kind === "run") {
    return { title: `Seed ${seed} passes`, text: ["Faults are injected at random while clients write and read. All checks hold to the end."] };
  }
  return {
    title: `The recording of ${film.servers[0]?.id ?? "a node"}`,
    text: [
      "The node's own code has replayed it. Times are relative to the node's start. Of the other servers, it has only their messages.",
      `It opens at **${seconds(about.opens)}**: the last change of its role or leader, or disk fault. Without any, it is the end.`,
    ],
  };
}

export function showGuide(player) {
  const { about } = player.take;
  for (const link of links) attribute(link, "aria-current", link === linkOf(player.take) ? "page" : "false");
  hidden(byId("guide"), !about.tour);
  if (about.tour) showTour(player);
  const hasFinding = about.broken !== null || ["run", "recording"].includes(about.kind);
  hidden(byId("finding"), !hasFinding);
  if (!hasFinding) return;
  const finding = findingOf(player.take);
  byId("finding").dataset.broken = about.broken !== null;
  text(byId("finding-title"), finding.title);
  fill(byId("finding-text"), finding.text.filter(Boolean).join("\n\n"), prose);
  hidden(byId("finding-go"), about.kind === "run" && !about.broken);
}

// Makes whole events of the stream's changes (see changes.rs). What has not changed stays the same object.

/** As many as a node keeps. */
const MOST_EVENTS = 512;
const MOST_SAMPLES = 360;
/** How many earlier runs of a member the page remembers. */
const MOST_RUNS = 8;

export class Patches {
  #frame = null;
  /** By a member's address: the head that the stream sent last, its whole history, and those of its earlier runs. */
  #known = new Map();

  /** Returns the whole event. A stream without `?changes` sends it as it is, without histories. */
  take(name, data) {
    this.#frame = name === "changes" ? patched(this.#frame, data.patch) : { now_us: Date.now() * 1000, ...data };
    const members = this.#frame.members.map((member, at) => {
      const { history, earlier } = this.#remember(member.address, member.history ?? null, data.notes?.[at]);
      // A run learns the ID of its cluster after its start, and then keeps it.
      if (history !== null) history.clusterId ??= member.status?.cluster_id;
      return { ...member, history, earlier };
    });
    return { ...this.#frame, members };
  }

  #remember(address, head, notes) {
    const known = this.#known.get(address) ?? { head: null, history: null, earlier: [] };
    // A member that is down keeps its history, even if the stream now comes from a node that never saw it.
    if (head === null || (head === known.head && notes === undefined)) return known;
    const same = known.history?.run === head.run ? known.history : null;
    const earlier = same !== null || known.history === null ? known.earlier : [...known.earlier, known.history].slice(-MOST_RUNS);
    const events = merged(same?.events, notes?.events, "id", MOST_EVENTS);
    const samples = merged(same?.samples, notes?.samples, "seq", MOST_SAMPLES);
    const now = { head, history: { ...head, events, samples, clusterId: same?.clusterId }, earlier };
    this.#known.set(address, now);
    return now;
  }
}

function patched(value, patch) {
  if (Array.isArray(patch)) return patch[0];
  const part = (name, old) => (Object.hasOwn(patch, name) ? patched(old, patch[name]) : old);
  if (Array.isArray(value)) return value.map((old, at) => part(at, old));
  return Object.fromEntries(Object.entries(value).map(([name, old]) => [name, part(name, old)]));
}

/** Adds events or samples. One with a known identity replaces the earlier one. */
function merged(known = [], more = [], identity, most) {
  if (more.length === 0) return known;
  const replaced = new Set(more.map((item) => item[identity]));
  return [...known.filter((item) => !replaced.has(item[identity])), ...more].sort((a, b) => a.seq - b.seq).slice(-most);
}

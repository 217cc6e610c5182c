// Works out what each node was doing when: its roles, its outages and its election timers.

const ROLES = { pre_candidate: "standing", candidate: "standing", leader: "believing" };

/** The state that an event of a node begins; undefined if the state stays. */
function stateAfter({ kind, role }) {
  if (kind === "following") return "following";
  if (kind === "role") return ROLES[role] ?? "waiting";
  return { started: "waiting", failed: "down" }[kind];
}

/**
 * The spans of a node, each with `state`, `from`, `to` and `term`; later ones cover earlier ones. A leader is
 * "believing" for as long as it thinks that it leads, and "leading" while the cluster follows it.
 */
export function spansOf(node, past, leaders) {
  const signs = past.signs.filter(({ subject }) => subject === node.id);
  const own = past.events.filter((event) => event.node === node.id);
  const changes = [
    ...own.map((event) => ({ at: event.at, term: event.term, state: stateAfter(event) })),
    ...signs.filter(({ sign }) => sign === "died").map(({ at }) => ({ at, state: "down" })),
    ...signs.filter(({ sign }) => sign === "started").map(({ at }) => ({ at, state: "waiting" })),
  ]
    .filter(({ state }) => state !== undefined)
    .sort((one, other) => one.at - other.at);
  const roles = changes.map(({ at, term, state }, position) => ({
    state,
    term,
    from: at,
    to: changes[position + 1]?.at ?? Infinity,
  }));
  const reigns = leaders.filter(({ leader }) => leader === node.id);
  // The history of a node that does not answer has no end, so it does not show what the node believes.
  const isMute = ["silent", "down", "unknown", "refused"].includes(node.state);
  const last = roles.at(-1);
  if (isMute && last?.state === "believing") last.state = "unknown";
  return [
    ...roles,
    ...reigns.map(({ term, from, until }) => ({ state: "leading", term, from, to: until })),
    ...signs
      .filter(({ sign }) => sign === "paused")
      .map(({ since, at }) => ({ state: "paused", from: since, to: at })),
  ];
}

/** Whether an event ends a timer without setting one that is known. */
function endsTimer({ kind, role, process_died }, hasBeats) {
  if (kind === "following") return !hasBeats;
  return (
    ["started", "crashed"].includes(kind) || role === "leader" || (kind === "disconnected" && process_died)
  );
}

/**
 * Whether a node follows a leader at the time of one of its events, such as a vote that it sends after the
 * election is decided. Heartbeats then reset the timer, but a history has only a leader's last ones.
 * @param {object[]} own The node's events, in order.
 * @param {{ at: number, term: number }} event
 * @returns {boolean}
 */
function hasLeaderAt(own, { at, term }) {
  const last = own.findLast((other) => other.at <= at && (other.kind === "heard" || stateAfter(other) !== undefined));
  return last?.kind === "following" && last.term === term;
}

/**
 * The election timers of a node, each set at `from`, and ended or set again at `to`, which is at most its
 * `deadline`.
 */
export function timersOf(node, past, scene) {
  const own = past.events.filter((event) => event.node === node.id);
  const live = (scene.timers ?? []).filter((timer) => timer.node === node.id);
  const beats = own.filter(({ kind }) => kind === "heard").flatMap(({ beats }) => beats);
  const noted = [...beats, ...own.filter((event) => !hasLeaderAt(own, event))].filter(
    // A simulator's timers are exact, whereas a forced timeout shifts the earlier times of a history.
    ({ at, timer }) => typeof timer === "number" && at < (live[0]?.at ?? Infinity),
  );
  const resets = [...noted.map(({ at, timer }) => ({ at, deadline: timer })), ...live].sort(
    (a, b) => a.at - b.at,
  );
  const leaderAt = (at) => past.reigns.findLast(({ from }) => from <= at)?.leader;
  const isEnd = (event) => {
    if (event.kind === "disconnected" && event.peer !== leaderAt(event.at)) return false;
    return endsTimer(
      event,
      resets.some(({ at }) => at === event.at),
    );
  };
  const deaths = past.signs.filter(({ sign, subject }) => sign === "died" && subject === node.id);
  const ends = [...own.filter(isEnd), ...deaths].map(({ at }) => at).sort((one, other) => one - other);
  return resets.map(({ at, deadline }, position) => {
    const next = resets[position + 1];
    const to = Math.min(deadline, next?.at ?? Infinity, ends.find((end) => end > at) ?? Infinity);
    const isHeartbeat = beats.some((beat) => beat.at === at);
    const isLast = isHeartbeat && !beats.some((beat) => beat.at > at && beat.at <= to + 0.01);
    return { from: at, to, deadline, isHeartbeat, isLast };
  });
}

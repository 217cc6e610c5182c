// Times, numbers and lists in words.

/** A duration in milliseconds, with two or three digits. */
export function lasting(ms) {
  if (ms < 0.995) return `${ms.toFixed(ms < 0.095 && ms > 0 ? 2 : 1)} ms`;
  if (ms < 9.95) return `${ms.toFixed(1)} ms`;
  if (ms < 999.5) return `${Math.round(ms)} ms`;
  if (ms < 9950) return `${(ms / 1000).toFixed(1)} s`;
  if (ms < 119_500) return `${Math.round(ms / 1000)} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`;
}

/** The length of an outage, with the digits that `raft-server client history` gives it. */
export const downtime = (ms) => (ms >= 1000 && ms < 120_000 ? `${(ms / 1000).toFixed(1)} s` : lasting(ms));

/** A time relative to the beginning of an incident. `isFine` keeps the tenths of a millisecond. */
export function offset(ms, isFine = false) {
  const size = Math.abs(ms);
  if (size < 0.05) return "0 ms";
  const amount = isFine && size < 10_000 ? `${size.toFixed(1)} ms` : lasting(size).replace(".0 ms", " ms");
  return `${ms < 0 ? "−" : "+"}${amount}`;
}

const digits = (value, count) => String(value).padStart(count, "0");

/** A time of a scene. A time of day has its date unless it is today's. `unit` is "min", "s" or "ms". */
export function clock(at, { wall, now }, unit = "s") {
  if (!wall) return `${unit === "min" ? Number((at / 1000).toFixed(2)) : (at / 1000).toFixed(3)} s`;
  const time = new Date(at);
  const isToday = time.toDateString() === new Date(now).toDateString();
  const date = isToday ? "" : `${time.toLocaleDateString("en-GB", { day: "numeric", month: "short" })}, `;
  const minute = `${date}${digits(time.getHours(), 2)}:${digits(time.getMinutes(), 2)}`;
  const second = `${minute}:${digits(time.getSeconds(), 2)}`;
  return { min: minute, s: second, ms: `${second}.${digits(time.getMilliseconds(), 3)}` }[unit];
}

/** The zone of the times of day, which is the browser's. */
export function zone(at) {
  const ahead = -new Date(at).getTimezoneOffset();
  if (ahead === 0) return "UTC";
  const minutes = Math.abs(ahead);
  return `UTC${ahead < 0 ? "−" : "+"}${digits(Math.floor(minutes / 60), 2)}:${digits(minutes % 60, 2)}`;
}

/** A number with its thousands set apart, and with a decimal only if it is small. */
export function amount(value) {
  const rounded = value < 10 ? Math.round(value * 10) / 10 : Math.round(value);
  return String(rounded).replace(/\B(?=(\d{3})+$)/g, "\u202f");
}

export const counted = (count, one, many = `${one}s`) => `${amount(count)} ${count === 1 ? one : many}`;

export const listed = (all) =>
  all.length < 3 ? all.join(" and ") : `${all.slice(0, -1).join(", ")} and ${all.at(-1)}`;

export const majorityOf = (voters) => Math.floor(voters / 2) + 1;

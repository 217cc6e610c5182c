// Sends an operator's request, and says what came of it.
//
// It goes to the page's own server, and only once: nodes accept no such request from the pages of others.

import { Refused } from "./api.js";
import { h } from "./dom.js";
import { credentials } from "./login.js";
import { HERE } from "./place.js";

/** How long a node may work on a change, and on a snapshot. */
const CHANGE_MS = 60_000;
const SNAPSHOT_MS = 600_000;
/** How long the browser may take to begin saving a file. */
const SAVING_MS = 60_000;

const outcome = (level, title, ...lines) => ({ level, title, lines, actions: [] });

/** Carries out a plan. Returns an outcome, as changes.js describes it. `signal` cancels a download. */
export async function carryOut({ request, done }, signal) {
  const { method, path, body, query, file, isLong } = request;
  const search = new URLSearchParams({ ...query, timeout_ms: String(isLong ? SNAPSHOT_MS : CHANGE_MS) });
  const headers = { ...credentials(), ...(body && { "Content-Type": "application/json" }) };
  let answer;
  try {
    const response = await fetch(`${HERE}${path}?${search}`, {
      method, headers, body: body && JSON.stringify(body), signal, cache: "no-store", credentials: "omit", referrerPolicy: "no-referrer",
    });
    if (!response.ok) return refusal(new Refused({ status: response.status, text: await response.text() }), method);
    // A backup that breaks off throws here, so a part of one is never saved.
    answer = await (file ? response.blob() : response.json());
  } catch {
    if (signal.aborted) return outcome("missing", "The download was cancelled", "Nothing was saved.");
    const effect = file ? "Nothing was saved." : "The cluster may or may not have received the request: check the Members view.";
    return outcome(file ? "error" : "unsure", "The request got no response", effect, "Use the command, or open the page of another member.");
  }
  if (file) save(answer, file);
  return outcome("done", done(answer));
}

function refusal(error, method) {
  if (error.status === 504 && method !== "GET") {
    return { ...outcome("unsure", "Still in progress", "The cluster may still finish it. Retry to continue waiting."), isTimeout: true };
  }
  return outcome("error", error.message, error.detail);
}

function save(blob, name) {
  const url = URL.createObjectURL(blob);
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), SAVING_MS);
}

// Gets films from `raft-server playground`. The static playground has packaging/wasm/engine.js in place of this file.

const PLACE = "raft-playground-secret";

/** With it, the server shows the file that it was started with. */
let secret = null;

/** Moves the secret out of the printed URL, so that copied links do not contain it. */
function takeSecret() {
  const found = /^#secret=([0-9a-f]{32})/.exec(location.hash);
  if (found !== null) {
    secret = found[1];
    history.replaceState(null, "", "#file");
  }
  try {
    secret ??= sessionStorage.getItem(PLACE);
    if (secret !== null) sessionStorage.setItem(PLACE, secret);
  } catch { /* The secret lasts as long as the page. */ }
}

// Both run before main.js reads the address.
takeSecret();
addEventListener("hashchange", takeSecret);

/** Returns the film of a link, or `{ error }`. `file` is the file that the user has opened, if any. */
export async function filmOf(link, file) {
  const headers = { "content-type": "application/octet-stream", ...(secret && { authorization: `Bearer ${secret}` }) };
  const request = { method: "POST", headers, body: file };
  try {
    const response = await fetch(`film?${link}`, request);
    const answer = await response.json();
    return response.ok ? answer : { error: `The server rejected the request: ${answer.detail}.` };
  } catch {
    return { error: "raft-server playground is not responding. Restart it, and retry your last action." };
  }
}

// Gets films from `raft-server playground`. The static playground has packaging/wasm/engine.js in place of this file.

/** Returns the film of a link, or `{ error }`. `file` is the file that the user has opened, if any. */
export async function filmOf(link, file) {
  const request = { method: "POST", headers: { "content-type": "application/octet-stream" }, body: file };
  try {
    const response = await fetch(`film?${link}`, request);
    const answer = await response.json();
    return response.ok ? answer : { error: `The server rejected the request: ${answer.detail}.` };
  } catch {
    return { error: "raft-server playground is not responding. Restart it, and retry your last action." };
  }
}

// The access token. The page asks for it when a node requires one, and keeps it as long as its tab is open.

import { attribute, byId, hidden, text } from "./dom.js";

const PLACE = "raft-token";
/** The tokens that a header can carry and a node accepts. */
const TOKEN = /^[!-~]{1,512}$/;

let token = read();
takeSecret();

function read() {
  try {
    return sessionStorage.getItem(PLACE);
  } catch {
    return null;
  }
}

function keep(value) {
  token = value;
  try {
    if (value === null) sessionStorage.removeItem(PLACE);
    else sessionStorage.setItem(PLACE, value);
  } catch {
    // If the browser stores nothing, the token lasts as long as the page.
  }
}

/**
 * Moves the secret out of the URL that `raft-server dashboard` has printed, so that bookmarks and links do not contain it.
 * @returns {boolean} Whether the URL had one.
 */
function takeSecret() {
  const found = /^#secret=([0-9a-f]{32})/.exec(location.hash);
  if (found === null) return false;
  keep(found[1]);
  history.replaceState(null, "", location.pathname + location.search);
  return true;
}

/** The headers with the user's token. */
export const credentials = () => (token === null ? {} : { Authorization: `Bearer ${token}` });

export class Login {
  #onToken;
  /** Whether the page has data that a node sent to an earlier token, or without one. */
  #hasData = false;

  /**
   * `onToken()` is called when there is a new token to try. `beforeLogout(logOut)` calls its argument once the page
   * has nothing to lose, so that the browser does not offer to cancel the reload.
   */
  constructor(onToken, beforeLogout) {
    this.#onToken = onToken;
    byId("login").addEventListener("submit", (event) => {
      event.preventDefault();
      this.#submit();
    });
    // A restarted dashboard has a new URL, which does not reload an open page.
    addEventListener("hashchange", () => {
      if (takeSecret()) this.#start();
    });
    byId("logout").addEventListener("click", () => beforeLogout(() => {
      keep(null);
      // So nothing that the token has shown stays in the page.
      location.reload();
    }));
    hidden(byId("logout"), token === null);
  }

  /** Asks for a token. `reason` says why the nodes refuse the present one, if there is any. */
  ask(reason) {
    this.#say(token === null ? "" : reason);
    keep(null);
    attribute(document.body, "data-login", "true");
    hidden(byId("logout"), true);
    hidden(byId("login"), false);
    byId("token").focus();
  }

  /** The nodes accept the requests of this page. */
  done() {
    this.#hasData = true;
    if (byId("login").hidden) return;
    byId("token").value = "";
    attribute(document.body, "data-login", "false");
    hidden(byId("login"), true);
    hidden(byId("logout"), token === null);
  }

  #submit() {
    const value = byId("token").value.trim();
    if (!TOKEN.test(value)) {
      this.#say(value === "" ? "Enter a token." : "Invalid token: use at most 512 ASCII characters, without spaces.");
      byId("token").focus();
      return;
    }
    this.#say("");
    keep(value);
    hidden(byId("login-status"), false);
    this.#start();
  }

  /** Each login starts with an empty page. */
  #start() {
    if (this.#hasData) location.reload();
    else this.#onToken();
  }

  #say(error) {
    text(byId("login-error"), error);
    hidden(byId("login-status"), true);
  }
}

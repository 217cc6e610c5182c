// Byte values, which is all that etcd clients store: their encodings, and what they contain.

/** Control characters other than tab and line breaks. Valid UTF-8 with one of them is treated as binary. */
const CONTROL = /[^\P{Cc}\t\n\r]/u;
/** The start of a JSON object or array. */
const JSON_START = /^\s*(\{\s*["}]|\[)/;
/** The magic number of Kubernetes' protobuf encoding. */
const KUBERNETES_MAGIC = "k8s\0";
/** The protobuf tags of fields 1 and 2, both length-delimited. */
const FIELD_TAGS = ["\n", "\u0012"];
/** A multi-byte character of UTF-8, or a single byte that needs an escape. */
const SPECIAL = /[\xc2-\xdf][\x80-\xbf]|(?!\xe0[\x80-\x9f]|\xed[\xa0-\xbf])[\xe0-\xef][\x80-\xbf]{2}|(?!\xf0[\x80-\x8f]|\xf4[\x90-\xbf])[\xf0-\xf4][\x80-\xbf]{3}|[^\t\n\r -[\]-~]/g;
/** Text is a run of at least this many printable characters, as for `strings`. */
const MIN_RUN = 4;
/** The share of text from which bytes are displayed as text. A cached word has 18%, and random data about 7%. */
const MIN_TEXT_SHARE = 1 / 6;
/** The start of a value that decides this. A listing has no more. */
const SAMPLE_BYTES = 1024;
const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

/**
 * @param {Uint8Array} data
 * @returns {string} The bytes in Base64.
 */
export function toBase64(data) {
  let binary = "";
  for (let at = 0; at < data.length; at += 8192) binary += String.fromCharCode(...data.subarray(at, at + 8192));
  return btoa(binary);
}

/**
 * @param {string} base64
 * @param {boolean} isComplete False for the start of a value, which may end within a character.
 * @returns {string | null} The bytes as text, or null if they are binary.
 */
function decodeText(base64, isComplete) {
  const binary = atob(base64);
  const data = new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at));
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data, { stream: !isComplete });
    return CONTROL.test(text) ? null : text;
  } catch {
    return null;
  }
}

/**
 * @param {string} base64 Bytes that are not valid text, such as a pickle.
 * @returns {string} The bytes for display: with `\xNN` escapes if they contain enough text, and otherwise in Base64.
 */
function readableBinary(base64) {
  const decode = (character) => decodeURIComponent(Array.from(character, (byte) => `%${HEX[byte.charCodeAt(0)]}`).join(""));
  const escaped = (binary) => binary.replace(SPECIAL, (bytes) => (bytes.length > 1 ? decode(bytes) : `\\x${HEX[bytes.charCodeAt(0)]}`));
  const start = atob(base64).slice(0, SAMPLE_BYTES);
  const runs = escaped(start).split(/\\x../).filter((run) => run.length >= MIN_RUN);
  return runs.join("").length >= MIN_TEXT_SHARE * start.length ? escaped(atob(base64)) : base64;
}

/**
 * @param {string} text
 * @returns {boolean} Whether the text is valid JSON.
 */
function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Reads the `TypeMeta` message, with which every Kubernetes protobuf value begins.
 * @param {string} base64
 * @returns {string | null} The object's kind and API version, or null for any other value.
 */
function kubernetesType(base64) {
  const binary = atob(base64.slice(0, 256));
  if (!binary.startsWith(KUBERNETES_MAGIC + FIELD_TAGS[0])) return null;
  let at = KUBERNETES_MAGIC.length + 2;
  const [apiVersion, kind] = FIELD_TAGS.map((tag) => {
    if (binary[at] !== tag) return "";
    const start = at + 2;
    at = start + binary.charCodeAt(at + 1);
    return binary.slice(start, at);
  });
  return /^[\w./-]+$/.test(apiVersion) && /^\w+$/.test(kind) ? `Kubernetes ${kind} (${apiVersion})` : null;
}

/**
 * @typedef {object} Content
 * @property {"text" | "json" | "base64"} format How to display and edit the bytes.
 * @property {string} text The bytes in that format.
 * @property {string | null} summary A description of binary data whose type is known.
 */

/**
 * @param {string} base64 A byte value.
 * @param {boolean} [isComplete] False if this is only the start of the value.
 * @returns {Content} What the value contains.
 */
export function contentOf(base64, isComplete = true) {
  const text = decodeText(base64, isComplete);
  if (text === null) return { format: "base64", text: base64, summary: kubernetesType(base64) };
  const format = JSON_START.test(text) && (!isComplete || isJson(text)) ? "json" : "text";
  return { format, text, summary: null };
}

/**
 * @param {Content} content
 * @returns {string} The content for display.
 */
export function readable({ format, text }) {
  return format === "base64" ? readableBinary(text) : text;
}

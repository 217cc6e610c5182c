// Byte values, which is all that etcd clients store: their encodings, and what they contain.

/** Control characters other than tab and line breaks. Valid UTF-8 with one of them is treated as binary. */
const CONTROL = /[^\P{Cc}\t\n\r]/u;
/** The start of a JSON object or array. */
const JSON_START = /^\s*(\{\s*["}]|\[)/;
/** The magic number of Kubernetes' protobuf encoding. */
const KUBERNETES_MAGIC = "k8s\0";
/** The protobuf tags of fields 1 and 2, both length-delimited. */
const FIELD_TAGS = ["\n", "\u0012"];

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

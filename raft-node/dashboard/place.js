// The page's own server, and the others that it may ask.

/** The address of the page. The API of its server is below it, also where a proxy serves both below a path. */
export const HERE = new URL(".", location.href).href;

const LOOPBACK = /^(localhost|127\.[\d.]+|\[::1\])$/;

/** The page of the node at an address; null where a browser cannot go there, as with `[fe80::1%eth0]:7`. */
export function pageOf(address) {
  const url = `${location.protocol}//${address}/`;
  return URL.canParse(url) ? new URL(url).href : null;
}

/**
 * Whether this page comes from the node at this address, and not through a proxy. Nodes answer only to the pages of
 * members, and a proxy's users may not reach the members at all.
 */
export function isFrom(address) {
  const page = pageOf(address);
  if (page === null || page === HERE) return page !== null;
  const [one, other] = [new URL(page), new URL(HERE)];
  return other.pathname === "/" && one.port === other.port && LOOPBACK.test(one.hostname) && LOOPBACK.test(other.hostname);
}

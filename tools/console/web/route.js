// Each view has a URL. It is in the fragment, so the console works below any path.

/** @typedef {Record<string, string | number | boolean | null | undefined>} Params */

/**
 * A query string without the empty parameters.
 * @param {Params} params
 */
export function query(params) {
  const given = Object.entries(params).filter(([, it]) => it != null && it !== "" && it !== false);
  const text = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return text && `?${text}`;
}

/**
 * @param {string[]} path
 * @param {Params} [params]
 */
export function href(path, params = {}) {
  return `#/${path.map(encodeURIComponent).join("/")}${query(params)}`;
}

export function currentRoute() {
  const [path, ...rest] = location.hash.replace(/^#\/?/, "").split("?");
  /** @param {string} part */
  const decode = (part) => {
    try {
      return decodeURIComponent(part);
    } catch {
      // Typed by hand, as in %DLQ%group.
      return part;
    }
  };
  return {
    path: path.split("/").filter(Boolean).map(decode),
    params: Object.fromEntries(new URLSearchParams(rest.join("?"))),
  };
}

// The parts that pages are made of.

import { h, inputOf } from "./dom.js";
import { count } from "./format.js";
import { t } from "./texts.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {import("./view.js").View} View */
/** @typedef {"good" | "bad" | "warn" | "info" | "plain"} Tone */
/**
 * @template Row
 * @typedef {object} Column
 * @property {Child} title
 * @property {(row: Row) => Child} cell
 * @property {string} [style] Classes of the cells: `num`, `mono`, `grow`.
 * @property {string} [sort] The API's name for sorting by it.
 */

/**
 * @param {string} title
 * @param {{parent?: [string, string], actions?: Child}} [more] `parent` is a title and a URL.
 */
export function heading(title, { parent, actions } = {}) {
  const back = parent && h("a.parent", { href: parent[1] }, parent[0]);
  return h(
    "div.heading",
    {},
    h("div", {}, back, h("h1", {}, title)),
    h("div.actions", {}, actions),
  );
}

/**
 * @param {Child} title
 * @param {Child} content
 * @param {Child} [actions]
 */
export function card(title, content, actions) {
  const head = title && h("header", {}, h("h2", {}, title), h("div.actions", {}, actions));
  return h("section.card", {}, head, content);
}

/**
 * @param {Child} label
 * @param {Tone} [tone]
 */
export function badge(label, tone = "plain") {
  return h(`span.badge.${tone}`, {}, label);
}

/**
 * @param {string} label
 * @param {() => unknown} onclick
 * @param {string} [style] `primary`, `danger` or `small`, joined by dots.
 * @param {boolean} [disabled]
 */
export function button(label, onclick, style = "", disabled = false) {
  return h(`button.${style}`, { type: "button", onclick, disabled }, label);
}

/**
 * @param {string} href
 * @param {Child} label
 */
export function link(href, label) {
  return h("a", { href }, label);
}

/** @param {Array<[string, Child, (Tone | false)?]>} figures */
export function stats(figures) {
  const one = (/** @type {[string, Child, (Tone | false)?]} */ [label, value, tone]) =>
    h(`div.${tone || ""}`, {}, h("dt", {}, label), h("dd", {}, value));
  return h("dl.stats", {}, figures.map(one));
}

/** @param {Array<[string, Child]>} pairs */
export function facts(pairs) {
  return h(
    "dl.facts",
    {},
    pairs.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]),
  );
}

/**
 * @param {Tone} tone
 * @param {string} title
 * @param {Child[]} [lines]
 */
export function notice(tone, title, lines = []) {
  const details = lines.map((line) => h("p", {}, line));
  const role = tone === "bad" && "alert";
  return h(`div.notice.${tone}`, { role }, h("strong", {}, title), details);
}

/** @param {string} text */
export function empty(text) {
  return h("p.empty", {}, text);
}

/** @param {import("./api.js").Failure[]} failures */
export function incomplete(failures) {
  const lines = failures.map((it) => `${it.source}: ${it.error}`);
  return lines.length > 0 && notice("warn", t("incomplete"), lines);
}

/**
 * @template T
 * @param {import("./view.js").Loaded<T>} loaded
 * @param {(data: T) => Child} draw
 */
export function whenLoaded({ data, error }, draw) {
  if (error?.status === 404) return notice("plain", t("notFound"), [error.message]);
  if (error) return notice("bad", t(error.status === 403 ? "denied" : "failed"), [error.message]);
  return data === undefined ? h("p.empty.loading", {}, t("loading")) : draw(data);
}

/**
 * @template Row
 * @param {Row[]} rows
 * @param {Array<Column<Row> | false>} given
 * @param {string} whenEmpty
 * @param {{sort: string, onSort: (name: string) => void}} [sorting]
 */
export function table(rows, given, whenEmpty, sorting) {
  if (rows.length === 0) return empty(whenEmpty);
  const columns = given.filter((it) => it !== false);
  const head = columns.map(({ title, style = "", sort }) => {
    if (!sorting || !sort) return h(`th.${style}`, { scope: "col" }, title);
    const order = sort === sorting.sort && (sort === "name" ? "ascending" : "descending");
    const control = h("button", { type: "button", onclick: () => sorting.onSort(sort) }, title);
    return h(`th.${style}`, { scope: "col", "aria-sort": order }, control);
  });
  const cells = (/** @type {Row} */ row) =>
    columns.map(({ cell, style = "" }) => {
      const content = cell(row);
      // These columns cut off long text.
      const title = /grow|short/.test(style) && typeof content === "string" && content;
      return h(`td.${style}`, { title }, content);
    });
  const body = h(
    "tbody",
    {},
    rows.map((row) => h("tr", {}, cells(row))),
  );
  return h("div.scroll", { tabindex: 0 }, h("table", {}, h("thead", {}, h("tr", {}, head)), body));
}

/**
 * A list that the server searches, sorts and pages.
 * @template Row
 * @param {View} view
 * @param {import("./view.js").Loaded<import("./api.js").List<Row>>} loaded
 * @param {Array<Column<Row> | false>} columns
 * @param {string} whenEmpty
 * @param {Child} [controls]
 */
export function pagedList(view, loaded, columns, whenEmpty, controls) {
  const { search, sort } = view.params;
  const oninput = (/** @type {Event} */ event) =>
    view.update({ search: inputOf(event).value, page: "" });
  const label = t("searchByName");
  const input = { type: "search", value: search, placeholder: label, "aria-label": label, oninput };
  const onSort = (/** @type {string} */ name) => view.update({ sort: name, page: "" });
  const content = whenLoaded(loaded, ({ rows, total, page, pageSize, failures }) => {
    const go = (/** @type {number} */ step) => () => view.update({ page: String(page + step) });
    const [first, last] = [page * pageSize + 1, page * pageSize + rows.length];
    const footer = h(
      "footer",
      {},
      h("span", {}, t("range", count(first), count(last), count(total))),
      button(t("previous"), go(-1), "small", page === 0),
      button(t("next"), go(1), "small", last >= total),
    );
    return [
      incomplete(failures),
      table(rows, columns, search ? t("noMatch") : whenEmpty, { sort: sort || "name", onSort }),
      total > 0 && footer,
    ];
  });
  return card(null, [h("div.toolbar", {}, h("input.search", input), controls), content]);
}

/**
 * Links to sibling views.
 * @param {Array<[string, string, boolean]>} entries Title, URL, and whether it is the current one.
 */
export function tabs(entries) {
  const tab = (/** @type {[string, string, boolean]} */ [title, href, isCurrent]) =>
    h("a", { href, "aria-current": isCurrent && "page" }, title);
  return h("nav.tabs", {}, entries.map(tab));
}

/**
 * @template Row
 * @param {Row[]} rows
 * @param {(row: Row) => number | null} value
 * @returns {number | null} Unknown if one of the values is.
 */
export function sum(rows, value) {
  const values = rows.map(value).filter((it) => it !== null);
  return values.length < rows.length ? null : values.reduce((a, b) => a + b, 0);
}

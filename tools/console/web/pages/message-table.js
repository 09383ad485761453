// What the lists of messages and of dead letters share.

import { request } from "../api.js";
import { choice, field, openDialog } from "../dialog.js";
import { h } from "../dom.js";
import { bytes, count, localIso, text, time } from "../format.js";
import { href, query } from "../route.js";
import { t } from "../texts.js";
import { link } from "../widgets.js";
import { download } from "./message.js";

/** @typedef {import("../view.js").View} View */
/** @typedef {import("../widgets.js").Column<import("../api.js").Summary>} Column */

/** @param {{broker: string, position: string}} message */
export function messageHref({ broker, position }) {
  return href(["messages", broker, position]);
}

/**
 * @param {Column[]} own The columns after the time.
 * @returns {Column[]}
 */
export function messageColumns(own) {
  return [
    { title: t("storeTime"), cell: (it) => link(messageHref(it), time(it.storeTimestamp)) },
    ...own,
    { title: t("tag"), style: "short", cell: (it) => text(it.tag) },
    { title: t("keys"), style: "short", cell: (it) => text(it.keys) },
    {
      title: t("body"),
      style: "mono.grow",
      cell: (it) => it.preview ?? h("span.muted", {}, t("binary")),
    },
    { title: t("size"), style: "num", cell: (it) => bytes(it.size) },
  ];
}

/** @param {View} view */
export function filterFields({ params }) {
  const times = /** @type {const} */ (["from", "to"]).map((name) => {
    const value = params[name] && localIso(Number(params[name])).slice(0, 19);
    return field(t(name), name, { type: "datetime-local", step: 1, value });
  });
  return [
    field(t("keyOrId"), "key", { value: params.key }),
    field(t("tag"), "tag", { value: params.tag }),
    field(t("bodyContains"), "body", { value: params.body }),
    times,
  ];
}

/**
 * The parameters of the URL that `filterFields` has set.
 * @param {View} view
 */
export function filterOf({ params: { key, tag, body, from, to } }) {
  return { key, tag, body, from, to };
}

/**
 * @param {"messages" | "dead-letters"} kind
 * @param {import("../route.js").Params} params A topic or a group, and a filter.
 */
export function exportAll(kind, params) {
  openDialog({
    title: t("export"),
    content: [
      h("p", {}, t("exportHint")),
      choice(t("format"), "format", [
        ["csv", "CSV"],
        ["jsonl", "JSON Lines"],
      ]),
    ],
    action: t("download"),
    async submit({ format }) {
      const response = await request(`${kind}/export${query({ ...params, format })}`);
      download(await response.blob(), `${kind}-${params.topic ?? params.group}.${format}`);
    },
  });
}

/**
 * The values of a form, with the times in milliseconds. The last second is included.
 * @param {Record<string, string>} values
 */
export function asParams({ from, to, ...others }) {
  const [begin, end] = [new Date(from).getTime(), new Date(to).getTime() + 999];
  return { ...others, from: from && begin, to: to && end };
}

/**
 * @param {View} view
 * @param {import("../api.js").Messages} page
 */
export function pageFooter({ path, params }, { remaining, older }) {
  const to = (/** @type {string | undefined} */ before) => href(path, { ...params, before });
  return (
    (!!remaining || !!params.before) &&
    h(
      "footer",
      {},
      h("span", {}, t("olderMessages", count(remaining))),
      params.before && h("a.button.small", { href: to(undefined) }, t("newest")),
      !!remaining && h("a.button.small", { href: to(older) }, t("older")),
    )
  );
}

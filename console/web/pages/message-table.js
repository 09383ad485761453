// What the lists of messages and of dead letters share.

import { field } from "../dialog.js";
import { h } from "../dom.js";
import { bytes, count, localIso, text, time } from "../format.js";
import { href } from "../route.js";
import { t } from "../texts.js";
import { link } from "../widgets.js";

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
export function timeFields({ params }) {
  return /** @type {const} */ (["from", "to"]).map((name) => {
    const value = params[name] && localIso(Number(params[name])).slice(0, 19);
    return field(t(name), name, { type: "datetime-local", step: 1, value });
  });
}

/**
 * The values of `timeFields` in milliseconds. The last second is included.
 * @param {Record<string, string>} values
 */
export function timeRange({ from, to }) {
  return { from: from && new Date(from).getTime(), to: to && new Date(to).getTime() + 999 };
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

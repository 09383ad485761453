// The topic links on the cluster page.

import { count, duration } from "../format.js";
import { t } from "../texts.js";
import { badge, card, table } from "../widgets.js";

/**
 * @typedef {object} Link
 * @property {string} brokerName
 * @property {{name: string, source: string[], topics: string[], paused: boolean}} config
 * @property {number} lagSeconds
 * @property {number} lagMessages
 * @property {number} copied
 * @property {number} skipped
 * @property {string} [error]
 */

/** @param {Link} link */
function state({ config, error }) {
  if (config.paused) return badge(t("paused"), "warn");
  return error ? badge(t("linkFailing"), "bad") : badge(t("linkCopying"), "good");
}

/**
 * Nothing in a cluster without links.
 * @param {Link[]} [links]
 */
export function linksCard(links = []) {
  /** @type {Array<import("../widgets.js").Column<Link>>} */
  const columns = [
    { title: t("name"), cell: (it) => it.config.name },
    { title: t("brokerGroup"), cell: (it) => it.brokerName },
    { title: t("linkSource"), style: "short", cell: (it) => it.config.source.join(";") },
    { title: t("topics"), style: "short", cell: (it) => it.config.topics.join(", ") },
    { title: t("lagTime"), style: "num", cell: (it) => duration(it.lagSeconds * 1000) },
    { title: t("lag"), style: "num", cell: (it) => count(it.lagMessages) },
    { title: t("linkCopied"), style: "num", cell: (it) => count(it.copied) },
    { title: t("linkSkipped"), style: "num", cell: (it) => count(it.skipped) },
    { title: t("state"), cell: state },
    { title: t("details"), style: "grow", cell: (it) => it.error ?? "" },
  ];
  return links.length > 0 && card(t("links"), table(links, columns, ""));
}

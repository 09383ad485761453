// The unfinished adoptions of RocketMQ brokers on the cluster page.

import { count } from "../format.js";
import { t } from "../texts.js";
import { badge, card, table } from "../widgets.js";

/**
 * A group that does not respond has only its name and an issue.
 * @typedef {object} Adoption
 * @property {string} brokerName
 * @property {Array<{text: string}>} issues
 * @property {string} [stage]
 * @property {string | null} [master]
 * @property {number} [copied]
 * @property {number | null} [lag]
 * @property {string[]} [notes]
 */

/** @param {number | null} [value] */
function known(value) {
  return typeof value === "number" ? count(value) : "?";
}

/** @param {Adoption} adoption */
function details({ issues, notes = [] }) {
  return issues[0]?.text ?? notes.at(-1) ?? "";
}

/**
 * Nothing in a cluster without adoptions.
 * @param {Adoption[]} [adoptions]
 */
export function adoptionsCard(adoptions = []) {
  /** @type {Array<import("../widgets.js").Column<Adoption>>} */
  const columns = [
    { title: t("brokerGroup"), cell: (it) => it.brokerName },
    { title: t("state"), cell: (it) => badge(it.stage ?? "?", it.issues.length ? "bad" : "good") },
    { title: t("oldMaster"), cell: (it) => it.master ?? "" },
    { title: t("linkCopied"), style: "num", cell: (it) => known(it.copied) },
    { title: t("lag"), style: "num", cell: (it) => known(it.lag) },
    { title: t("details"), style: "grow", cell: details },
  ];
  return adoptions.length > 0 && card(t("adoptions"), table(adoptions, columns, ""));
}

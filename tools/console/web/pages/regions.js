// The regions on the cluster page.

import { duration } from "../format.js";
import { t } from "../texts.js";
import { badge, card, table } from "../widgets.js";

/**
 * @typedef {object} Member
 * @property {number} id
 * @property {string} region
 * @property {boolean} isStandby
 * @property {number | null} lagMs
 */

/**
 * @typedef {object} Group
 * @property {string} brokerName
 * @property {Member[]} members
 * @property {{region: string, progress: string} | null} switchover
 */

/** @typedef {{group: Group, region: string, members: Member[]}} Row */

/** A standby member that is further behind needs attention, as in `doctor`. */
const LAG_MS_MAX = 30_000;

/** @param {Row} row */
function isTarget({ group, region }) {
  return group.switchover?.region === region;
}

/** @param {Row} row */
function role(row) {
  if (isTarget(row)) return badge(t("regionSwitching"), "warn");
  if (!row.members.some((it) => it.isStandby)) return badge(t("regionPrimary"), "good");
  const isBehind = row.members.some((it) => (it.lagMs ?? 0) > LAG_MS_MAX);
  return badge(t("regionStandby"), isBehind ? "bad" : "good");
}

/** @param {Member} member */
function describe({ id, lagMs }) {
  return lagMs === null ? `n${id}` : `n${id} (${duration(lagMs)})`;
}

/**
 * The IDs of a broker group's standby members.
 * @param {Group[] | null | undefined} groups
 * @param {string} name
 */
export function standbysOf(groups, name) {
  const members = groups?.find((it) => it.brokerName === name)?.members ?? [];
  return members.filter((it) => it.isStandby).map((it) => it.id);
}

/**
 * Nothing in a cluster without a standby.
 * @param {Group[] | null} [groups]
 */
export function regionsCard(groups) {
  const rows = (groups ?? []).flatMap((group) =>
    [...new Set(group.members.map((it) => it.region))].map((region) => ({
      group,
      region,
      members: group.members.filter((it) => it.region === region),
    })),
  );
  /** @type {Array<import("../widgets.js").Column<Row>>} */
  const columns = [
    { title: t("brokerGroup"), cell: (it) => it.group.brokerName },
    { title: t("region"), cell: (it) => it.region },
    { title: t("state"), cell: role },
    { title: t("regionMembers"), cell: (it) => it.members.map(describe).join(", ") },
    {
      title: t("details"),
      style: "grow",
      cell: (it) => (isTarget(it) && it.group.switchover?.progress) || "",
    },
  ];
  return rows.length > 0 && card(t("regions"), table(rows, columns, ""));
}

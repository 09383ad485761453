// The archive on the cluster page and on a topic's page.

import { bytes, count, duration, time } from "../format.js";
import { t } from "../texts.js";
import { badge, card, table } from "../widgets.js";

/**
 * @typedef {object} Topic
 * @property {number} retentionSeconds
 * @property {number} messages
 * @property {number} oldestTimestamp
 */
/** @typedef {{earliestTimestamp: number, latestTimestamp: number, error: ?string}} Backup */
/**
 * @typedef {object} Group
 * @property {string} brokerName
 * @property {string} url
 * @property {string} prefix
 * @property {number} bytes
 * @property {number} backlogBytes
 * @property {number} droppedMessages
 * @property {?string} uploadError
 * @property {?Backup} backup
 * @property {Topic[]} topics
 * @property {Array<{address: string, bucketError: ?string, badObjects: string[]}>} members
 */

/**
 * The most urgent one.
 * @param {Group} group
 */
function error({ members, uploadError, backup }) {
  const unusable = members.map((it) => it.bucketError && `${it.address}: ${it.bucketError}`);
  const bad = members.flatMap((it) => it.badObjects);
  return [...unusable, uploadError, ...bad, backup?.error].find(Boolean);
}

/** @param {Group} group */
function state(group) {
  if (error(group)) return badge(t("linkFailing"), "bad");
  return group.prefix ? badge(t("archiving"), "good") : badge(t("archiveNotCreated"), "warn");
}

/** @param {Group} group */
function details(group) {
  const dropped = group.droppedMessages;
  return error(group) ?? (dropped ? t("archiveDropped", count(dropped)) : "");
}

/** @param {Group} group */
function restorable({ backup }) {
  if (!backup?.earliestTimestamp) return time(null);
  const times = [backup.earliestTimestamp, backup.latestTimestamp];
  return times.map((it) => time(it || null).slice(0, 19)).join(" – ");
}

/**
 * Nothing in a cluster without an archive.
 * @param {?Group[]} [given]
 */
export function archiveCard(given) {
  const groups = given ?? [];
  const content = table(
    groups,
    [
      { title: t("brokerGroup"), cell: (it) => it.brokerName },
      { title: t("archiveLocation"), style: "short", cell: (it) => it.url },
      { title: t("archived"), style: "num", cell: (it) => bytes(it.bytes) },
      { title: t("archiveBacklog"), style: "num", cell: (it) => bytes(it.backlogBytes) },
      groups.some((it) => it.backup) && { title: t("restorable"), style: "num", cell: restorable },
      { title: t("state"), cell: state },
      { title: t("details"), style: "grow", cell: details },
    ],
    "",
  );
  return groups.length > 0 && card(t("archive"), content);
}

/**
 * Nothing for a topic that is not archived.
 * @param {?Group[]} [groups] With only that topic.
 */
export function topicArchiveCard(groups) {
  const rows = (groups ?? []).flatMap(({ brokerName, topics }) =>
    topics.map((it) => ({ brokerName, ...it })),
  );
  const content = table(
    rows,
    [
      { title: t("brokerGroup"), cell: (it) => it.brokerName },
      { title: t("retention"), style: "num", cell: (it) => duration(it.retentionSeconds * 1000) },
      { title: t("archivedMessages"), style: "num", cell: (it) => count(it.messages) },
      { title: t("archiveOldest"), style: "num", cell: (it) => time(it.oldestTimestamp || null) },
    ],
    "",
  );
  return rows.length > 0 && card(t("archive"), content);
}

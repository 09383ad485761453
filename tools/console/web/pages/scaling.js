// Retirements and resizes on the cluster page, and the actions across broker groups.

import { post } from "../api.js";
import { choice, openDialog, toast } from "../dialog.js";
import { h } from "../dom.js";
import { count, time } from "../format.js";
import { t } from "../texts.js";
import { badge, button, card, table } from "../widgets.js";

/**
 * @typedef {object} Remainder
 * @property {"timers" | "transactions" | "givenUp" | "links" | "lag" | "broadcast" | "unread"
 *   | "deadLetters"} kind
 * @property {number} count
 * @property {string} topic
 * @property {string} group
 * @property {?number} dueMs
 */
/** @typedef {{backlogs: Record<string, number>, error: ?string}} Resize */
/**
 * @typedef {object} Group
 * @property {string} brokerName
 * @property {?object} retirement
 * @property {Remainder[]} remaining
 * @property {Record<string, {resize: ?Resize}>} topics
 */
/**
 * @typedef {object} Difference
 * @property {string} brokerName
 * @property {string} item
 * @property {"missing" | "differs" | "extra" | "ordered" | "lite" | "deduplicated"
 *   | "skipped"} state
 */

const LINES_MAX = 10;

/** @param {Remainder} it */
function remainder(it) {
  const details = [it.topic, it.group, it.dueMs && time(it.dueMs)].filter(Boolean).join(", ");
  return `${t(it.kind)}: ${count(it.count)}${details && ` (${details})`}`;
}

/** @param {Group} group */
function rowsOf({ brokerName, retirement, remaining, topics }) {
  const rows = Object.entries(topics).map(([topic, { resize }]) => {
    const behind = Object.entries(resize?.backlogs ?? {}).filter(([, left]) => left > 0);
    const lags = behind.map(([group, left]) => `${t("lag")}: ${count(left)} (${group})`);
    const lines = resize?.error ? [resize.error] : lags;
    return { brokerName, state: t("resizing", topic), lines };
  });
  if (retirement) rows.push({ brokerName, state: t("retiring"), lines: remaining.map(remainder) });
  return rows;
}

/**
 * Nothing unless something is in progress.
 * @param {?Group[]} [groups]
 */
export function scalingCard(groups) {
  const rows = (groups ?? []).flatMap(rowsOf);
  const line = (/** @type {string} */ it) => h("div", {}, it);
  const content = table(
    rows,
    [
      { title: t("brokerGroup"), cell: (it) => it.brokerName },
      { title: t("state"), cell: (it) => badge(it.state, "warn") },
      { title: t("waitsFor"), style: "grow", cell: (it) => it.lines.slice(0, LINES_MAX).map(line) },
    ],
    "",
  );
  return rows.length > 0 && card(t("scaling"), content);
}

/**
 * @param {string[]} names Of the broker groups.
 * @param {(on: "cluster", action: string) => boolean} lacks
 */
export function scalingActions(names, lacks) {
  return [
    button(t("syncMetadata"), () => compare(names), "", lacks("cluster", "Grant")),
    button(t("balanceLeaders"), balance, "", lacks("cluster", "Update")),
  ].map((it) => names.length > 1 && it);
}

function balance() {
  openDialog({
    title: t("balanceLeaders"),
    content: h("p", {}, t("balanceHint")),
    action: t("transfer"),
    submit: async () => toast(t("balanced"), await post("cluster/balance-leaders", {})),
  });
}

/** @param {string[]} names */
function compare(names) {
  /** @type {Array<[string, string]>} */
  const options = names.map((it) => [it, it]);
  openDialog({
    title: t("syncMetadata"),
    content: choice(t("syncSource"), "from", options),
    action: t("compare"),
    async submit({ from }) {
      sync(from, (await post("cluster/sync-metadata", { from, dryRun: true })).differences);
    },
  });
}

/**
 * @param {string} from
 * @param {Difference[]} differences
 */
function sync(from, differences) {
  openDialog({
    title: t("syncMetadata"),
    content: table(
      differences,
      [
        { title: t("brokerGroup"), cell: (it) => it.brokerName },
        { title: t("name"), cell: (it) => it.item },
        { title: t("state"), cell: (it) => t(`sync.${it.state}`) },
      ],
      t("noDifferences"),
    ),
    action: differences.length ? t("copyFrom", from) : undefined,
    async submit() {
      await post("cluster/sync-metadata", { from, dryRun: false });
      toast(t("saved"));
    },
  });
}

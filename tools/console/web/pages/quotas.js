// The quotas of all broker groups.

import { get, post } from "../api.js";
import { choice, field, openDialog, toast } from "../dialog.js";
import { count } from "../format.js";
import { t } from "../texts.js";
import { badge, button, card, heading, notice, table, whenLoaded } from "../widgets.js";

/** @typedef {import("../view.js").View} View */
/** @typedef {import("../widgets.js").Column<Quota>} Column */
/**
 * @typedef {object} Quota
 * @property {string} subject
 * @property {string} cluster
 * @property {string} brokerName
 * @property {Record<string, ?number>} rates
 * @property {number} delayedSends
 * @property {number} delayedReceives
 * @property {number} rejectedSends
 */

/** @type {Array<import("../texts.js").Key>} */
const RATES = ["sendMessages", "sendBytes", "receiveMessages", "receiveBytes"];

/**
 * @param {import("../texts.js").Key} name
 * @returns {Column}
 */
function rateColumn(name) {
  return {
    title: t(name),
    style: "num",
    cell: ({ rates }) => (rates[name] === 0 ? badge(t("paused"), "warn") : count(rates[name])),
  };
}

/** @type {import("../view.js").Page} */
export function quotasPage(view) {
  /** @type {import("../view.js").Loaded<{quotas: Quota[], failure: ?string}>} */
  const loaded = view.watch(() => get("quotas"), 3000);
  /** @type {import("../view.js").Loaded<{clusters: string[]}>} */
  const names = view.watch(() => get("clusters"));
  const lacks = view.rights();
  const canChange = () => !view.session.readOnly && !lacks("cluster", "Update");
  const add = () => edit(view, names.data?.clusters ?? []);
  /** @returns {Column[]} */
  const columns = () => [
    { title: t("quotaSubject"), style: "grow", cell: (it) => it.subject },
    { title: t("brokerGroup"), cell: (it) => it.brokerName },
    ...RATES.map(rateColumn),
    {
      title: t("quotaDelayed"),
      style: "num",
      cell: (it) => count(it.delayedSends + it.delayedReceives),
    },
    { title: t("quotaRejected"), style: "num", cell: (it) => count(it.rejectedSends) },
    {
      title: "",
      cell: (it) => canChange() && button(t("edit"), () => edit(view, [it.cluster], it)),
    },
  ];
  return () => [
    heading(t("quotas"), {
      actions: canChange() && names.data && button(t("addQuota"), add, "primary"),
    }),
    whenLoaded(loaded, ({ quotas, failure }) => [
      failure && notice("warn", failure),
      card(t("quotaRates"), table(quotas, columns(), t("noQuotas"))),
    ]),
  ];
}

/**
 * @param {View} view
 * @param {string[]} clusters
 * @param {Quota} [quota]
 */
function edit(view, clusters, quota) {
  const subject = { required: true, value: quota?.subject ?? "", readonly: Boolean(quota) };
  openDialog({
    title: t(quota ? "edit" : "addQuota"),
    content: [
      choice(
        t("cluster"),
        "cluster",
        clusters.map((it) => [it, it]),
      ),
      field(t("quotaSubject"), "subject", subject, t("quotaHint")),
      RATES.map((name) => field(t(name), name, { value: quota?.rates[name] ?? "" })),
    ],
    action: t("save"),
    async submit(values) {
      // Adding must not lift the other rates of a quota that exists.
      const empty = quota ? "none" : undefined;
      const rates = Object.fromEntries(RATES.map((it) => [it, values[it].trim() || empty]));
      toast(t("saved"), await post("quota/update", { ...values, ...rates }));
      view.reload();
    },
  });
}

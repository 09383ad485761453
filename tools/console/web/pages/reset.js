// The offset reset: first its target, then its effect.

import { get, post } from "../api.js";
import { choice, field, openDialog, toast } from "../dialog.js";
import { count, localIso } from "../format.js";
import { t } from "../texts.js";
import { stats, table } from "../widgets.js";

/**
 * @typedef {object} Preview
 * @property {number} timestamp
 * @property {number} redelivered
 * @property {number} skipped
 * @property {Array<{broker: string, queueId: number, consumerOffset: string, newOffset: string}>}
 *   queues
 */

/**
 * @param {import("../view.js").View} view
 * @param {string} name
 * @param {string[]} topics
 */
export function resetOffsets(view, name, topics) {
  const anHourAgo = localIso(Date.now() - 3_600_000).slice(0, 19);
  openDialog({
    title: t("resetOffsets"),
    content: [
      choice(
        t("topic"),
        "topic",
        topics.map((it) => [it, it]),
      ),
      choice(t("resetTo"), "to", [
        ["time", t("toTime")],
        ["first", t("toFirst")],
        ["end", t("toEnd")],
      ]),
      field(t("time"), "time", {
        type: "datetime-local",
        step: 1,
        value: anHourAgo,
        required: true,
      }),
    ],
    action: t("preview"),
    async submit({ topic, to, time }) {
      const timestamp = to === "time" ? new Date(time).getTime() : to === "first" ? 0 : null;
      confirm(view, name, topic, await get("consumer/reset-preview", { name, topic, timestamp }));
    },
  });
}

/**
 * @param {import("../view.js").View} view
 * @param {string} name
 * @param {string} topic
 * @param {Preview} preview
 */
function confirm(view, name, topic, { timestamp, redelivered, skipped, queues }) {
  openDialog({
    title: `${t("resetOffsets")}: ${topic}`,
    content: [
      stats([
        [t("redelivered"), count(redelivered)],
        [t("skipped"), count(skipped), skipped > 0 && "bad"],
      ]),
      table(
        queues,
        [
          { title: t("queue"), cell: (it) => `${it.broker} / ${it.queueId}` },
          { title: t("consumerOffset"), style: "num", cell: (it) => count(it.consumerOffset) },
          { title: t("newOffset"), style: "num", cell: (it) => count(it.newOffset) },
        ],
        t("noQueues"),
      ),
    ],
    action: t("reset"),
    danger: true,
    async submit() {
      toast(t("offsetsReset"), await post("consumer/reset", { name, topic, timestamp }));
      view.reload();
    },
  });
}

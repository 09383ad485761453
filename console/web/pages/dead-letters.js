// The dead letters of one consumer group.

import { get, post, request } from "../api.js";
import { choice, openDialog, toast } from "../dialog.js";
import { h, inputOf, submitted } from "../dom.js";
import { count, text, time } from "../format.js";
import { href, query } from "../route.js";
import { t } from "../texts.js";
import { badge, button, card, empty, heading, incomplete, table, whenLoaded } from "../widgets.js";
import { messageColumns, pageFooter, timeFields, timeRange } from "./message-table.js";
import { download } from "./message.js";
import { purge } from "./topic.js";

/** @typedef {import("../api.js").Summary} Summary */

/** @type {import("../view.js").Page} */
export function deadLettersPage(view) {
  const group = view.path[1];
  const { from, to, before } = view.params;
  /** @type {import("../view.js").Loaded<import("../api.js").Messages>} */
  const page = view.watch(() => get("messages", { topic: `%DLQ%${group}`, from, to, before }));
  /** @type {Set<Summary>} */
  const selected = new Set();
  /** @type {Map<Summary, ?string>} The error of each resend; `null` for a success. */
  const outcomes = new Map();

  /**
   * @param {Summary[]} messages
   * @param {string} label
   */
  const selector = (messages, label) => {
    const onchange = (/** @type {Event} */ event) => {
      messages.forEach((it) => (inputOf(event).checked ? selected.add(it) : selected.delete(it)));
      view.draw();
    };
    const checked = messages.every((it) => selected.has(it));
    return h("input", { type: "checkbox", "aria-label": label, checked, onchange });
  };
  /** @param {Summary} message */
  const outcome = (message) => {
    const error = outcomes.get(message);
    return error !== undefined && badge(error ?? t("resent"), error ? "bad" : "good");
  };
  const resend = () =>
    openDialog({
      title: t("resend"),
      content: h("p", {}, t("resendHint", count(selected.size), group)),
      action: t("resend"),
      async submit() {
        const chosen = [...selected];
        const messages = chosen.map(({ broker, position }) => ({ broker, position }));
        const { results } = await post("dead-letters/resend", { group, messages });
        chosen.forEach((it, nth) => outcomes.set(it, results[nth].error));
        const resent = chosen.filter((it) => outcomes.get(it) === null);
        resent.forEach((it) => selected.delete(it));
        toast(t("resentCount", count(resent.length), count(chosen.length)));
        view.draw();
      },
    });
  const exportAll = () =>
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
        const response = await request(`dead-letters/export${query({ group, format, from, to })}`);
        download(await response.blob(), `dead-letters-${group}.${format}`);
      },
    });
  const onsubmit = (/** @type {Event} */ event) => {
    location.hash = href(view.path, timeRange(submitted(event)));
  };
  const canChange = !view.session.readOnly;

  return () => [
    heading(group, {
      parent: [t("deadLetters"), href(["dead-letters"])],
      actions: [
        button(t("export"), exportAll, "", !page.data?.messages.length),
        canChange && button(t("purge"), () => purge(view, `%DLQ%${group}`), "danger", !page.data),
        canChange &&
          button(t("resendSelected", count(selected.size)), resend, "primary", !selected.size),
      ],
    }),
    card(null, [
      h("form.toolbar", { onsubmit }, timeFields(view), h("button", {}, t("search"))),
      // The topic is created with the first dead letter.
      page.error?.status === 404
        ? empty(t("noDeadLetters"))
        : whenLoaded(page, (data) => [
            incomplete(data.failures),
            table(
              data.messages,
              [
                canChange && {
                  title: selector(data.messages, t("selectAll")),
                  cell: (it) => selector([it], t("selectMessage", time(it.storeTimestamp))),
                },
                ...messageColumns([
                  { title: t("originTopic"), style: "short", cell: (it) => text(it.originTopic) },
                  { title: t("attempts"), style: "num", cell: (it) => count(it.reconsumeTimes) },
                ]),
                outcomes.size > 0 && { title: t("state"), cell: outcome },
              ],
              t("noDeadLetters"),
            ),
            pageFooter(view, data),
          ]),
    ]),
  ];
}

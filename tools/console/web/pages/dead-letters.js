// The dead letters of one consumer group.

import { get, post } from "../api.js";
import { openDialog, toast } from "../dialog.js";
import { h, inputOf, submitted } from "../dom.js";
import { count, text, time } from "../format.js";
import { href } from "../route.js";
import { t } from "../texts.js";
import { badge, button, card, empty, heading, incomplete, table, whenLoaded } from "../widgets.js";
import {
  asParams,
  exportAll,
  filterFields,
  filterOf,
  messageColumns,
  pageFooter,
} from "./message-table.js";
import { purge } from "./topic.js";

/** @typedef {import("../api.js").Summary} Summary */

/**
 * @param {string} group
 * @param {Summary[]} chosen
 * @returns {Promise<Array<?string>>} The error of each; `null` for a success.
 */
async function resendEach(group, chosen) {
  const messages = chosen.map(({ broker, position }) => ({ broker, position }));
  const { results } = await post("dead-letters/resend", { group, messages });
  return results.map((/** @type {{error: ?string}} */ it) => it.error);
}

/** @type {import("../view.js").Page} */
export function deadLettersPage(view) {
  const group = view.path[1];
  const [topic, filter, { before }] = [`%DLQ%${group}`, filterOf(view), view.params];
  const lacks = view.rights({ topic, group });
  /** @type {import("../view.js").Loaded<import("../api.js").Messages>} */
  const page = view.watch(() => get("messages", { topic, ...filter, before }));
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
    const error = outcomes.has(message) || !message.resent ? outcomes.get(message) : null;
    return error !== undefined && badge(error ?? t("resent"), error ? "bad" : "good");
  };
  const resend = () =>
    openDialog({
      title: t("resend"),
      content: h("p", {}, t("resendHint", count(selected.size), group)),
      action: t("resend"),
      async submit() {
        const chosen = [...selected];
        const errors = await resendEach(group, chosen);
        chosen.forEach((it, nth) => outcomes.set(it, errors[nth]));
        const resent = chosen.filter((it) => outcomes.get(it) === null);
        resent.forEach((it) => selected.delete(it));
        toast(t("resentCount", count(resent.length), count(chosen.length)));
        view.draw();
      },
    });
  const resendAll = () =>
    openDialog({
      title: t("resendAll"),
      content: h("p", {}, t("resendAllHint", group)),
      action: t("resend"),
      async submit() {
        const [from, to] = [filter.from, filter.to].map((it) => (it ? Number(it) : null));
        try {
          for (let rest, done = 0, remaining = 1; remaining > 0 && view.isOpen; ) {
            const fields = { group, ...filter, from, to, rest };
            const part = await post("dead-letters/resend-all", fields);
            [rest, done, remaining] = [part.rest, done + part.resent, part.remaining];
            const key = remaining ? "resentSoFar" : "resentCount";
            toast(t(key, count(done), count(remaining || done)));
          }
        } finally {
          selected.clear();
          view.reload();
        }
      },
    });
  const save = () => exportAll("dead-letters", { group, ...filter });
  const cannotResend = () => !page.data || lacks("group", "Sub") || lacks("topic", "Sub");
  const cannotPurge = () => !page.data || lacks("topic", "Delete");
  const whenEmpty = Object.values(filter).some(Boolean) ? "noMatch" : "noDeadLetters";
  const onsubmit = (/** @type {Event} */ event) => {
    location.hash = href(view.path, asParams(submitted(event)));
  };
  const canChange = !view.session.readOnly;

  return () => [
    heading(group, {
      parent: [t("deadLetters"), href(["dead-letters"])],
      actions: [
        button(t("export"), save, "", !page.data?.messages.length),
        canChange && [
          button(t("purge"), () => purge(view, topic), "danger", cannotPurge()),
          button(t("resendAll"), resendAll, "", cannotResend()),
          button(
            t("resendSelected", count(selected.size)),
            resend,
            "primary",
            !selected.size || cannotResend(),
          ),
        ],
      ],
    }),
    card(null, [
      h("form.toolbar", { onsubmit }, filterFields(view), h("button", {}, t("search"))),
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
                { title: t("state"), cell: outcome },
              ],
              t(data.remaining ? "noMatchYet" : whenEmpty),
            ),
            pageFooter(view, data),
          ]),
    ]),
  ];
}

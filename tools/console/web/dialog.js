// Forms in modal dialogs, and the notes that confirm a change.

import { asApiError } from "./api.js";
import { byId, h, patch, submitted } from "./dom.js";
import { t } from "./texts.js";
import { button, notice } from "./widgets.js";

/** @typedef {import("./dom.js").Child} Child */

const TOAST_MS = 12_000;

/**
 * @param {string} label
 * @param {string} name
 * @param {import("./dom.js").Props} [props]
 * @param {string} [hint]
 */
export function field(label, name, props = {}, hint) {
  const input = h(props.rows ? "textarea" : "input", { name, autocomplete: "off", ...props });
  return h("label.field", {}, h("span", {}, label), input, hint && h("small", {}, hint));
}

/**
 * @param {string} label
 * @param {string} name
 * @param {Array<[string, string]>} options Value and title.
 * @param {string} [chosen]
 */
export function choice(label, name, options, chosen) {
  const all = options.map(([value, it]) => h("option", { value, selected: value === chosen }, it));
  return h("label.field", {}, h("span", {}, label), h("select", { name }, all));
}

/**
 * @param {string} label
 * @param {import("./dom.js").Props} props
 */
export function checkbox(label, props) {
  return h("label.check", {}, h("input", { type: "checkbox", ...props }), label);
}

/**
 * @param {object} form
 * @param {string} form.title
 * @param {Child} form.content
 * @param {string} [form.action] The submit button. Without one, the dialog only shows something.
 * @param {boolean} [form.danger]
 * @param {(values: Record<string, string>) => Promise<unknown>} [form.submit] A failure is shown
 *   in the dialog, which then stays open.
 */
export function openDialog({ title, content, action, danger, submit }) {
  const problem = h("div");
  const confirm = h(danger ? "button.danger.solid" : "button.primary", {}, action);
  const onsubmit = async (/** @type {Event} */ event) => {
    const values = submitted(event);
    confirm.setAttribute("disabled", "");
    try {
      await submit?.(values);
      dialog.close();
    } catch (error) {
      patch(problem, notice("bad", t("failed"), [asApiError(error).message]));
    }
    confirm.removeAttribute("disabled");
  };
  const cancel = button(t(action ? "cancel" : "close"), () => dialog.close());
  const footer = h("footer", {}, cancel, action && confirm);
  const form = h("form", { onsubmit }, h("h2", {}, title), content, problem, footer);
  const dialog = /** @type {HTMLDialogElement} */ (h("dialog", { "aria-label": title }, form));
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
}

/**
 * @param {Child} text
 * @param {import("./api.js").Done} [done] Its `mqadmin` lines are shown, for use in scripts.
 */
export function toast(text, { commands = [] } = {}) {
  // A line must not break after the dashes of an option.
  const words = (/** @type {string} */ line) =>
    line.split(" ").map((word, nth) => [nth > 0 && " ", h("span", {}, word)]);
  const lines = commands.map((line) => h("code", {}, words(line)));
  const note = h("div.toast", {}, h("strong", {}, text), lines);
  note.append(h("button", { "aria-label": t("close"), onclick: () => note.remove() }, "×"));
  byId("toasts").replaceChildren(note);
  const expire = () => (note.matches(":hover") ? setTimeout(expire, 1000) : note.remove());
  setTimeout(expire, TOAST_MS);
}

/**
 * Asks for the name of what is about to be destroyed.
 * @param {{title: string, action: string, name: string, effect: string}} texts
 * @param {() => Promise<unknown>} destroy
 */
export function confirmByName({ title, action, name, effect }, destroy) {
  openDialog({
    title,
    content: [notice("warn", effect), field(t("typeNameToConfirm"), "name", { required: true })],
    action,
    danger: true,
    async submit(values) {
      if (values.name.trim() !== name) throw t("nameDiffers", name);
      await destroy();
    },
  });
}

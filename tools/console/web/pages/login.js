import { asApiError, post } from "../api.js";
import { field } from "../dialog.js";
import { byId, h, patch, submitted } from "../dom.js";
import { t } from "../texts.js";
import { notice } from "../widgets.js";

/** @param {() => void} loggedIn */
export function loginForm(loggedIn) {
  const onsubmit = (/** @type {Event} */ event) =>
    post("login", submitted(event)).then(loggedIn, (error) => {
      patch(byId("login-problem"), notice("bad", t("loginFailed"), [asApiError(error).message]));
    });
  const password = { type: "password", required: true, autocomplete: "current-password" };
  return h(
    "form.card.login",
    { onsubmit },
    h("h1", {}, t("logIn")),
    h("p.muted", {}, t("loginHint")),
    field(t("userName"), "username", { required: true, autocomplete: "username" }),
    field(t("password"), "password", password),
    h("div", { id: "login-problem" }),
    h("button.primary", {}, t("logIn")),
  );
}

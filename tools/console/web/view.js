// A page that is being shown: it loads data, and is drawn again whenever some arrives.

import { asApiError, get } from "./api.js";
import { currentRoute, href } from "./route.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {(view: View) => () => Child} Page Starts loading, and returns how to draw itself. */
/**
 * After an error there is no data: an outdated figure must not pass for a current one.
 * @template T
 * @typedef {{data?: T, error?: import("./api.js").ApiError}} Loaded
 */

export class View {
  isOpen = true;
  draw = () => {};
  /** @type {Array<() => Promise<void>>} */
  #loaders = [];

  /**
   * @param {import("./api.js").Session} session
   * @param {string[]} clusters
   * @param {() => void} askForLogin
   */
  constructor(session, clusters, askForLogin) {
    this.session = session;
    this.clusters = clusters;
    this.askForLogin = askForLogin;
    const { path, params } = currentRoute();
    this.path = path;
    this.params = params;
  }

  /**
   * Loads now, and again `everyMs` after each result while the page is visible.
   * @template T
   * @param {() => Promise<T>} load
   * @param {number} [everyMs]
   * @returns {Loaded<T> & {reload: () => Promise<void>}}
   */
  watch(load, everyMs) {
    let [timer, newest] = [0, 0];
    const reload = async () => {
      clearTimeout(timer);
      const own = ++newest;
      const result = await load().then(
        (data) => ({ data, error: undefined }),
        (error) => ({ data: undefined, error: asApiError(error) }),
      );
      if (!this.isOpen || own !== newest) return;
      if (result.error?.status === 401) return this.askForLogin();
      Object.assign(loaded, result);
      this.draw();
      schedule();
    };
    const schedule = () => {
      const next = () => this.isOpen && (document.hidden ? schedule() : reload());
      if (everyMs) timer = setTimeout(next, everyMs);
    };
    const loaded = { reload };
    this.#loaders.push(reload);
    reload();
    return loaded;
  }

  /**
   * Loads the user's rights, and returns a test for a missing one. If the brokers cannot tell,
   * nothing is disabled.
   * @param {{topic?: string, group?: string}} [names]
   * @returns {(on: keyof import("./api.js").Rights, action: string) => boolean}
   */
  rights(names) {
    if (!this.session.user) return () => false;
    const loaded = this.watch(() => get("permissions", names));
    return (on, action) => !loaded.error && !loaded.data?.[on].includes(action);
  }

  reload() {
    this.#loaders.forEach((reload) => reload());
  }

  /**
   * Changes parameters of the URL without leaving the page.
   * @param {Record<string, string>} changes
   * @param {{reload: () => unknown}} [affected] What is loaded again, if not everything.
   */
  update(changes, affected = this) {
    Object.assign(this.params, changes);
    history.replaceState(null, "", href(this.path, this.params));
    affected.reload();
  }
}

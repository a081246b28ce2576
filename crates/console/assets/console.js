// Loads and refreshes parts of a page, and adds small conveniences. Every page works without it.
// The server renders all markup, so no name and no number is ever handled here. See src/ui/fragments.rs.

const REFRESH_MS = 5000;
const SEARCH_DELAY_MS = 250;
/** A part whose refresh takes longer is marked as out of date meanwhile. */
const SLOW_MS = 4000;
const FOCUSABLE = "a[href], button, summary, [tabindex]";

/**
 * Requests markup from the console. An error of a page is markup, too.
 * @param {string} url
 * @returns {Promise<{ content: DocumentFragment, ok: boolean, time: number }>} `time` is that of the console, in milliseconds since 1970.
 */
async function load(url) {
  const response = await fetch(url, { headers: { "Dohle-Fragment": "1" }, redirect: "error" });
  // A template loads no images and runs no scripts.
  const template = document.createElement("template");
  template.innerHTML = await response.text();
  return { content: template.content, ok: response.ok, time: Date.parse(response.headers.get("date") ?? "") || Date.now() };
}

/**
 * Whether replacing a part would disturb the viewer.
 * @param {Element} part
 */
function isInUse(part) {
  const selection = getSelection();
  const fields = /** @type {NodeListOf<HTMLInputElement>} */ (part.querySelectorAll("input, textarea"));
  return (
    part.querySelector("details[open], :is(input, textarea, select):focus, :active") !== null ||
    [...fields].some((field) => field.value !== field.defaultValue && field.type !== "checkbox") ||
    (selection !== null && !selection.isCollapsed && selection.containsNode(part, true))
  );
}

/**
 * Replaces the children of a part, and keeps the focus, the text being typed and the scroll positions within it.
 * @param {Element} part
 * @param {ParentNode} source
 */
function replace(part, source) {
  const focused = part.contains(document.activeElement) ? document.activeElement : null;
  const selector = focused instanceof HTMLInputElement ? "input:not([type=hidden])" : FOCUSABLE;
  const position = focused ? [...part.querySelectorAll(selector)].indexOf(focused) : -1;
  const scrolled = [...part.querySelectorAll(".scroll")].map((box) => box.scrollLeft);
  part.replaceChildren(...source.childNodes);
  part.querySelectorAll(".scroll").forEach((box, index) => (box.scrollLeft = scrolled[index] ?? 0));
  if (!focused) return;
  const candidates = [...part.querySelectorAll(selector)];
  const href = focused.getAttribute("href");
  // Rows change their order, and Enter must still open the link that the viewer has chosen.
  const isSame = (/** @type {Element | undefined} */ other) => other?.getAttribute("href") === href;
  const successor = isSame(candidates[position]) ? candidates[position] : href && candidates.find(isSame);
  if (successor instanceof HTMLInputElement && focused instanceof HTMLInputElement) successor.replaceWith(focused);
  const target = focused.isConnected ? focused : successor;
  if (target instanceof HTMLElement) target.focus({ preventScroll: true });
}

/** The parts whose last refresh has failed. */
const stale = new Set();

/**
 * Says in the masthead whether the page shows old values.
 * @param {object} part
 * @param {boolean} isStale
 */
function noteStaleness(part, isStale) {
  if (isStale) stale.add(part);
  else stale.delete(part);
  const status = document.getElementById("staleness");
  const text = stale.size > 0 ? "Not up to date" : "";
  if (status && status.textContent !== text) status.textContent = text;
}

/**
 * When each part that refreshes was last replaced, or `null` if it still is as the page has brought it.
 * @type {Map<Element, number | null>}
 */
const times = new Map();

/**
 * Shows the time of the oldest part in the masthead.
 * @param {Element} part
 * @param {number} time
 */
function noteTime(part, time) {
  times.set(part, time);
  const all = [...times].filter(([other]) => other.isConnected).map(([, other]) => other ?? NaN);
  const [oldest, label] = [Math.min(...all), document.getElementById("as-of")];
  if (!label || !Number.isFinite(oldest)) return;
  label.dataset.ms = String(oldest);
  label.textContent = `As of ${new Date(oldest).toISOString().slice(11, 19)} UTC`;
}

/** Completes as soon as the page is visible. */
async function visible() {
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

/**
 * Calls `refresh` again and again while the page is visible and has the part.
 * @param {Element} part
 * @param {() => Promise<boolean>} refresh Returns whether it has succeeded.
 */
async function repeat(part, refresh) {
  if (!times.has(part)) times.set(part, null);
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
    await visible();
    if (!part.isConnected) break;
    const slow = setTimeout(() => noteStaleness(part, true), SLOW_MS);
    const hasSucceeded = await refresh().catch(() => false);
    clearTimeout(slow);
    noteStaleness(part, !hasSucceeded);
  }
  times.delete(part);
  noteStaleness(part, false);
}

/**
 * Loads the fragments within an element.
 * @param {ParentNode} root
 */
function loadFragments(root) {
  root.querySelectorAll("[data-fragment]").forEach(async (part) => {
    const url = part.getAttribute("data-fragment") ?? "";
    const show = (/** @type {ParentNode} */ content) => {
      replace(part, content);
      loadFragments(part);
    };
    if (!part.hasAttribute("data-loaded")) {
      part.setAttribute("aria-busy", "true");
      await load(url).then(
        ({ content }) => show(content),
        () => noteStaleness(part, true),
      );
      part.removeAttribute("aria-busy");
    }
    if (!part.hasAttribute("data-repeat")) return;
    await repeat(part, async () => {
      if (isInUse(part)) return true;
      const { content, time } = await load(url);
      if (isInUse(part)) return true;
      show(content);
      noteTime(part, time);
      return true;
    });
  });
}

/**
 * Takes the parts with an id from a new copy of the page.
 * @param {Element[]} parts
 */
async function refreshParts(parts) {
  const url = location.href;
  const { content, ok, time } = await load(url);
  if (url !== location.href) return ok;
  if (!ok) {
    // The parts keep their old values, below the reason.
    const reason = content.querySelector(".notice");
    if (reason) document.getElementById("outage")?.replaceChildren(reason);
    return false;
  }
  const isWhole = !parts.some(isInUse);
  for (const part of [...parts, ...document.querySelectorAll("#outage, #badges")]) {
    const source = content.getElementById(part.id);
    if (source && !isInUse(part)) {
      replace(part, source);
      loadFragments(part);
    }
  }
  if (isWhole) noteTime(document.body, time);
  return true;
}

/** Loads a page that has failed as soon as it works. */
function retryPage() {
  const remark = document.querySelector("[data-retry]");
  if (!(remark instanceof HTMLElement)) return;
  remark.hidden = false;
  void repeat(remark, async () => {
    const { ok, time } = await load(location.href);
    if (ok) location.reload();
    noteTime(remark, time);
    return true;
  });
}

/** Keeps the refreshing parts of the page up to date. */
function refreshPage() {
  const parts = () => [...document.querySelectorAll("[data-refresh]")];
  if (parts().length > 0) void repeat(document.body, () => refreshParts(parts()));
}

/**
 * Shows the results of a search box without leaving it.
 * @param {HTMLInputElement} box
 * @param {HTMLFormElement} form
 */
async function search(box, form) {
  const text = box.value;
  const url = new URL(location.href);
  url.search = new URLSearchParams(/** @type {string[][]} */ ([...new FormData(form)])).toString();
  const { content, ok } = await load(url.href);
  const main = document.querySelector("main");
  const source = content.querySelector("main");
  if (!ok || !main || !source || box.value !== text || document.activeElement !== box) return;
  // A box within a fragment is not in the page's own markup. Enter still submits it.
  if (!source.querySelector(`input[type=search][name="${CSS.escape(box.name)}"]`)) return;
  history.replaceState(null, "", url);
  box.defaultValue = text;
  replace(main, source);
  loadFragments(main);
}

let searchTimer = 0;

document.addEventListener("input", (event) => {
  const { target } = event;
  if (!(target instanceof HTMLInputElement) || !target.form?.matches(".toolbar [role=search]")) return;
  const form = target.form;
  clearTimeout(searchTimer);
  // The results would interrupt an input method in the middle of a word.
  if (event instanceof InputEvent && event.isComposing) return;
  searchTimer = window.setTimeout(() => search(target, target.form ?? form).catch(() => form.submit()), SEARCH_DELAY_MS);
});

document.addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof Element && event.target.matches("input, textarea, select");
  const box = document.querySelector("input[type=search]");
  if (event.key === "/" && !isTyping && !event.ctrlKey && !event.metaKey && box instanceof HTMLInputElement) {
    event.preventDefault();
    box.focus();
    box.select();
  }
});

document.addEventListener("click", async ({ target }) => {
  const code = target instanceof Element && target.matches("[data-copy]") && target.closest(".command")?.querySelector("code");
  if (!code) return;
  try {
    await navigator.clipboard.writeText(code.textContent ?? "");
    target.textContent = "Copied";
  } catch {
    // Browsers offer the clipboard only with TLS or on loopback.
    getSelection()?.selectAllChildren(code);
    target.textContent = "Selected";
  }
  setTimeout(() => (target.textContent = "Copy"), 2000);
});

// The title of a page that was late is not in the head.
document.title = document.querySelector("main")?.dataset.title ?? document.title;
loadFragments(document);
refreshPage();
retryPage();

// Continues a search, and receives the live view. The server renders all markup: see src/pages/records/report.rs.

/** The live view drops its oldest rows beyond this number. */
const LIVE_ROWS_MAX = 500;
/** A browser has six connections to the console for all its tabs. Streams get so many, and pages the rest. */
const STREAMS_MAX = 4;
/** How long a live view keeps its connection while others wait for one. */
const TURN_MS = 1000;
const REPLACED_PARTS = ["reading-progress", "reading-outcome", "reading-failures", "reading-pager"];

/**
 * A part of the page, or of an event.
 * @param {string} id
 * @param {NonElementParentNode} root
 */
function part(id, root = document) {
  const element = root.getElementById(id);
  if (!(element instanceof HTMLElement)) throw new Error(`The part ${id} is missing.`);
  return element;
}

/**
 * Parses markup. A template loads no images and runs no scripts.
 * @param {string} markup
 */
function parse(markup) {
  const template = document.createElement("template");
  template.innerHTML = markup;
  return template.content;
}

const reading = part("reading");
const outcome = part("reading-outcome");
const error = part("reading-error");
const isLive = reading.hasAttribute("data-live");

/**
 * Ends the reading, if one is under way.
 * @type {AbortController | null}
 */
let running = null;

/** @param {Element[]} added The newest first, in the live view. */
function addRows(added) {
  const rows = part("record-rows");
  if (!isLive) {
    rows.append(...added);
    return;
  }
  rows.prepend(...added);
  const excess = [...rows.children].slice(LIVE_ROWS_MAX);
  // A record that the viewer has opened stays.
  excess.filter((row) => !row.matches(":focus-within") && !row.querySelector("details[open]")).forEach((row) => row.remove());
}

/** @param {DocumentFragment} content */
function update(content) {
  addRows([...part("record-rows", content).children]);
  for (const id of REPLACED_PARTS) {
    const [shown, fresh] = [part(id), part(id, content)];
    shown.hidden = fresh.hidden || shown === outcome;
    shown.replaceChildren(...fresh.childNodes);
  }
  // The notes of earlier streams still hold for their rows.
  const notes = part("reading-notes");
  const known = new Set([...notes.children].map((note) => note.textContent));
  notes.append(...[...part("reading-notes", content).children].filter((note) => !known.has(note.textContent)));
  notes.hidden = notes.children.length === 0;
}

/** @param {Node | string} message */
function showError(message) {
  error.replaceChildren(message);
  error.hidden = false;
}

/** Ends the stream, which ends the reading on the server, and shows how far it has come. */
function stop() {
  if (!running) return;
  running.abort();
  running = null;
  const hadFocus = reading.contains(document.activeElement);
  reading.hidden = true;
  outcome.hidden = outcome.children.length === 0;
  if (hadFocus) (outcome.querySelector("a") ?? outcome).focus();
}

/** The address that goes on after the last event, if there is more to read. */
function nextStream() {
  return outcome.querySelector("[data-stream]")?.getAttribute("data-stream");
}

/**
 * Receives events until the reading ends, or a live view gives its connection up: when it is hidden, or others wait.
 * @param {AbortSignal} signal
 */
async function receive(signal) {
  const url = nextStream();
  if (signal.aborted) return;
  if (!url) return stop();
  const [source, turn] = [new EventSource(url), new AbortController()];
  const options = { signal: turn.signal };
  const ended = new Promise((resolve) => turn.signal.addEventListener("abort", resolve));
  turn.signal.addEventListener("abort", () => source.close());
  signal.addEventListener("abort", () => turn.abort(), options);
  source.addEventListener("update", (event) => update(parse(event.data)));
  source.addEventListener("failure", (event) => showError(parse(event.data)));
  source.addEventListener("end", stop);
  // The browser would connect to the same address again, and receive the same rows twice.
  source.addEventListener("error", () => {
    stop();
    showError("The connection to the console has ended. If it fails again, load the page again.");
  });
  let timer = 0;
  if (isLive) {
    document.addEventListener("visibilitychange", () => turn.abort(), options);
    const giveWay = async () => (await navigator.locks?.query())?.pending?.length && turn.abort();
    // On a slow connection, a turn that ended before its first event would get nowhere.
    source.addEventListener("update", () => (timer = window.setInterval(giveWay, TURN_MS)), { once: true });
  }
  await ended;
  clearInterval(timer);
}

/**
 * Waits for one of the connections that the tabs share, and receives with it.
 * @param {AbortSignal} signal
 */
async function takeTurn(signal) {
  // Browsers offer locks only with TLS or on loopback.
  if (!navigator.locks) return receive(signal);
  for (let index = 0; index < STREAMS_MAX; index++) {
    const useIfFree = async (/** @type {Lock | null} */ lock) => lock !== null && receive(signal).then(() => true);
    if (await navigator.locks.request(`stream-${index}`, { ifAvailable: true }, useIfFree)) return;
  }
  const name = `stream-${Math.floor(Math.random() * STREAMS_MAX)}`;
  await navigator.locks.request(name, { signal }, () => receive(signal)).catch(() => {});
}

/** Goes on after the last event, if there is more to read. */
async function start() {
  if (!nextStream() || running) return;
  const hadFocus = outcome.contains(document.activeElement);
  outcome.hidden = error.hidden = true;
  reading.hidden = false;
  if (hadFocus) part("reading-stop").focus();
  const { signal } = (running = new AbortController());
  while (!signal.aborted) {
    if (isLive && document.hidden) {
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    } else {
      await takeTurn(signal);
    }
  }
}

part("reading-stop").addEventListener("click", stop);

outcome.addEventListener("click", (event) => {
  const opensElsewhere = event.ctrlKey || event.metaKey || event.shiftKey;
  if (opensElsewhere || !(event.target instanceof Element) || !event.target.closest("[data-stream]")) return;
  event.preventDefault();
  void start();
});

// Browsers keep pages for the back button, and such a page should not go on reading.
window.addEventListener("pagehide", stop);

void start();

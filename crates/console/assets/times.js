// Shows times in the browser's zone if the viewer has chosen that. The server writes them in UTC.

const CHOICE = "dohle-local-time";
/** A time as src/ui/values.rs writes it, or as this file does. */
const TIME = /^(\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d(\.\d{3})?)(?: UTC| ([+-]\d\d:\d\d))?$/;
const HEADINGS = { utc: "Time (UTC)", local: "Time (local)" };

const button = document.getElementById("local-time");
let isLocal = false;

/**
 * The digits of a time in the chosen zone, as `2026-03-01 13:00:05.000`, and the name of the zone.
 * @param {number} milliseconds Since 1970.
 */
function inZone(milliseconds) {
  const minutes = isLocal ? -Math.round(new Date(milliseconds).getTimezoneOffset()) : 0;
  const digits = (/** @type {number} */ time) => new Date(time).toISOString().replace("T", " ").slice(0, 23);
  const offset = `${minutes < 0 ? "-" : "+"}${digits(Math.abs(minutes) * 60_000).slice(11, 16)}`;
  return { digits: digits(milliseconds + minutes * 60_000), zone: isLocal ? offset : "UTC" };
}

/**
 * Writes only what differs, because each change calls `showTimes` again.
 * @param {Element} element
 * @param {string} text
 */
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function showTimes() {
  for (const element of document.querySelectorAll(".time")) {
    const [, day, time, fraction, offset] = TIME.exec(element.textContent ?? "") ?? [];
    if (!day) continue;
    const { digits, zone } = inZone(Date.parse(`${day}T${time}${offset ?? "Z"}`));
    // A precise time is below a heading that names UTC.
    setText(element, fraction && !isLocal ? digits : `${digits.slice(0, fraction ? 23 : 19)} ${zone}`);
  }

  for (const heading of document.querySelectorAll("th, dt")) {
    if (Object.values(HEADINGS).includes(heading.textContent ?? "")) setText(heading, isLocal ? HEADINGS.local : HEADINGS.utc);
  }

  const label = document.getElementById("as-of");
  if (!label) return;
  const { digits, zone } = inZone(Number(label.dataset.ms));
  setText(label, `As of ${digits.slice(11, 19)} ${zone}`);
}

const observer = new MutationObserver(showTimes);

/** @param {boolean} wantsLocal */
function choose(wantsLocal) {
  isLocal = wantsLocal;
  button?.setAttribute("aria-pressed", String(isLocal));
  observer.disconnect();
  showTimes();
  if (isLocal) observer.observe(document.body, { childList: true, subtree: true });
}

if (button) {
  // A browser that forbids storage throws here, and then offers no choice.
  if (localStorage.getItem(CHOICE)) choose(true);
  button.hidden = false;
  button.addEventListener("click", () => {
    choose(!isLocal);
    localStorage.setItem(CHOICE, isLocal ? "true" : "");
  });
}

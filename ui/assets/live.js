// Updates a page's live regions and shows times in the browser's time zone. Pages also work without this script.
"use strict";

// Heartbeat timeout, after which the page is marked stale and reconnects.
const SILENCE_MS = 6000;
const RETRY_MS = 1000;
// How long updates wait after the pointer has moved over a form of a live region.
const AIM_MS = 1000;

const title = document.title;
const clock = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" });
const calendar = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });

function localTime(date) {
  const isToday = date.toDateString() === new Date().toDateString();
  return (isToday ? "" : calendar.format(date) + " ") + clock.format(date);
}

function showLocalTimes(root) {
  for (const time of root.querySelectorAll("time")) {
    const date = new Date(time.dateTime);
    if (isNaN(date)) continue;
    time.title = time.dateTime;
    time.textContent = localTime(date);
  }
  for (const label of root.querySelectorAll("[data-time]")) label.textContent = clock.format(new Date(label.dataset.time));
}

function showTitle() {
  // A hidden page receives no updates, so its tab title shows no status.
  const trouble = !document.hidden && document.querySelector("[data-title]");
  document.title = trouble ? `${trouble.dataset.title} · ${title}` : title;
}

// Read the attribute, because a form field named `id` shadows the form's property.
const idOf = (node) => node.getAttribute?.("id");

// Patches the children of `old` to match `fresh`. Reusing nodes preserves focus, selection and scroll position.
function morph(old, fresh) {
  const byId = new Map([...old.children].filter(idOf).map((child) => [idOf(child), child]));
  const wanted = new Set([...fresh.children].map(idOf));
  for (const [id, child] of byId) if (!wanted.has(id)) child.remove();
  let next = old.firstChild;
  for (const node of [...fresh.childNodes]) {
    const twin = idOf(node) ? byId.get(idOf(node)) : next && !idOf(next) ? next : null;
    byId.delete(idOf(node));
    if (!twin || twin.nodeName !== node.nodeName) {
      old.insertBefore(node, next);
      continue;
    }
    // Moving the focused control would close its menu, so the nodes before it make way.
    while (next && next !== twin && twin.contains(document.activeElement)) {
      const rest = next.nextSibling;
      old.append(next);
      next = rest;
    }
    if (twin === next) next = next.nextSibling;
    else old.insertBefore(twin, next);
    update(twin, node);
  }
  while (next) {
    const rest = next.nextSibling;
    next.remove();
    next = rest;
  }
}

function update(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  // Preserve the user's open or closed state of `<details>`.
  for (const { name } of [...old.attributes]) if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  morph(old, fresh);
}

function showRegion({ id, html }) {
  const region = document.getElementById(id);
  if (!region) return;
  const fresh = document.createElement("template");
  fresh.innerHTML = html;
  showLocalTimes(fresh.content);
  const focused = document.activeElement;
  morph(region, fresh.content);
  if (focused !== document.activeElement && focused.isConnected) focused.focus({ preventScroll: true });
  showTitle();
}

// A button must not move away, or be replaced by another, while the user aims at it.
const postponed = new Map();
let aiming = null;
for (const type of ["pointermove", "pointerdown"]) {
  addEventListener(type, ({ target }) => {
    if (!target.closest?.("[data-live] form")) return;
    clearTimeout(aiming);
    aiming = setTimeout(() => {
      aiming = null;
      for (const region of postponed.values()) showRegion(region);
      postponed.clear();
    }, AIM_MS);
  });
}

function keepUpToDate() {
  const buttons = document.querySelectorAll(".freeze");
  const warning = document.getElementById("connection");
  let events = null;
  let timer = null;
  let heard = new Date();
  let isFrozen = false;

  function say(text) {
    if (warning.textContent !== text) warning.textContent = text;
    document.body.classList.toggle("old", text !== "" && !isFrozen);
  }

  function stop() {
    clearTimeout(timer);
    events?.close();
  }

  function retry() {
    stop();
    if (new Date() - heard > 3 * RETRY_MS) {
      say(`This page is not up to date: no data from the server since ${localTime(heard)}. Reconnecting…`);
    }
    timer = setTimeout(connect, RETRY_MS);
  }

  function expectMore() {
    clearTimeout(timer);
    timer = setTimeout(retry, SILENCE_MS);
  }

  // Browsers allow six connections per server, so hidden pages disconnect.
  function connect() {
    stop();
    showTitle();
    if (isFrozen || document.hidden) return;
    events = new EventSource(location.pathname + location.search);
    events.onmessage = (event) => {
      const region = JSON.parse(event.data);
      if (aiming) postponed.set(region.id, region);
      else showRegion(region);
    };
    events.onerror = retry;
    events.addEventListener("reload", () => location.reload());
    events.addEventListener("refused", (event) => {
      stop();
      say(event.data);
      timer = setTimeout(connect, SILENCE_MS);
    });
    events.addEventListener("beat", (event) => {
      if (event.data !== document.documentElement.dataset.version) location.reload();
      heard = new Date();
      say("");
      expectMore();
    });
    expectMore();
  }

  function toggle() {
    isFrozen = !isFrozen;
    for (const button of buttons) button.textContent = isFrozen ? "Go live" : "Freeze page";
    say(isFrozen ? `Frozen at ${localTime(new Date())}. Only this page is paused; pipelines keep running.` : "");
    connect();
  }

  for (const button of buttons) {
    button.hidden = false;
    button.addEventListener("click", toggle);
  }
  document.addEventListener("visibilitychange", connect);
  addEventListener("pagehide", stop);
  connect();
}

// Prevent double submission: the second response would replace the first.
let sentAt = 0;
document.addEventListener("submit", (event) => {
  if (event.target.method !== "post") return;
  if (Date.now() - sentAt < RETRY_MS) event.preventDefault();
  sentAt = Date.now();
});

document.getElementById("zone")?.replaceChildren(clock.resolvedOptions().timeZone);
showLocalTimes(document);
showTitle();
if (document.querySelector("[data-live]")) keepUpToDate();

// Keeps the regions of a page up to date, and shows times in the zone of the browser. Pages can be read and used without it.
"use strict";

// Without a sign of life for so long the page is called old, and the connection is made anew.
const SILENCE_MS = 6000;
const RETRY_MS = 1000;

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
  // A hidden page is not kept up to date, so its tab claims nothing.
  const trouble = !document.hidden && document.querySelector("[data-title]");
  document.title = trouble ? `${trouble.dataset.title} · ${title}` : title;
}

// Not the property: of a form that is its field of this name.
const idOf = (node) => node.getAttribute?.("id");

// Makes the children of `old` like those of `fresh`. Nodes stay where they can, and with them focus, selection and scrolling.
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
  // Whether details are open is up to the visitor.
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

  // Browsers have six connections to a server, so a page that nobody sees holds none.
  function connect() {
    stop();
    showTitle();
    if (isFrozen || document.hidden) return;
    events = new EventSource(location.pathname + location.search);
    events.onmessage = (event) => showRegion(JSON.parse(event.data));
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

// The answer to a second click would take the place of that to the first.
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

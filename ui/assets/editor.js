// Checks and test-runs the editor's program after each change. The server renders all markup. Requires live.js to be
// loaded first.
"use strict";

const TRIAL_DELAY_MS = 300;
const UPLOAD_BYTES = 4 << 20;
const COMPLETIONS = 12;

const [form, source, highlighted, list, outcome] = ["editor", "source", "highlighted", "completions", "outcome"].map((id) => document.getElementById(id));
let wantsCompletions = false;
let result = null;
let isEdited = false;

async function post(path, fields, signal) {
  const body = new URLSearchParams({ token: form.elements.token.value, source: source.value, ...fields });
  const response = await fetch(`/ui/editor/${path}`, { method: "POST", body, signal });
  if (response.ok) return response;
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  throw new Error(response.status === 401 ? "The session has ended: log in again in another tab." : page.querySelector("main p")?.textContent ?? response.statusText);
}

// Returns a function that runs `task`. Calls during a run cause one more run after it.
function coalesced(regionId, task) {
  let calls = 0;
  return async () => {
    if (calls++ > 0) return;
    while (calls > 0) {
      calls = 1;
      await task().catch((error) => {
        const message = Object.assign(document.createElement("p"), { className: "error", textContent: `Not up to date: ${error.message}` });
        document.getElementById(regionId).replaceChildren(message);
      });
      calls--;
    }
  };
}

const analyse = coalesced("diagnostics", async () => {
  const [text, caret] = [source.value, source.selectionStart];
  const cursor = wantsCompletions ? { cursor: new TextEncoder().encode(text.slice(0, caret)).length } : {};
  const parts = await (await post("analysis", cursor)).json();
  if (text !== source.value) return;
  highlighted.firstChild.innerHTML = parts.highlighted;
  document.getElementById("numbers").innerHTML = parts.numbers;
  showRegion({ id: "diagnostics", html: parts.diagnostics });
  offer(wantsCompletions && caret === source.selectionStart ? parts.completions.filter((name) => name !== typedWord()) : []);
});

const runTrial = coalesced("outcome", async () => {
  const parts = await (await post("trial", { ...Object.fromEntries(new FormData(form)), ...(result ? { result } : {}) })).json();
  for (const [id, html] of Object.entries(parts)) showRegion({ id, html });
  if (result) document.getElementById("explanation")?.scrollIntoView({ block: "nearest" });
});

// Returns the range of the highlighted copy between two offsets of its text.
function rangeOf(start, end) {
  const [range, nodes] = [new Range(), document.createTreeWalker(highlighted, NodeFilter.SHOW_TEXT)];
  range.selectNodeContents(highlighted.firstChild);
  for (let offset = 0; nodes.nextNode() && offset <= end; offset += nodes.currentNode.length) {
    const { currentNode: node } = nodes;
    if (start >= offset && start <= offset + node.length) range.setStart(node, start - offset);
    if (end <= offset + node.length) range.setEnd(node, end - offset);
  }
  return range;
}

// The text area is transparent, so an edit is copied to the highlighted text before the server has answered.
function copyEdit() {
  const [old, text] = [highlighted.textContent, source.value];
  let [start, kept] = [0, 0];
  while (start < old.length && old[start] === text[start]) start++;
  while (kept < Math.min(old.length, text.length) - start && old.at(-1 - kept) === text.at(-1 - kept)) kept++;
  const range = rangeOf(start, old.length - kept);
  range.deleteContents();
  range.insertNode(new Text(text.slice(start, text.length - kept)));
}

const typedWord = () => source.value.slice(Math.max(0, source.selectionStart - 200), source.selectionStart).match(/\w*$/)[0];

function offer(names) {
  list.replaceChildren(...names.slice(0, COMPLETIONS).map((name, index) => {
    return Object.assign(document.createElement("li"), { id: `completion-${index}`, role: "option", textContent: name });
  }));
  list.hidden = names.length === 0;
  list.removeAttribute("style");
  source.removeAttribute("aria-activedescendant");
  if (list.hidden) return;
  const caret = rangeOf(Math.max(0, source.selectionStart - 1), source.selectionStart).getBoundingClientRect();
  list.style.left = `${Math.min(caret.right, innerWidth - list.offsetWidth) + scrollX}px`;
  list.style.top = `${caret.bottom + scrollY}px`;
  select(list.firstChild);
}

function select(option) {
  for (const other of list.children) other.ariaSelected = other === option;
  source.setAttribute("aria-activedescendant", option.id);
}

function dismiss() {
  wantsCompletions = false;
  offer([]);
}

// Unlike an assignment to the value, this can be undone.
const insert = (text) => document.execCommand("insertText", false, text);

function accept(option) {
  source.selectionStart -= typedWord().length;
  insert(option.textContent);
  dismiss();
}

source.addEventListener("keydown", (event) => {
  const selected = list.querySelector("[aria-selected=true]");
  if (event.key === " " && event.ctrlKey) {
    wantsCompletions = true;
    analyse();
  } else if (selected && event.key === "ArrowDown") select(selected.nextSibling ?? list.firstChild);
  else if (selected && event.key === "ArrowUp") select(selected.previousSibling ?? list.lastChild);
  else if (selected && event.key === "Tab" && !event.shiftKey) accept(selected);
  else return /^(Escape|Arrow|Home|End|Page)/.test(event.key) && dismiss();
  event.preventDefault();
});
source.addEventListener("input", (event) => {
  wantsCompletions = event.inputType === "insertText" && /^[\w.(]$/.test(event.data);
  isEdited = true;
  copyEdit();
  offer([]);
  analyse();
});
for (const type of ["blur", "click"]) source.addEventListener(type, dismiss);
list.addEventListener("mousedown", (event) => {
  event.preventDefault();
  if (event.target !== list) accept(event.target);
});

// Shows the events of a pipeline as they arrive, until the chosen time is over or the button is pressed again.
let capturing = null;
async function capture(button) {
  if (capturing) return capturing.abort();
  capturing = new AbortController();
  button.textContent = "Stop";
  const { events, pipeline, seconds } = form.elements;
  const notice = document.getElementById("captured");
  notice.textContent = "No events have arrived yet.";
  try {
    const response = await post("capture", { pipeline: pipeline.value, seconds: seconds.value }, capturing.signal);
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let [captured, rest] = ["", ""];
    for (let chunk; !(chunk = await reader.read()).done; ) {
      const lines = (rest + chunk.value).split("\n");
      rest = lines.pop();
      const updates = lines.map((line) => JSON.parse(line));
      captured += updates.map((update) => update.lines).join("");
      if (!updates.at(-1)?.count) continue;
      events.value = captured;
      showRegion({ id: "captured", html: updates.at(-1).notice });
    }
  } catch (error) {
    if (!capturing.signal.aborted) notice.textContent = `The capture has failed: ${error.message}`;
  }
  capturing = null;
  button.textContent = "Capture";
  runTrial();
}

let trialTimer = null;
form.addEventListener("input", ({ target }) => {
  if (["source", "group", "name"].includes(target.name)) document.getElementById("changes")?.replaceChildren();
  if (target.name === "source") document.querySelector("#saved .good")?.remove();
  if (!["source", "events", "key"].includes(target.name)) return;
  result = null;
  clearTimeout(trialTimer);
  trialTimer = setTimeout(runTrial, TRIAL_DELAY_MS);
});
form.addEventListener("submit", (event) => {
  const { name, value } = event.submitter;
  // The comparison opens in another tab.
  if (value === "compare") return;
  if (name !== "result" && value !== "try" && value !== "capture") return void (isEdited = false);
  event.preventDefault();
  event.stopPropagation();
  if (value === "capture") return capture(event.submitter);
  result = name === "result" ? value : null;
  runTrial();
});
addEventListener("beforeunload", (event) => isEdited && event.preventDefault());

document.getElementById("upload").addEventListener("change", async ({ target: { files: [file] } }) => {
  if (!file) return;
  const fits = file.size <= UPLOAD_BYTES;
  document.getElementById("captured").textContent = fits ? "" : `${file.name} has more than 4 MiB; use rarog run --ui --input for large files.`;
  if (!fits) return;
  form.elements.events.value = await file.text();
  runTrial();
});
document.getElementById("uploading").hidden = false;
form.classList.add("scripted");
// A browser restores what was typed when the user returns to the page.
addEventListener("pageshow", () => highlighted.textContent !== source.value && source.dispatchEvent(new InputEvent("input", { bubbles: true })));

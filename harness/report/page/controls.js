// Moves the view, by hand, by key and by the page's address, and tells of what is selected.

const NEAREST_MS = 0.05, FIRST_FAULTS_MAX = 55; // and a few that begin later
const SPAN_MS = 15_000; // of a page that follows what happens
const most = () => (story.live ? lastMs : lastMs * 1.02);
let listing = 0;

function show(begin, end) {
  const first = story.live ? Math.min(0, lastMs - SPAN_MS) : 0;
  const span = Math.min(most() - first, Math.max(NEAREST_MS, end - begin));
  view.begin = Math.min(Math.max(first, begin), most() - span);
  view.end = view.begin + span;
  if (story.live) view.follows = view.end >= most() - 1;
  redraw();
  clearTimeout(listing);
  listing = setTimeout(settle, 60); // when it stands still
}

function settle() {
  listView();
  if (view.follows) return history.replaceState(null, "", location.pathname);
  const said = new URLSearchParams({ from: view.begin.toFixed(3), to: view.end.toFixed(3) });
  if (view.cursor !== null) said.set("at", view.cursor.toFixed(3));
  if (words.length) said.set("find", words.join(" "));
  if (view.mark !== null) said.set("mark", view.mark.toFixed(3));
  if (view.selected) said.set("thing", view.selected.id);
  if (view.only) said.set("only", view.only);
  for (const name of view.hidden) said.append("hide", name);
  if (shownFinding >= 0) said.set("finding", shownFinding + 1);
  history.replaceState(null, "", `#${said}`);
}

function zoom(times, at = view.cursor !== null && view.cursor >= view.begin && view.cursor <= view.end ? view.cursor : (view.begin + view.end) / 2) {
  show(at - (at - view.begin) / times, at + (view.end - at) / times);
}

const moveBy = (part) => show(view.begin + part * (view.end - view.begin), view.end + part * (view.end - view.begin));
const moveTo = (ms) => moveBy((ms - (view.begin + view.end) / 2) / (view.end - view.begin));

// Tells of a thing, and has it in view.
function select(one) {
  view.selected = one;
  moveCursor(one.begin);
  element("detail").textContent = described(one);
  if (one.begin < view.begin || one.begin > view.end) moveTo(one.begin);
  else show(view.begin, view.end);
  if (one.kind === "operation") {
    const top = rows.get(lanesOf[one.lane].name)?.top ?? 0;
    if (top < lanes.scrollTop || top + CLIENT > lanes.scrollTop + lanes.clientHeight) lanes.scrollTop = top - lanes.clientHeight / 2;
  }
}

function moveCursor(ms) {
  view.cursor = ms;
  const isMeasured = ms !== null && view.mark !== null;
  element("measured").textContent = isMeasured ? `${seconds(Math.abs(ms - view.mark))} between` : "";
}

// From here on the time to wherever the cursor is.
function measure() {
  view.mark = view.mark === null ? view.cursor ?? view.begin : null;
  element("measure").setAttribute("aria-pressed", String(view.mark !== null));
  moveCursor(view.cursor);
  show(view.begin, view.end);
}

// ---- which rows ----

function showRows(only, hidden) {
  [view.only, view.hidden] = [only, new Set(hidden)];
  layOut();
  const isLess = Boolean(only) || view.hidden.size > 0;
  element("rows").hidden = !isLess;
  element("rows").textContent = only ? `All rows, not ${plain(only)} alone` : `All rows, ${view.hidden.size} hidden`;
  fillList();
  show(view.begin, view.end);
}
const showAllRows = () => showRows("", []);
const hideRow = (name) => showRows("", [...view.hidden, name]);
element("rows").addEventListener("click", showAllRows);
element("names").addEventListener("click", (event) => {
  const name = event.target.dataset.row;
  if (event.shiftKey) return hideRow(name);
  const isOne = name && !name.startsWith(":");
  if (isOne) showRows(view.only === name ? "" : name, view.hidden);
  [...element("names").children].find((button) => button.dataset.row === name)?.focus();
});

// ---- where it opens ----

// The failure, with the faults that were in force, or else with all before it; never more than one can take in.
// Where there were none, with what was logged last.
const LAST_LINES = 20;
const tellFailure = () => element("detail").replaceChildren(...momentsOf(story), story.seen.map(plain).join("\n"));

// How it came to it, in the order of time.
function momentsOf({ moments }) {
  if (!moments.length) return [];
  const list = document.createElement("ol");
  list.className = "moments";
  for (const [at, text] of moments) {
    const row = document.createElement("li"), time = document.createElement("time");
    time.textContent = seconds(at, 2);
    row.append(time, ` ${plain(text)}`);
    row.addEventListener("click", () => { moveCursor(at); moveTo(at); });
    list.append(row);
  }
  return [list];
}

function showFailure() {
  if (story.live) return follow();
  tellFailure();
  view.selected = null;
  if (story.failed === null) return show(0, Infinity);
  const befell = [...faults, ...states].filter((one) => one.begin <= story.failed);
  const then = befell.filter((one) => (one.end ?? Infinity) >= story.failed);
  const logged = things.filter((one) => one.kind === "log" && one.begin <= story.failed).slice(-LAST_LINES);
  const before = [then, befell, logged, [{ begin: 0 }]].find((all) => all.length);
  moveCursor(story.failed);
  showFrom(Math.min(story.failed, ...before.map((one) => one.begin)), story.failed);
}

function showFrom(begin, end) {
  const margin = Math.max(5, (end - begin) * 0.12);
  const ends = [...faults, ...states].filter((one) => one.begin <= end).map((one) => one.end ?? lastMs).sort((a, b) => b - a);
  show(Math.max(begin - margin, ends.length > FIRST_FAULTS_MAX ? ends[FIRST_FAULTS_MAX] : 0), Math.min(most(), end + margin));
}

// ---- findings ----

const findingButtons = story.findings.map((finding, place) => {
  const button = document.createElement("button");
  button.textContent = plain(finding.title);
  button.setAttribute("aria-pressed", "false");
  button.addEventListener("click", () => showFinding(place));
  if (story.findings.length > 1 || !story.isOfChecker) element("findings").append(button); // else the headline tells of it
  return button;
});
let shownFinding = -1;

function showFinding(place) {
  if (!story.findings.length) return;
  shownFinding = (place + story.findings.length) % story.findings.length;
  findingButtons.forEach((button, number) => button.setAttribute("aria-pressed", String(number === shownFinding)));
  const finding = story.findings[shownFinding];
  const stuck = finding.operations[finding.operations.length - 1];
  view.found = new Map(finding.marks);
  view.selected = null;
  const culprit = operations[finding.culprit] ?? operations[stuck];
  if (culprit) {
    const isThen = (one) => one.begin <= (culprit.end ?? culprit.begin) && (one.end ?? Infinity) >= culprit.begin;
    const involved = [...finding.operations.map((one) => operations[one]), ...[...faults, ...states].filter(isThen)];
    moveCursor(culprit.begin);
    layOut(); // with its clients first
    lanes.scrollTop = 0;
    showFrom(Math.min(...finding.moments.map(([at]) => at), ...involved.map((one) => one.begin)), Math.max(...finding.operations.map((one) => operations[one].end ?? operations[one].begin)));
  }
  const text = finding.text.split("\n").map(plain).join("\n");
  const all = finding.order.length ? [...orderOf(finding, stuck), text] : [text];
  const isTold = finding.gone !== null || finding.brief;
  element("detail").replaceChildren(...momentsOf(finding), plain(finding.brief), ...(isTold ? [folded("What the checker says", all)] : all));
}

// The order that explains most, with the state after each step, and what cannot come next.
function orderOf(finding, stuck) {
  const steps = document.createElement("ol");
  const add = (place, text, name = "") => {
    const row = document.createElement("li");
    row.textContent = text;
    row.className = name;
    row.addEventListener("click", () => select(operations[place]));
    steps.append(row);
  };
  const told = (one) => `${whose(one)}: ${said(one)}`;
  for (const [place, state] of finding.order) add(place, `${told(operations[place])}; then it is ${plain(state)}`);
  add(stuck, `\u2717 cannot come next: ${told(operations[stuck])}`, "stuck");
  return ["The order that explains most answers:", steps];
}

function folded(title, parts) {
  const [all, summary] = ["details", "summary"].map((tag) => document.createElement(tag));
  summary.textContent = title;
  all.append(summary, ...parts);
  return all;
}

// ---- search ----

function setFind(text) {
  element("find").value = text;
  setWords(text);
  const found = things.filter((one) => one.isHit).length;
  element("hits").textContent = words.length ? `${found.toLocaleString("en")} found` : "";
  fillList();
  show(view.begin, view.end);
}

function goToHit(by) {
  const hits = things.filter((one) => one.isHit);
  if (!hits.length) return;
  const chosen = view.selected ? hits.indexOf(view.selected) : -1;
  const place = chosen >= 0 ? chosen + by : firstAt(hits, view.cursor ?? 0) - (by < 0 ? 1 : 0);
  const number = (place + hits.length) % hits.length;
  element("hits").textContent = `${(number + 1).toLocaleString("en")} of ${hits.length.toLocaleString("en")}`;
  select(hits[number]);
}

function clear() {
  element("find").blur();
  view.found = new Map();
  [view.mark, view.selected, shownFinding] = [null, null, -1];
  moveCursor(null);
  element("measure").setAttribute("aria-pressed", "false");
  findingButtons.forEach((button) => button.setAttribute("aria-pressed", "false"));
  tellFailure();
  showRows("", []);
  setFind("");
}

function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  readColours();
  draw();
}

function toggleAnswers() {
  view.answers = !view.answers;
  redraw();
}

function save() {
  const both = document.createElement("canvas");
  [both.width, both.height] = [timeline.width, axis.height + timeline.height];
  const pen = both.getContext("2d");
  pen.drawImage(axis, 0, 0);
  pen.drawImage(timeline, 0, axis.height);
  const link = document.createElement("a");
  link.download = "cutheal.png";
  link.href = both.toDataURL("image/png");
  link.click();
}

const toggleTheme = () => setTheme(document.documentElement.dataset.theme === "dark" ? "light" : "dark");
const ACTS = {
  in: () => zoom(1.6), out: () => zoom(1 / 1.6), fit: () => show(0, Infinity), failure: showFailure,
  next: () => goToHit(1), before: () => goToHit(-1), theme: toggleTheme, save, measure, help: () => element("keys").showModal(),
};
for (const [id, act] of Object.entries(ACTS)) element(id).addEventListener("click", act);

const KEYS = {
  ArrowLeft: () => moveBy(-0.2), ArrowRight: () => moveBy(0.2), ArrowDown: () => step(1), ArrowUp: () => step(-1),
  "+": ACTS.in, "=": ACTS.in, "-": ACTS.out, 0: ACTS.fit, f: showFailure,
  n: () => showFinding(shownFinding + 1), p: () => showFinding(shownFinding < 0 ? -1 : shownFinding - 1),
  a: toggleAnswers, t: toggleTheme, s: save, "/": () => element("find").focus(), m: measure, "?": ACTS.help,
  h: () => { if (document.activeElement?.dataset.row) hideRow(document.activeElement.dataset.row); }, r: showAllRows,
};
document.addEventListener("keydown", (event) => {
  if (element("keys").open) return;
  if (event.key === "Escape") return clear();
  if (event.target !== element("find") && event.target.matches("input, select")) return undefined;
  if (event.target === element("find")) return event.key === "Enter" ? goToHit(event.shiftKey ? -1 : 1) : undefined;
  if (event.ctrlKey || event.metaKey || event.altKey || !KEYS[event.key]) return;
  event.preventDefault();
  KEYS[event.key]();
});
element("find").addEventListener("input", (event) => setFind(event.target.value));

// ---- by hand: one pointer moves, two zoom ----

const pointers = new Map();
let travelled = 0;
const inCanvas = (event) => {
  const box = timeline.getBoundingClientRect();
  return [event.clientX - box.left, event.clientY - box.top + lanes.scrollTop];
};

timeline.addEventListener("pointerdown", (event) => {
  timeline.setPointerCapture(event.pointerId);
  pointers.set(event.pointerId, event.clientX);
  travelled = 0;
});
timeline.addEventListener("pointermove", (event) => {
  const before = pointers.get(event.pointerId);
  if (before === undefined) {
    const one = view.selected || shownFinding >= 0 ? null : thingAt(...inCanvas(event));
    if (one) element("detail").textContent = described(one);
    return;
  }
  const others = [...pointers].filter(([id]) => id !== event.pointerId).map(([, px]) => px);
  pointers.set(event.pointerId, event.clientX);
  travelled += Math.abs(event.clientX - before);
  const left = timeline.getBoundingClientRect().left;
  if (others.length) {
    const [was, is] = [Math.abs(before - others[0]), Math.abs(event.clientX - others[0])];
    if (was > 5 && is > 5) zoom(is / was, msAt((event.clientX + others[0]) / 2 - left));
  } else moveBy((before - event.clientX) / (width - gutter));
});
for (const end of ["pointerup", "pointercancel"]) {
  timeline.addEventListener(end, (event) => {
    const isClick = end === "pointerup" && pointers.size === 1 && travelled < 5;
    pointers.delete(event.pointerId);
    const [px, py] = inCanvas(event);
    if (!isClick || px <= gutter) return;
    const one = thingAt(px, py);
    if (one) select(one);
    else {
      view.selected = null;
      moveCursor(msAt(px));
    }
    show(view.begin, view.end);
  });
}
timeline.addEventListener("dblclick", (event) => zoom(3, msAt(inCanvas(event)[0])));
timeline.addEventListener("wheel", (event) => {
  if (event.ctrlKey || event.metaKey) zoom(Math.exp(-event.deltaY / 200), msAt(inCanvas(event)[0]));
  else if (event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY)) moveBy((event.deltaX || event.deltaY) / (width - gutter));
  else return;
  event.preventDefault();
}, { passive: false });
for (const name of ["pointerdown", "pointermove"]) {
  overview.addEventListener(name, (event) => {
    if (event.buttons) moveTo(((event.clientX - overview.getBoundingClientRect().left - gutter) / (width - gutter)) * most());
  });
}
lanes.addEventListener("scroll", redraw);

// ---- begin ----

const whoseSeconds = (speed) => (speed > 1 ? `Seconds are the nodes' own: ${speed} pass in a real one` : "");
const count = (number, what) => `${number.toLocaleString("en")} ${what}${number === 1 ? "" : "s"}`;
const sizes = [[story.nodes.filter((node) => node.isNode), "node"], [operations, "operation"], [[...faults, ...states], "fault"], [messages, "message"]].filter(([all]) => all.length).map(([all, what]) => count(all.length, what)).join(", ");
element("summary").textContent = `${story.failed === null ? "" : `The test failed at ${seconds(story.failed, 2)}. `}${[sizes, whoseSeconds(story.speed)].filter(Boolean).join(". ")}`;
element("silent").hidden = messages.length > 0 || !story.nodes.length || Boolean(story.packets);
timeline.setAttribute("aria-label", `Timeline of ${sizes}; the list below has the same as text`);

// An address leads to what was in view when it was copied.
function followAddress(address) {
  const said = new URLSearchParams(new URL(address).hash.slice(1)), number = (name) => Number.parseFloat(said.get(name));
  showRows(said.get("only") ?? "", said.getAll("hide"));
  if (said.get("finding")) showFinding(number("finding") - 1);
  if (said.get("find")) setFind(said.get("find"));
  const thing = things.find((one) => one.id === said.get("thing"));
  if (number("to") > number("from")) {
    if (!said.get("finding")) tellFailure();
    if (thing) select(thing);
    view.mark = number("mark") >= 0 ? number("mark") : null;
    moveCursor(number("at") >= 0 ? number("at") : null);
    show(number("from"), number("to"));
  } else if (!said.get("finding")) (story.findings.length && story.isOfChecker ? () => showFinding(0) : showFailure)();
}

let themeBefore = "";
window.addEventListener("beforeprint", () => {
  themeBefore = document.documentElement.dataset.theme;
  view.isPrinted = true;
  setTheme("light");
});
window.addEventListener("afterprint", () => {
  view.isPrinted = false;
  setTheme(themeBefore);
});
// By the time of the event, `settle` may have put the view of before into the address again.
if (!story.live) window.addEventListener("hashchange", (event) => followAddress(event.newURL));
layOut();
new ResizeObserver(() => { redraw(); showLines(); }).observe(lanes);
setTheme(window.matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light");
if (story.findings.length || !logLines.length) listed.add("operation");
if (!story.live) followAddress(location.href);
fillList();

// The chronological list of the items in view. It is virtualized, but a few hundred lines around the visible
// ones exist in the DOM, so that selecting text and the browser's own search still work.

const LINE_HEIGHT = 20;
const EXTRA_LINES = 150;
const MATCH_INDENT = 220;
const KIND_TITLES = { log: "Logs", operation: "Operations", request: "Requests", message: "Messages" };

const listBox = element("list");
const listLines = element("lines");

const listedKinds = new Set(["log", "request", "fault", "state", "leader", "command", "failure"]);
const isTestOfLink = !report.live && !logLines.length && !operations.length;
if (isTestOfLink) listedKinds.add("message"); // It has nothing else.

let listCandidates = [];
let listedItems = [];
let renderedRange = null; // The indexes of the lines that are in the DOM, as { start, stop }.

function createKindButton(kind) {
  const button = document.createElement("button");
  const title = KIND_TITLES[kind];
  button.textContent = report.live ? title : `${title} ${formatNumber(ITEMS_BY_KIND[kind].length)}`;
  button.dataset.kind = kind;
  button.addEventListener("click", () => {
    if (listedKinds.has(kind)) listedKinds.delete(kind);
    else listedKinds.add(kind);
    fillList();
  });
  return button;
}

const kindsWithItems = Object.keys(KIND_TITLES).filter((kind) => ITEMS_BY_KIND[kind].length);
const kindButtons = (report.live ? ["log", "message"] : kindsWithItems).map(createKindButton);
element("kinds").append(...kindButtons);

// Collects the search hits or, without a search, the items of the enabled kinds.
function fillList() {
  for (const button of kindButtons) {
    button.setAttribute("aria-pressed", String(listedKinds.has(button.dataset.kind)));
  }
  const isWanted = (item) => (searchWords.length ? item.isHit : listedKinds.has(item.kind));
  listCandidates = items.filter((item) => passesFilter(item) && isWanted(item));
  listItemsInView();
}

// Lists the items in the visible time range. A search, and a view that follows a live cluster, ignore it.
function listItemsInView() {
  listedItems = listCandidates;
  if (!searchWords.length && !view.followsLive) {
    const startIndex = firstIndexAt(listCandidates, view.begin);
    listedItems = listCandidates.slice(startIndex, firstIndexAt(listCandidates, view.end));
  }
  listBox.dataset.lines = listedItems.length;
  listLines.style.height = `${listedItems.length * LINE_HEIGHT}px`;
  scrollListTo(view.selected?.begin ?? view.cursor ?? report.failed ?? view.end);
}

function renderLines() {
  const visibleStart = Math.floor(listBox.scrollTop / LINE_HEIGHT);
  const visibleCount = Math.ceil(listBox.clientHeight / LINE_HEIGHT);
  const visibleStop = Math.min(listedItems.length, visibleStart + visibleCount);
  if (renderedRange && renderedRange.start <= visibleStart && visibleStop <= renderedRange.stop) return;

  const extraLines = view.followsLive ? 0 : EXTRA_LINES; // A live list is rebuilt for every event.
  const start = Math.max(0, visibleStart - extraLines);
  const stop = Math.min(listedItems.length, visibleStop + extraLines);
  renderedRange = { start, stop };
  const lines = listedItems.slice(start, stop).map((item, offset) => createLine(item, start + offset));
  listLines.replaceChildren(...lines);
}

function createTextElement(tag, text) {
  const created = document.createElement(tag);
  created.textContent = text;
  return created;
}

function createLine(item, index) {
  const line = document.createElement("div");
  const isSelected = item === view.selected;
  line.className = `line ${item.level ?? item.kind}${isSelected ? " now" : ""}`;
  line.id = `line-${index}`;
  line.style.top = `${index * LINE_HEIGHT}px`;
  line.setAttribute("role", "option");
  line.setAttribute("aria-selected", String(isSelected));
  const matchingLine = matchingExtraLine(item);
  line.append(
    createTextElement("time", `${formatSeconds(item.begin).padStart(10)}  `),
    createTextElement("b", `${ownerOf(item)}  `),
    // The summary is cut short, or it could push the match out of sight.
    createTextElement("span", matchingLine ? `${fitText(summaryOf(item), MATCH_INDENT)}  ` : summaryOf(item)),
    matchingLine ? createTextElement("mark", matchingLine.trim()) : "",
  );
  return line;
}

// Scrolls to the selected item, or else to the last item at or before a time.
function scrollListTo(ms) {
  let index = listedItems.indexOf(view.selected);
  // Times are rounded to microseconds, so half of one later is after every item at this time.
  if (index < 0) index = Math.max(0, firstIndexAt(listedItems, ms + 0.0005) - 1);
  const top = index * LINE_HEIGHT;
  const isVisible = listBox.scrollTop <= top && top + LINE_HEIGHT <= listBox.scrollTop + listBox.clientHeight;
  if (!isVisible) listBox.scrollTop = Math.max(0, top - listBox.clientHeight / 2);
  listBox.setAttribute("aria-activedescendant", `line-${index}`);
  renderedRange = null;
  renderLines();
}

// Returns the index of the item before (-1) or after (1) the selected one, or else next to a time.
function adjacentIndex(sortedItems, direction, ms) {
  const selectedIndex = sortedItems.indexOf(view.selected);
  if (selectedIndex >= 0) return selectedIndex + direction;
  const nextIndex = firstIndexAt(sortedItems, ms);
  return direction < 0 ? nextIndex - 1 : nextIndex;
}

function selectAdjacentLine(direction) {
  const item = listedItems[adjacentIndex(listedItems, direction, view.cursor ?? view.begin)];
  if (item) select(item);
}

listBox.addEventListener("scroll", renderLines);
listBox.addEventListener("click", (event) => {
  const line = event.target.closest(".line");
  const isSelectingText = String(getSelection()) !== "";
  if (line && !isSelectingText) select(listedItems[Number(line.id.slice("line-".length))]);
});

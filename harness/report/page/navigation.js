// Changes what the view shows: the time range, the selection, the rows, the search and the current finding.

const MIN_RANGE_MS = 0.05;
const LIVE_RANGE_MS = 15_000; // The initial range of a live view.
const SETTLE_AFTER_MS = 60;
const MAX_INITIAL_FAULTS = 55; // The initial view shows about this many faults at most.
const INITIAL_LINES = 20;

const detailsPane = element("detail");
let settleTimer = 0;
let findingIndex = -1;

const axisEnd = () => (report.live ? lastMs : lastMs * AXIS_MARGIN);

function showRange(begin, end) {
  const axisBegin = report.live ? Math.min(0, lastMs - LIVE_RANGE_MS) : 0;
  const length = Math.min(axisEnd() - axisBegin, Math.max(MIN_RANGE_MS, end - begin));
  view.begin = Math.min(Math.max(axisBegin, begin), axisEnd() - length);
  view.end = view.begin + length;
  if (report.live) view.followsLive = view.end >= axisEnd() - 1;
  scheduleDraw();
  clearTimeout(settleTimer);
  settleTimer = setTimeout(settle, SETTLE_AFTER_MS);
}

const refreshView = () => showRange(view.begin, view.end);
const showWholeRun = () => showRange(0, Infinity);

// Updates the list and the URL, once the view has stopped moving.
function settle() {
  listItemsInView();
  history.replaceState(null, "", view.followsLive ? location.pathname : `#${viewParameters()}`);
}

// Users share URLs, so the names of these parameters must not change.
function viewParameters() {
  const parameters = new URLSearchParams({ from: view.begin.toFixed(3), to: view.end.toFixed(3) });
  if (view.cursor !== null) parameters.set("at", view.cursor.toFixed(3));
  if (searchWords.length) parameters.set("find", searchWords.join(" "));
  if (view.measureFrom !== null) parameters.set("mark", view.measureFrom.toFixed(3));
  if (view.selected) parameters.set("thing", view.selected.id);
  if (view.onlyRow) parameters.set("only", view.onlyRow);
  for (const name of view.hiddenRows) parameters.append("hide", name);
  if (findingIndex >= 0) parameters.set("finding", findingIndex + 1);
  return parameters;
}

// Restores the view that was visible when a URL was copied. Without parameters, it shows the failure.
function restoreFromUrl(url) {
  const parameters = new URLSearchParams(new URL(url).hash.slice(1));
  const numberOf = (name) => Number.parseFloat(parameters.get(name));
  const timeOf = (name) => (numberOf(name) >= 0 ? numberOf(name) : null);
  const hasFinding = Boolean(parameters.get("finding"));
  filterRows(parameters.get("only") ?? "", parameters.getAll("hide"));
  if (hasFinding) showFinding(numberOf("finding") - 1);
  if (parameters.get("find")) search(parameters.get("find"));

  if (numberOf("to") > numberOf("from")) {
    const linkedItem = items.find((item) => item.id === parameters.get("thing"));
    if (!hasFinding) showFailureDetails();
    if (linkedItem) select(linkedItem);
    view.measureFrom = timeOf("mark");
    moveCursor(timeOf("at"));
    showRange(numberOf("from"), numberOf("to"));
  } else if (!hasFinding) {
    if (report.findings.length && report.isOfChecker) showFinding(0);
    else showFailure();
    if (report.key && findingIndex < 0) search(`"${report.key}"`);
  }
}

// The cursor stays in place if it is in view, and otherwise the middle does.
function defaultZoomCenter() {
  const isCursorInView = view.cursor !== null && view.begin <= view.cursor && view.cursor <= view.end;
  return isCursorInView ? view.cursor : (view.begin + view.end) / 2;
}

function zoom(factor, center = defaultZoomCenter()) {
  showRange(center - (center - view.begin) / factor, center + (view.end - center) / factor);
}

const panByMs = (ms) => showRange(view.begin + ms, view.end + ms);
const panByFraction = (fraction) => panByMs(fraction * (view.end - view.begin));
const centerOn = (ms) => panByMs(ms - (view.begin + view.end) / 2);

// Selects an item, shows its details, and scrolls it into view.
function select(item) {
  view.selected = item;
  moveCursor(item.begin);
  showDetails(item);
  if (item.begin < view.begin || item.begin > view.end) centerOn(item.begin);
  else refreshView();
  if (item.kind !== "operation") return;
  const top = rowOfOperation(item)?.top ?? 0;
  const isVisible =
    scroller.scrollTop <= top && top + CLIENT_HEIGHT <= scroller.scrollTop + scroller.clientHeight;
  if (!isVisible) scroller.scrollTop = top - scroller.clientHeight / 2;
}

// Shows an item in full. Its extra lines that have a search word are marked, and scrolled into view.
function showDetails(item) {
  const [summary, ...extraLines] = detailsOf(item).split("\n");
  const marked = extraLines.map((line) => (hasAnyWord(line) ? createTextElement("mark", line) : line));
  detailsPane.replaceChildren(summary);
  for (const line of marked) detailsPane.append("\n", line);
  const match = marked[extraLines.indexOf(matchingExtraLine(item))];
  detailsPane.scrollTop = match ? match.offsetTop - detailsPane.clientHeight / 2 : 0;
}

function moveCursor(ms) {
  view.cursor = ms;
  const isMeasuring = ms !== null && view.measureFrom !== null;
  element("measured").textContent = isMeasuring
    ? `${formatSeconds(Math.abs(ms - view.measureFrom))} between`
    : "";
}

// Starts or stops measuring the time from the cursor to the next click.
function toggleMeasuring() {
  const isStarting = view.measureFrom === null;
  view.measureFrom = isStarting ? (view.cursor ?? view.begin) : null;
  element("measure").setAttribute("aria-pressed", String(isStarting));
  moveCursor(view.cursor);
  refreshView();
}

function filterRows(onlyRow, hiddenRows) {
  view.onlyRow = onlyRow;
  view.hiddenRows = new Set(hiddenRows);
  layOut();
  const filter = onlyRow ? `only ${printable(onlyRow)} now` : `${view.hiddenRows.size} hidden`;
  element("rows").hidden = !onlyRow && !view.hiddenRows.size;
  element("rows").textContent = `Show all rows (${filter})`;
  fillList();
  refreshView();
}

const showAllRows = () => filterRows("", []);
const hideRow = (key) => filterRows("", [...view.hiddenRows, key]);

function showFailureDetails() {
  detailsPane.replaceChildren(...createEventList(report.moments), ...report.seen.flatMap(createSeenLine));
}

// Three spaces separate the steps of a story, and a narrow pane breaks a line only there.
function createSeenLine(line, index) {
  const text = printable(line);
  const parts = report.key && /\S {3}/.test(text) ? text.split(/(?<=\S {3})/) : null;
  const steps = parts?.map((part) => Object.assign(createTextElement("span", part), { className: "step" }));
  return [index ? "\n" : "", ...(steps ?? [text])];
}

// Returns the clickable list of the events that led to a failure, in an array that is empty without events.
function createEventList(events) {
  if (!events.length) return [];
  const eventList = document.createElement("ol");
  eventList.className = "moments";
  for (const [time, text] of events) {
    const entry = document.createElement("li");
    entry.append(createTextElement("time", formatSeconds(time, 2)), ` ${printable(text)}`);
    entry.addEventListener("click", () => {
      moveCursor(time);
      centerOn(time);
    });
    eventList.append(entry);
  }
  return [eventList];
}

// Shows the failure and the faults that were active. If none was, it shows the earlier faults, or else the
// last log lines. The test's last requests are always included.
function showFailure() {
  if (report.live) return followLive();
  showFailureDetails();
  view.selected = null;
  if (report.drill) {
    const [begin, end] = report.drill;
    moveCursor(report.failed ?? begin);
    return showRangeWithMargin(begin, report.failed ?? end);
  }
  if (report.failed === null) return showWholeRun();

  const beganBefore = (item) => item.begin <= report.failed;
  const earlierFaults = [...faults, ...states].filter(beganBefore);
  const activeFaults = earlierFaults.filter((item) => (item.end ?? Infinity) >= report.failed);
  const lastLines = items.filter((item) => item.kind === "log" && beganBefore(item)).slice(-INITIAL_LINES);
  const choices = [activeFaults, earlierFaults, lastLines, [{ begin: 0 }]];
  const context = choices.find((choice) => choice.length);
  context.push(...requests.filter(beganBefore).slice(-INITIAL_LINES));
  // A test of a link has no nodes, and is understood from the messages that led up to the failure.
  const hasNodes = report.nodes.some((node) => node.isNode);
  if (!hasNodes) context.push(...messages.filter(beganBefore).slice(-INITIAL_LINES));
  moveCursor(report.failed);
  return showRangeWithMargin(Math.min(report.failed, ...context.map((item) => item.begin)), report.failed);
}

function showRangeWithMargin(begin, end) {
  const margin = Math.max(5, (end - begin) * 0.12);
  const faultEnds = [...faults, ...states].filter((item) => item.begin <= end).map(endOf);
  faultEnds.sort((a, b) => b - a);
  const earliestBegin = faultEnds[MAX_INITIAL_FAULTS] ?? 0;
  showRange(Math.max(begin - margin, earliestBegin), Math.min(axisEnd(), end + margin));
}

const findingButtons = report.findings.map((finding, index) => {
  const button = createTextElement("button", printable(finding.title));
  button.setAttribute("aria-pressed", "false");
  button.addEventListener("click", () => showFinding(index));
  return button;
});
const isHeadlineTheOnlyFinding = report.findings.length === 1 && report.isOfChecker;
if (!isHeadlineTheOnlyFinding) element("findings").append(...findingButtons);

function setFindingIndex(index) {
  findingIndex = index;
  findingButtons.forEach((button, other) => button.setAttribute("aria-pressed", String(other === index)));
}

// Shows a finding of the checker. The index wraps around.
function showFinding(index) {
  if (!report.findings.length) return;
  setFindingIndex((index + report.findings.length) % report.findings.length);
  const finding = report.findings[findingIndex];
  view.findingLabels = new Map(finding.marks);
  view.selected = null;
  const culprit = operations[finding.culprit] ?? operations[finding.operations.at(-1)];
  element("below").classList.toggle("tall", Boolean(finding.key));
  if (finding.key) showStoryOfKey(finding);
  else if (culprit) showOperationsOfFinding(finding, culprit);

  const text = finding.text.split("\n").map(printable).join("\n");
  let checkerOutput = finding.order.length ? [...createLinearization(finding), text] : [text];
  const hasSummary = finding.gone !== null || finding.brief || finding.steps.length;
  if (hasSummary) checkerOutput = [createFolded("Checker output", checkerOutput)];
  detailsPane.replaceChildren(
    ...(finding.steps.length ? [createKeyTable(finding)] : createEventList(finding.moments)),
    printable(finding.brief),
    ...checkerOutput,
  );
}

// Shows the time in which a key was changed, and lists its operations and the log lines that name it. The
// last reads are left out of view, because they come only when the wait for an agreement has timed out.
function showStoryOfKey(finding) {
  const eventTimes = finding.steps.filter(([, event]) => event !== null).map(([time]) => time);
  const times = eventTimes.length ? eventTimes : finding.steps.map(([time]) => time);
  moveCursor(times[0]);
  layOut();
  scroller.scrollTop = 0;
  search(`"${finding.key}"`);
  showRangeWithMargin(times[0], times.at(-1));
}

function showOperationsOfFinding(finding, culprit) {
  const lastTimeOf = (operation) => operation.end ?? operation.begin;
  const overlapsCulprit = (item) =>
    item.begin <= lastTimeOf(culprit) && (item.end ?? Infinity) >= culprit.begin;
  const findingOperations = finding.operations.map((index) => operations[index]);
  const involved = [...findingOperations, ...[...faults, ...states].filter(overlapsCulprit)];
  const beginTimes = [...finding.moments.map(([time]) => time), ...involved.map((item) => item.begin)];
  moveCursor(culprit.begin);
  layOut(); // This moves the finding's clients to the top.
  scroller.scrollTop = 0;
  showRangeWithMargin(Math.min(...beginTimes), Math.max(...findingOperations.map(lastTimeOf)));
}

// Returns the longest linearization, with the state after each step, followed by the illegal operation.
function createLinearization(finding) {
  const steps = document.createElement("ol");
  const describe = (index) => `${ownerOf(operations[index])}: ${summaryOf(operations[index])}`;
  const addStep = (index, text) => {
    const step = createTextElement("li", text);
    step.addEventListener("click", () => select(operations[index]));
    steps.append(step);
    return step;
  };
  for (const [index, state] of finding.order) addStep(index, `${describe(index)}; state ${printable(state)}`);
  const illegalIndex = finding.operations.at(-1);
  addStep(illegalIndex, `\u2717 illegal here: ${describe(illegalIndex)}`).className = "stuck";
  return ["Longest valid linearization:", steps];
}

function createFolded(title, children) {
  const details = document.createElement("details");
  details.append(createTextElement("summary", title), ...children);
  return details;
}

function search(text) {
  element("find").value = text;
  setSearchWords(text);
  showHitCount();
  fillList();
  refreshView();
}

function showHitCount() {
  const hits = items.filter((item) => item.isHit);
  const position = hits.indexOf(view.selected) + 1;
  const count = formatNumber(hits.length);
  const text = position ? `${formatNumber(position)} of ${count}` : `${count} found`;
  element("hits").textContent = searchWords.length ? text : "";
}

function selectAdjacentHit(direction) {
  const hits = items.filter((item) => item.isHit);
  if (!hits.length) return;
  const index = (adjacentIndex(hits, direction, view.cursor ?? 0) + hits.length) % hits.length;
  select(hits[index]);
  showHitCount();
}

// Clears the selection, the search and all filters.
function resetView() {
  element("find").blur();
  view.findingLabels = new Map();
  view.measureFrom = null;
  view.selected = null;
  setFindingIndex(-1);
  element("below").classList.remove("tall");
  moveCursor(null);
  element("measure").setAttribute("aria-pressed", "false");
  showFailureDetails();
  showAllRows();
  search("");
}

// Connects buttons, keys and pointers to the view, and starts the page.

const ZOOM_FACTOR = 1.6;
const PAN_FRACTION = 0.2;
const MAX_CLICK_DISTANCE = 5; // A pointer that moves further than this many pixels is dragging.

function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  readColors();
  draw();
}

const toggleTheme = () => setTheme(document.documentElement.dataset.theme === "dark" ? "light" : "dark");

function toggleResponses() {
  view.showsResponses = !view.showsResponses;
  scheduleDraw();
}

function saveAsPng() {
  const image = document.createElement("canvas");
  image.width = timelineCanvas.width;
  image.height = axisCanvas.height + timelineCanvas.height;
  const context = image.getContext("2d");
  context.drawImage(axisCanvas, 0, 0);
  context.drawImage(timelineCanvas, 0, axisCanvas.height);
  const link = document.createElement("a");
  link.download = "cutheal.png";
  link.href = image.toDataURL("image/png");
  link.click();
}

function hideFocusedRow() {
  const key = document.activeElement?.dataset.row;
  if (key) hideRow(key);
}

const zoomIn = () => zoom(ZOOM_FACTOR);
const zoomOut = () => zoom(1 / ZOOM_FACTOR);
const showShortcuts = () => element("keys").showModal();

const ACTIONS_BY_BUTTON_ID = {
  in: zoomIn,
  out: zoomOut,
  fit: showWholeRun,
  failure: showFailure,
  measure: toggleMeasuring,
  rows: showAllRows,
  next: () => selectAdjacentHit(1),
  before: () => selectAdjacentHit(-1),
  theme: toggleTheme,
  save: saveAsPng,
  help: showShortcuts,
};
for (const [id, action] of Object.entries(ACTIONS_BY_BUTTON_ID))
  element(id).addEventListener("click", action);

element("names").addEventListener("click", (event) => {
  const key = event.target.dataset.row;
  if (event.shiftKey) {
    hideRow(key);
    return;
  }
  const isNodeOrClient = key && !key.startsWith(":");
  if (isNodeOrClient) filterRows(view.onlyRow === key ? "" : key, view.hiddenRows);
  // The buttons have been replaced, so the new one needs the focus.
  [...element("names").children].find((button) => button.dataset.row === key)?.focus();
});

const ACTIONS_BY_KEY = {
  ArrowLeft: () => panByFraction(-PAN_FRACTION),
  ArrowRight: () => panByFraction(PAN_FRACTION),
  ArrowDown: () => selectAdjacentLine(1),
  ArrowUp: () => selectAdjacentLine(-1),
  "+": zoomIn,
  "=": zoomIn,
  "-": zoomOut,
  0: showWholeRun,
  f: showFailure,
  n: () => showFinding(findingIndex + 1),
  p: () => showFinding(Math.max(0, findingIndex) - 1),
  a: toggleResponses,
  t: toggleTheme,
  s: saveAsPng,
  m: toggleMeasuring,
  h: hideFocusedRow,
  r: showAllRows,
  "/": () => element("find").focus(),
  "?": showShortcuts,
};

document.addEventListener("keydown", (event) => {
  if (element("keys").open) return;
  if (event.key === "Escape") {
    resetView();
  } else if (event.target === element("find")) {
    if (event.key === "Enter") selectAdjacentHit(event.shiftKey ? -1 : 1);
  } else {
    const action = ACTIONS_BY_KEY[event.key];
    const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
    if (!action || hasModifier || event.target.matches("input, select")) return;
    event.preventDefault();
    action();
  }
});
element("find").addEventListener("input", (event) => search(event.target.value));

// One pointer pans the timeline, and two zoom it.
const xByPointerId = new Map();
let draggedDistance = 0;

function positionInTimeline(event) {
  const bounds = timelineCanvas.getBoundingClientRect();
  return { x: event.clientX - bounds.left, y: event.clientY - bounds.top + scroller.scrollTop };
}

function onHover({ x, y }) {
  if (view.selected || findingIndex >= 0) return;
  const item = itemAt(x, y);
  if (item) detailsPane.textContent = detailsOf(item);
}

function onDrag(pointerId, x) {
  const previousX = xByPointerId.get(pointerId);
  xByPointerId.set(pointerId, x);
  draggedDistance += Math.abs(x - previousX);
  const otherPointer = [...xByPointerId].find(([id]) => id !== pointerId);
  if (!otherPointer) {
    panByFraction((previousX - x) / plotWidth());
    return;
  }
  const [, otherX] = otherPointer;
  const previousDistance = Math.abs(previousX - otherX);
  const distance = Math.abs(x - otherX);
  if (previousDistance > 5 && distance > 5) zoom(distance / previousDistance, msAt((x + otherX) / 2));
}

function onClick({ x, y }) {
  if (x <= gutterWidth) return;
  const item = itemAt(x, y);
  if (item) {
    select(item);
  } else {
    view.selected = null;
    moveCursor(msAt(x));
    refreshView();
  }
}

timelineCanvas.addEventListener("pointerdown", (event) => {
  timelineCanvas.setPointerCapture(event.pointerId);
  xByPointerId.set(event.pointerId, positionInTimeline(event).x);
  draggedDistance = 0;
});
timelineCanvas.addEventListener("pointermove", (event) => {
  const position = positionInTimeline(event);
  if (xByPointerId.has(event.pointerId)) onDrag(event.pointerId, position.x);
  else onHover(position);
});
timelineCanvas.addEventListener("pointerup", (event) => {
  const isClick = xByPointerId.size === 1 && draggedDistance < MAX_CLICK_DISTANCE;
  xByPointerId.delete(event.pointerId);
  if (isClick) onClick(positionInTimeline(event));
});
timelineCanvas.addEventListener("pointercancel", (event) => xByPointerId.delete(event.pointerId));
timelineCanvas.addEventListener("dblclick", (event) => zoom(3, msAt(positionInTimeline(event).x)));

function onWheel(event) {
  const isHorizontal = event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY);
  if (event.ctrlKey || event.metaKey) zoom(Math.exp(-event.deltaY / 200), msAt(positionInTimeline(event).x));
  else if (isHorizontal) panByFraction((event.deltaX || event.deltaY) / plotWidth());
  else return; // The browser scrolls the rows.
  event.preventDefault();
}
timelineCanvas.addEventListener("wheel", onWheel, { passive: false });

function onOverviewPointer(event) {
  if (!event.buttons) return;
  const x = event.clientX - overviewCanvas.getBoundingClientRect().left;
  centerOn(((x - gutterWidth) / plotWidth()) * axisEnd());
}
overviewCanvas.addEventListener("pointerdown", onOverviewPointer);
overviewCanvas.addEventListener("pointermove", onOverviewPointer);
scroller.addEventListener("scroll", scheduleDraw);

let themeBeforePrinting = "";
window.addEventListener("beforeprint", () => {
  themeBeforePrinting = document.documentElement.dataset.theme;
  view.isPrinting = true;
  setTheme("light");
});
window.addEventListener("afterprint", () => {
  view.isPrinting = false;
  setTheme(themeBeforePrinting);
});

const describeSpeed = (speed) => (speed > 1 ? `Times are on the nodes' clock, which runs at ${speed}x` : "");

function showSummary() {
  const counts = {
    node: report.nodes.filter((node) => node.isNode).length,
    operation: operations.length,
    fault: report.faultCount, // The timeline also shows maintenance, and the faults of earlier tests.
    message: messages.length,
  };
  const contents = Object.entries(counts)
    .filter(([, count]) => count)
    .map(([noun, count]) => pluralize(count, noun))
    .join(", ");
  const failureTime = report.failed === null ? "" : `The test failed at ${formatSeconds(report.failed, 2)}`;
  const endTime = report.passed === null ? "" : `The test passed at ${formatSeconds(report.passed, 2)}`;
  element("summary").textContent = [failureTime, endTime, contents, describeSpeed(report.speed)]
    .filter(Boolean)
    .join(". ");
  element("silent").hidden = messages.length > 0 || !report.nodes.length || Boolean(report.packets);
  const description = `Timeline of ${contents}; the list below shows the same events as text`;
  timelineCanvas.setAttribute("aria-label", description);
}

function start() {
  showSummary();
  layOut();
  const resizeObserver = new ResizeObserver(() => {
    scheduleDraw();
    renderLines();
  });
  resizeObserver.observe(scroller);
  setTheme(window.matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light");
  if (report.findings.length || !logLines.length) listedKinds.add("operation");
  if (!report.live) {
    // Use the event's URL, because `settle` may already have written the previous view back to the location.
    window.addEventListener("hashchange", (event) => restoreFromUrl(event.newURL));
    restoreFromUrl(location.href);
  }
  fillList();
}

start();

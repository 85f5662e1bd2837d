// The main program of the web UI of `cutheal up`: loads the cluster's state, follows its events, and redraws.

const LIST_INTERVAL_MS = 250;
const FRAME_INTERVAL_MS = matchMedia("(prefers-reduced-motion)").matches ? 500 : 50;

// The cluster's clock, which runs `speed` times as fast as the browser's.
const clusterClock = {
  speed: 1,
  offsetMs: 0,
  nowMs() {
    return performance.now() * this.speed + this.offsetMs;
  },
  advanceTo(timeMs) {
    this.offsetMs += Math.max(0, timeMs - this.nowMs());
  },
};

// What is out of date, and when it was last refreshed, by the browser's clock.
const redraw = {
  needsLayout: true,
  hasUnlistedItems: true,
  drawnAtMs: 0,
  listedAtMs: 0,
  intervalMs: FRAME_INTERVAL_MS,
};

function followLive() {
  view.followsLive = true;
  showRange(lastMs - LIVE_RANGE_MS, lastMs);
}

function drawFrame() {
  lastMs = Math.max(lastMs, clusterClock.nowMs());
  updateElapsedTimes();
  if (view.followsLive) {
    view.begin = lastMs - (view.end - view.begin);
    view.end = lastMs;
  }
  if (redraw.needsLayout) {
    layOut();
    drawMap();
  }
  if (redraw.needsLayout || performance.now() - redraw.drawnAtMs >= redraw.intervalMs) {
    const startMs = performance.now();
    draw();
    redraw.drawnAtMs = performance.now();
    // Drawing may take at most a quarter of the time, so that a slow machine still responds to input.
    redraw.intervalMs = Math.max(FRAME_INTERVAL_MS, 3 * (redraw.drawnAtMs - startMs));
  }
  const isListDue = redraw.hasUnlistedItems && performance.now() - redraw.listedAtMs >= LIST_INTERVAL_MS;
  if (redraw.needsLayout || isListDue) {
    fillList();
    if (searchWords.length) showHitCount();
    redraw.hasUnlistedItems = false;
    redraw.listedAtMs = performance.now();
  }
  redraw.needsLayout = false;
}

function describeActiveFault(fault) {
  const cutOffs = cutOffsOf(fault).map(({ node, label }) => `${node} ${label}`);
  return cutOffs.join(", ") || fault.label;
}

function updateHeading() {
  const phrases = faults.filter(isOngoing).map(describeActiveFault);
  for (const state of states.filter(isOngoing)) {
    if (endpoints.has(state.node)) phrases.push(`${state.node} is ${state.label}`);
  }
  const leading = currentLeaders();
  if (leading.length) phrases.push(`${leading.join(" and ")} ${leading.length > 1 ? "lead" : "leads"}`);
  const heading = phrases.join("; ") || "all nodes are running and connected";
  Object.assign(document.querySelector("h1"), { textContent: printable(heading), title: printable(heading) });
}

// The page stays hidden while past events are replayed, so that nothing can be done to an outdated map.
const isLoading = () => document.body.hasAttribute("aria-busy");

function subscribeToEvents(state) {
  const events = new EventSource(`${CONTROL_URL}events`);
  const listen = (kind, handle) =>
    events.addEventListener(kind, (event) => {
      handle(JSON.parse(event.data));
      if (isLoading() && Number(event.lastEventId) >= state.event) finishLoading(state);
    });
  for (const [kind, handle] of Object.entries(STATE_EVENT_HANDLERS)) {
    listen(kind, (data) => {
      clusterClock.advanceTo(data.until_ms ?? data.at_ms);
      handle(data);
      redraw.needsLayout = true;
      if (!isLoading()) requestAnimationFrame(drawFrame);
    });
  }
  for (const [kind, buildItem] of Object.entries(ITEM_BUILDERS)) {
    listen(kind, (data) => addFrequentItem(buildItem(data)));
  }
  events.addEventListener("open", () => (element("disconnected").hidden = true));
  events.addEventListener("error", () => {
    element("disconnected").hidden = false;
    if (isLoading()) showLoadingError();
  });
}

function showLoadingError() {
  document.querySelector("h1").textContent = "Cannot load the cluster. Is `cutheal up` still running?";
}

function finishLoading(state) {
  completeFromState(state);
  lastMs = clusterClock.nowMs();
  document.body.removeAttribute("aria-busy");
  followLive();
  drawFrame();
  setInterval(() => requestAnimationFrame(drawFrame), FRAME_INTERVAL_MS);
}

// Adds a log line or a message, without a new layout if that can be avoided.
function addFrequentItem(item) {
  addItem(item);
  redraw.hasUnlistedItems = true;
  if (item.kind === "message" && passesFilter(item)) layout.messages.push(item);
  const isFirstArrow = layout.messages.length === 1; // Arrows need taller rows.
  const hasDroppedMessages = layout.messages.length > messages.length;
  redraw.needsLayout ||= isFirstArrow || hasDroppedMessages;
}

async function startLiveView() {
  let state;
  try {
    state = await (await fetch(`${CONTROL_URL}cluster`)).json();
  } catch {
    showLoadingError();
    return;
  }
  clusterClock.speed = state.speed;
  clusterClock.offsetMs = state.now_ms - performance.now() * state.speed;
  element("summary").textContent = describeSpeed(state.speed);
  subscribeToEvents(state);
}

startLiveView();

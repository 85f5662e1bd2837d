// The web UI of `cutheal up`: sends commands to the control API, and adds its events to the timeline.

const BASE = location.pathname.replace(/\/?$/, "/"),
  LIST_MS = 250;
const FRAME_MS = matchMedia("(prefers-reduced-motion)").matches ? 500 : 50; // Changes are always drawn immediately.
let outside = "test"; // The host of the process that started the cluster. The map omits it.
let clockMs = 0,
  isChanged = true,
  isListed = true,
  wasDrawnMs = 0,
  pauseMs = FRAME_MS,
  wasListedMs = 0;
let speed = 1; // The time dilation factor.
const clockNow = () => performance.now() * speed,
  nowMs = () => clockNow() + clockMs;

// ---- commands ----

const showStatus = (text) => {
  element("told").textContent = printable(text);
};
const cutKind = () => element("cut").value.trim() || "blackhole";

async function sendCommand(command) {
  showStatus("\u2026");
  try {
    const response = await fetch(`${BASE}orders`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(command),
    });
    showStatus((await response.json()).said);
  } catch {
    showStatus("No response. Is `cutheal up` still running?");
  }
}

const forEachSelected = (name) => () => {
  for (const node of selection) sendCommand({ order: name, node });
};
const COMMANDS = {
  apart: () =>
    sendCommand({
      order: "partition",
      sides: [[...selection], [...endpoints.keys()].filter((name) => !selection.has(name))],
      cut: cutKind(),
    }),
  between: () =>
    sendCommand({ order: "partition", sides: [...selection].map((name) => [name]), cut: cutKind() }),
  there: () =>
    sendCommand({ order: "cut", source: [...selection][0], target: [...selection][1], cut: cutKind() }),
  back: () =>
    sendCommand({ order: "cut", source: [...selection][1], target: [...selection][0], cut: cutKind() }),
  pause: forEachSelected("pause"),
  resume: forEachSelected("resume"),
  kill: forEachSelected("kill"),
  terminate: forEachSelected("terminate"),
  restart: forEachSelected("restart"),
  heal: () => sendCommand({ order: "heal" }),
};
for (const [name, act] of Object.entries(COMMANDS)) element(`order-${name}`).addEventListener("click", act);
element("keep").addEventListener("submit", (event) => {
  event.preventDefault();
  sendCommand({ order: "save", file: element("file").value });
});
element("asking").addEventListener("submit", (event) => {
  event.preventDefault();
  for (const node of selection) sendCommand({ order: "ask", node, path: element("path").value });
});

// Shows the commands that apply to the selection, and the state of the cluster in the heading.
function updateCommandButtons(leading) {
  const names = [...selection],
    conditions = names.map(conditionOf),
    isOfNodes = names.every((name) => endpoints.get(name)?.isNode);
  const offered = {
    apart: names.length > 0 && names.length < endpoints.size,
    between: names.length === 2,
    there: names.length === 2,
    back: names.length === 2,
    pause: conditions.includes("running"),
    kill: conditions.some((state) => state === "running" || state === "paused"),
    terminate: conditions.includes("running"),
    resume: conditions.includes("paused"),
    restart: conditions.length > 0,
    heal: faults.some(isOngoing),
  };
  for (const [name, isOffered] of Object.entries(offered)) {
    element(`order-${name}`).hidden =
      !isOffered || (!["apart", "between", "there", "back", "heal"].includes(name) && !isOfNodes);
  }
  element("order-there").textContent = `${printable(names[0])} \u219b ${printable(names[1])}`;
  element("order-back").textContent = `${printable(names[1])} \u219b ${printable(names[0])}`;
  element("asking").hidden = !names.length || !isOfNodes;
  element("chosen").textContent = names.length
    ? names.map(printable).join(", ")
    : "Click a node or a link, or drag a line across the cluster to partition it.";
  const down = states.filter(isOngoing).map((item) => `${item.node} is ${item.label}`),
    cut = faults.filter(isOngoing).map(
      (item) =>
        cutOffsOf(item)
          .map(({ node, label }) => `${node} ${label}`)
          .join(", ") || item.label,
    );
  const lead = leading.length ? [`${leading.join(" and ")} lead${leading.length > 1 ? "" : "s"}`] : [];
  document.querySelector("h1").textContent = printable(
    [...cut, ...down, ...lead].join("; ") || "all nodes are running and connected",
  );
}

// ---- events ----

const numbered = new Map(); // Faults by their number.
function onFault({
  fault,
  at_ms: begin,
  until_ms: end,
  asked_ms: requested,
  what: label,
  cut,
  edges,
  facts,
}) {
  const known = numbered.get(fault);
  if (known) return Object.assign(known, { end, label });
  const span = { kind: "fault", begin, end, label, requested: requested ?? begin, cut, edges, facts };
  numbered.set(fault, span);
  addItem(span);
  for (const name of new Set(edges.flat()))
    if (name !== outside && !endpoints.has(name)) addEndpoint(name, false);
}

function onNodeChange({ node, condition, at_ms: begin, why }) {
  const before = states.findLast((span) => span.node === node && isOngoing(span));
  if (before?.label === condition) {
    // The initial state had no start time. This event supplies it.
    before.begin = Math.min(before.begin, begin);
    return;
  }
  if (before) before.end = begin;
  if (!report.nodes.some((span) => span.name === node)) addEndpoint(node);
  if (condition !== "running" && condition !== "done") {
    addItem({ kind: "state", begin, end: null, label: condition, node, extraLines: why ? [why] : undefined });
    if (condition !== "paused") endLead(node, begin);
  }
  if (condition === "removed") placeEndpoints([...endpoints.keys()].filter((name) => name !== node));
}

function endLead(node, end) {
  for (const span of leaders.filter((span) => span.node === node && isOngoing(span))) span.end = end;
}

function addEndpoint(name, isNode = true) {
  if (!report.nodes.some((item) => item.name === name))
    report.nodes.push({ name, address: "", isNode, states: [] });
  if (!endpoints.has(name)) placeEndpoints([...endpoints.keys(), name]);
}

// Drops the fields of a nodecore line that have their own columns, and replaces addresses with names.
const names = new Map();
function withNames(text) {
  let named = text.replace(/^monotonic=.*? event=/, "");
  for (const [address, name] of names) named = named.replaceAll(address, name);
  return named;
}

const EVENT_HANDLERS = {
  fault: onFault,
  node: onNodeChange,
  follower: ({ node, at_ms: begin }) => endLead(node, begin),
  leader({ node, at_ms: begin, term }) {
    if (leaders.some((item) => item.node === node && isOngoing(item) && item.term === term)) return;
    endLead(node, begin);
    addItem(leaderItem(begin, null, node, term));
  },
  order({ order, at_ms: begin, until_ms: end, said, error }) {
    const { order: name, ...rest } = order;
    const argumentText = Object.values(rest)
      .map((value) => (typeof value === "string" ? value : JSON.stringify(value)))
      .join(" ");
    addItem({
      kind: "command",
      begin,
      end,
      label: `${name} ${argumentText} \u2192 ${error ? `${error}: ` : ""}${said}`,
    });
  },
  lost({ at_ms: begin, why }) {
    addItem({ kind: "command", begin, end: begin, label: `cluster lost: ${why}` });
    showStatus(why);
  },
};
const ITEM_BUILDERS = {
  log: ({ at_ms: begin, node, level, text }) => ({
    kind: "log",
    begin,
    end: begin,
    node,
    level,
    text: withNames(text),
  }),
  message: ({ at_ms: begin, arrived_ms: end, source, target, text, problem, is_answer: isResponse }) => ({
    kind: "message",
    begin,
    end,
    source,
    target,
    label: text,
    problem,
    isResponse,
  }),
};

function listen(after) {
  const events = new EventSource(`${BASE}events?after=${after}`);
  for (const [kind, handle] of Object.entries(EVENT_HANDLERS)) {
    events.addEventListener(kind, (event) => {
      const data = JSON.parse(event.data);
      clockMs = Math.max(clockMs, (data.until_ms ?? data.at_ms) - clockNow()); // Keep our clock from lagging behind the event.
      handle(data);
      isChanged = true;
      requestAnimationFrame(frame);
    });
  }
  for (const [kind, toItem] of Object.entries(ITEM_BUILDERS)) {
    events.addEventListener(kind, (event) => {
      const item = toItem(JSON.parse(event.data));
      addItem(item);
      if (kind === "message" && passesFilter(item)) layout.messages.push(item);
      isChanged ||= layout.messages.length === 1 || layout.messages.length > messages.length; // The first arrow needs taller rows, and dropped messages a new layout.
      isListed = true;
    });
  }
  events.addEventListener("open", () => {
    element("ended").hidden = true;
  });
  events.addEventListener("error", () => {
    element("ended").hidden = false;
  });
}

// ---- the view follows the present until the user scrolls back ----

function frame() {
  lastMs = Math.max(lastMs, nowMs());
  const isLate = performance.now() - wasDrawnMs >= pauseMs;
  if (view.followsLive) [view.begin, view.end] = [lastMs - (view.end - view.begin), lastMs];
  if (isChanged) {
    layOut();
    drawMap();
  }
  if (isChanged || isLate) {
    const began = performance.now();
    draw();
    wasDrawnMs = performance.now();
    pauseMs = Math.max(FRAME_MS, 3 * (wasDrawnMs - began)); // Leave a slow machine time for input.
  }
  if (isChanged || (isListed && performance.now() - wasListedMs >= LIST_MS)) {
    // Commands are listed immediately.
    fillList();
    [isListed, wasListedMs] = [false, performance.now()];
  }
  isChanged = false;
}

async function live() {
  const state = await (await fetch(`${BASE}cluster`)).json();
  speed = state.speed;
  clockMs = state.now_ms - clockNow();
  element("summary").textContent = describeSpeed(speed);
  for (const { name, address } of state.nodes) {
    if (address) names.set(address, name);
    addEndpoint(name);
  }
  if (state.nodes.some((node) => node.name === "test")) outside = "pytest";
  for (const name of state.parties)
    if (name !== outside)
      addEndpoint(
        name,
        state.nodes.some((node) => node.name === name),
      );
  state.faults.forEach(onFault);
  for (const { name: node, condition } of state.nodes)
    if (condition !== "running") onNodeChange({ node, condition, at_ms: state.now_ms });
  listen(0);
  lastMs = state.now_ms;
  followLive();
  setInterval(() => requestAnimationFrame(frame), FRAME_MS);
}
function followLive() {
  view.followsLive = true;
  showRange(lastMs - LIVE_RANGE_MS, lastMs);
}
document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") choose([]);
});
live();

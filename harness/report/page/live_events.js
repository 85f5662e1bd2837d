// Turns the events of the control API into items of the timeline.

// The host of the process that started the cluster, which the map omits.
let testHostName = "test";

const faultsByNumber = new Map();
const namesByAddress = new Map();

function addEndpoint(name, { isNode }) {
  if (!report.nodes.some((node) => node.name === name)) {
    report.nodes.push({ name, address: "", isNode, states: [] });
  }
  if (!endpoints.has(name)) placeEndpoints([...endpoints.keys(), name]);
}

// Shows the response to `GET /cluster`. The events that follow begin earlier, and fill in the past.
function applyClusterState(state) {
  for (const { name, address } of state.nodes) {
    if (address) namesByAddress.set(address, name);
    addEndpoint(name, { isNode: true });
  }
  if (endpoints.has("test")) testHostName = "pytest";
  for (const name of state.parties) {
    if (name !== testHostName) addEndpoint(name, { isNode: false });
  }
  state.faults.forEach(onFault);
  for (const { name, condition } of state.nodes) {
    if (condition !== "running") onNodeChange({ node: name, condition, at_ms: state.now_ms });
  }
}

// A fault is published twice: when it becomes active, and when it ends.
function onFault(event) {
  const { at_ms: begin, until_ms: end, what: label, cut, edges, facts } = event;
  const known = faultsByNumber.get(event.fault);
  if (known) {
    Object.assign(known, { end, label });
    return;
  }
  const fault = { kind: "fault", begin, end, label, requested: event.asked_ms ?? begin, cut, edges, facts };
  faultsByNumber.set(event.fault, fault);
  addItem(fault);
  for (const name of new Set(edges.flat())) {
    if (name !== testHostName && !endpoints.has(name)) addEndpoint(name, { isNode: false });
  }
}

function onNodeChange({ node, condition, at_ms: begin, why }) {
  const previous = states.findLast((state) => state.node === node && isOngoing(state));
  if (previous?.label === condition) {
    // The initial state had no start time. This event supplies it.
    previous.begin = Math.min(previous.begin, begin);
    return;
  }
  if (previous) previous.end = begin;
  if (!report.nodes.some(({ name }) => name === node)) addEndpoint(node, { isNode: true });
  if (condition !== "running" && condition !== "done") {
    addItem({ kind: "state", begin, end: null, label: condition, node, extraLines: why ? [why] : undefined });
    if (condition !== "paused") endLeadership(node, begin);
  }
  if (condition === "removed") placeEndpoints([...endpoints.keys()].filter((name) => name !== node));
}

function onLeader({ node, at_ms: begin, term }) {
  const isKnown = leaders.some((item) => item.node === node && isOngoing(item) && item.term === term);
  if (isKnown) return;
  endLeadership(node, begin);
  addItem(leaderItem(begin, null, node, term));
}

function endLeadership(node, end) {
  for (const item of leaders) {
    if (item.node === node && isOngoing(item)) item.end = end;
  }
}

function onCommand({ order: command, at_ms: begin, until_ms: end, said: message, error }) {
  const words = Object.values(command).map((value) =>
    typeof value === "string" ? value : JSON.stringify(value),
  );
  const result = error ? `${error}: ${message}` : message;
  addItem({ kind: "command", begin, end, label: `${words.join(" ")} \u2192 ${result}` });
}

function onClusterLost({ at_ms: begin, why }) {
  addItem({ kind: "command", begin, end: begin, label: `cluster lost: ${why}` });
  showStatus(why);
}

function logItem({ at_ms: begin, node, level, text }) {
  // The first fields of a nodecore line have their own columns.
  let readable = text.replace(/^monotonic=.*? event=/, "");
  for (const [address, name] of namesByAddress) readable = readable.replaceAll(address, name);
  return { kind: "log", begin, end: begin, node, level, text: readable };
}

function messageItem(event) {
  const {
    at_ms: begin,
    arrived_ms: end,
    source,
    target,
    text: label,
    problem,
    is_answer: isResponse,
  } = event;
  return { kind: "message", begin, end, source, target, label, problem, isResponse };
}

// These events change the state of the cluster, so they are drawn at once.
const STATE_EVENT_HANDLERS = {
  fault: onFault,
  node: onNodeChange,
  leader: onLeader,
  follower: (event) => endLeadership(event.node, event.at_ms),
  order: onCommand,
  lost: onClusterLost,
};

// These events are frequent, so they wait for the next regular frame.
const ITEM_BUILDERS = { log: logItem, message: messageItem };

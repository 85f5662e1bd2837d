// Turns the events of the control API into items of the timeline.

const faultsByNumber = new Map();
const namesByAddress = new Map();
const nodesWithEvents = new Set();

// Gives an endpoint a row, which it keeps after its removal, and returns that row's description.
function rowOfEndpoint(name, since) {
  if (!report.nodes.some((node) => node.name === name)) {
    report.nodes.push({ name, address: "", isNode: false, states: [], since });
  }
  return report.nodes.find((node) => node.name === name);
}

function onMembers({ nodes, parties, at_ms: time }) {
  const since = endpoints.size ? time : 0;
  for (const { name, address } of nodes) {
    if (address) namesByAddress.set(address, name);
    rowOfEndpoint(name, since).isNode = true;
  }
  // The map omits the host of the process that started the cluster.
  const testHostName = nodes.some(({ name }) => name === "test") ? "pytest" : "test";
  const names = [...nodes.map(({ name }) => name), ...parties.filter((name) => name !== testHostName)];
  for (const name of names) rowOfEndpoint(name, since);
  placeEndpoints(report.nodes.map(({ name }) => name).filter((name) => names.includes(name)));
}

// The history comes from the events alone, so that it is the same after a reload. In a very long session, the
// first events are gone. The response to `GET /cluster` then supplies what they have left behind.
function completeFromState(state) {
  if (!endpoints.size) onMembers(state);
  state.faults.filter(({ fault }) => !faultsByNumber.has(fault)).forEach(onFault);
  for (const { name, condition } of state.nodes) {
    if (!nodesWithEvents.has(name)) onNodeChange({ node: name, condition, at_ms: state.now_ms });
  }
}

// A fault is published twice: when it becomes active, and when it ends.
function onFault(event) {
  const { at_ms: begin, until_ms: end, what: label, cut, edges, facts } = event;
  const known = faultsByNumber.get(event.fault);
  if (known) {
    Object.assign(known, { end, label });
    known.isHit = matchesSearch(known);
    return;
  }
  const fault = { kind: "fault", begin, end, label, requested: event.asked_ms ?? begin, cut, edges, facts };
  faultsByNumber.set(event.fault, fault);
  addItem(fault);
}

function onNodeChange({ node, condition, at_ms: begin, why }) {
  nodesWithEvents.add(node);
  const previous = states.findLast((state) => state.node === node && isOngoing(state));
  if (previous?.label === condition) {
    previous.begin = Math.min(previous.begin, begin);
    return;
  }
  if (previous) previous.end = Math.max(previous.begin, begin);
  if (condition !== "running" && condition !== "done") {
    const extraLines = why ? why.split("\n") : undefined;
    addItem({ kind: "state", begin, end: null, label: condition, node, extraLines });
    if (condition !== "paused") endLeadership(node, begin);
  }
}

function onLeader({ node, at_ms: begin, term }) {
  const isKnown = leaders.some((item) => item.node === node && isOngoing(item) && item.term === term);
  if (isKnown) return;
  endLeadership(node, begin);
  // Logs are polled, so the node may have exited since it wrote this line.
  const exit = states.find((state) => state.node === node && state.label !== "paused" && state.begin >= begin);
  addItem(leaderItem(begin, exit?.begin ?? null, node, term));
}

function endLeadership(node, end) {
  for (const item of leaders) {
    if (item.node === node && isOngoing(item)) item.end = Math.max(item.begin, end);
  }
}

function onCommand({ order: command, at_ms: begin, until_ms: end, said: message, error }) {
  const words = Object.values(command).map((value) =>
    typeof value === "string" ? value : JSON.stringify(value),
  );
  if (command.command === "save" && !isLoading()) showStatus({ text: message, hasFailed: Boolean(error) });
  const result = error ? `${error}: ${message}` : message;
  addItem({ kind: "command", begin, end, label: `${words.join(" ")} \u2192 ${result}` });
}

// The server reports a save, so the page also shows one that began at the prompt or before a reload.
function onProgress({ command, said, at_ms: time }) {
  const ageMs = (clusterClock.nowMs() - time) / clusterClock.speed;
  if (said) showProgress(command, said, performance.now() - ageMs);
  else endProgress(command);
}

function onClusterLost({ at_ms: begin, why }) {
  addItem({ kind: "command", begin, end: begin, label: `cluster lost: ${why}` });
  showStatus({ text: why, hasFailed: true });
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
  members: onMembers,
  fault: onFault,
  node: onNodeChange,
  leader: onLeader,
  follower: (event) => endLeadership(event.node, event.at_ms),
  order: onCommand,
  progress: onProgress,
  lost: onClusterLost,
};

// These events are frequent, so they wait for the next regular frame.
const ITEM_BUILDERS = { log: logItem, message: messageItem };

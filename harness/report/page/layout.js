// The state of the view, and the rows of the timeline that follow from it. Sizes are in CSS pixels.

const BAR_HEIGHT = 20;
const CLIENT_HEIGHT = 17;
const CHART_HEIGHT = report.nodes.length ? 64 : 160;
const GROUP_GAP = 8;

// Bars that need more lines than this overlap, so that they never push the nodes and clients out of view.
const MAX_FAULT_LINES = 5;
const MAX_LEADER_LINES = 2;

// The colon in the key of a row avoids a clash with the name of a node or a client.
const FAULTS_ROW = ":faults";
const LEADERS_ROW = ":leaders";
const REQUESTS_ROW = ":test";

// The time axis is a little longer than the run, so that its last event is visible.
const AXIS_MARGIN = 1.02;

const scroller = element("lanes");

const view = {
  begin: 0,
  end: lastMs * AXIS_MARGIN,
  cursor: null,
  measureFrom: null,
  selected: null,
  findingLabels: new Map(), // The label of each operation of the current finding, by its index.
  showsResponses: true,
  isPrinting: false,
  onlyRow: "",
  hiddenRows: new Set(),
  followsLive: false,
};

// What `layOut` has computed.
const layout = {
  rows: new Map(),
  height: 0,
  faults: [],
  leaders: [],
  requests: [],
  messages: [],
  cutOffs: [],
};

// Returns the names of the rows that an item involves. Except for faults, the first is the item's own row.
function rowNamesOf(item) {
  switch (item.kind) {
    case "message":
      return [item.source, item.target];
    case "operation":
      return [clientLanes[item.lane].name, item.node];
    case "request":
      return [REQUESTS_ROW, item.node];
    case "fault":
      item.endpoints ??= item.edges.length ? [...new Set(item.edges.flat())] : (item.facts.nodes ?? []);
      return item.endpoints;
    default:
      return [item.node];
  }
}

function passesFilter(item) {
  if (item.kind === "failure" || item.kind === "note" || (!view.onlyRow && !view.hiddenRows.size)) return true;
  const names = rowNamesOf(item);
  if (view.onlyRow && !names.includes(view.onlyRow)) return false;
  if (item.kind === "fault") return true;
  const neededRows = item.kind === "message" ? names : [names[0]];
  return !neededRows.some((name) => view.hiddenRows.has(name));
}

// The kinds of cuts that let nothing through. Other kinds are labeled with their name.
const CUTS_THAT_BLOCK_CONNECTIONS = ["blackhole", "drop", "refuse", "reset", "hold"];
const CUTS_THAT_BLOCK_ONE_DIRECTION = ["blackhole", "drop", "hold"];

function describeCut(cut, isOneWay) {
  if (isOneWay && CUTS_THAT_BLOCK_ONE_DIRECTION.includes(cut)) return "receives nothing from";
  if (!isOneWay && CUTS_THAT_BLOCK_CONNECTIONS.includes(cut)) return "cut off from";
  return `${cut}:`;
}

// A cut from the test's host affects only the servers that run in the test, never the test's clients. So that
// host is named for what it is, and only if it is all that a node has lost.
function describePeers(peers) {
  const hasNodeNamedTest = report.nodes.some(({ name, isNode }) => isNode && name === "test");
  const others = peers.filter((name) => name !== (hasNodeNamedTest ? "pytest" : "test"));
  return others.join(", ") || "the servers in the test";
}

// Returns a labeled span for each node on the minority side, which is the side that lost the most peers.
function cutOffsOf(fault) {
  const lostPeers = new Map();
  const addLostPeer = (node, peer) => lostPeers.set(node, (lostPeers.get(node) ?? new Set()).add(peer));
  for (const [source, target] of fault.edges) {
    addLostPeer(source, target);
    addLostPeer(target, source);
  }
  const edgeKeys = new Set(fault.edges.map(([source, target]) => `${source} ${target}`));
  const isOneWay = !fault.edges.some(([source, target]) => edgeKeys.has(`${target} ${source}`));
  const targets = new Set(fault.edges.map(([, target]) => target));
  const mostLost = Math.max(0, ...[...lostPeers.values()].map((peers) => peers.size));

  const spans = [];
  for (const [node, peers] of lostPeers) {
    if (peers.size < mostLost || (isOneWay && !targets.has(node))) continue;
    const label = `${describeCut(fault.cut, isOneWay)} ${describePeers([...peers])}`;
    spans.push({ begin: fault.begin, end: fault.end, node, label });
  }
  return spans;
}

// Puts each span on the first line where it fits, or else on the line that is free soonest. Returns the
// number of lines. An instantaneous span, such as a power loss, reserves `labelMs` for its label.
function packLines(spans, maxLines, labelMs = 0) {
  const lineEnds = [];
  const lastOnLine = [];
  for (const span of spans) {
    let line = lineEnds.findIndex((end) => end <= span.begin);
    if (line < 0)
      line = lineEnds.length < maxLines ? lineEnds.length : lineEnds.indexOf(Math.min(...lineEnds));
    const end = span.end ?? Infinity;
    const reservedUntil = end - span.begin < 1 ? end + labelMs : end;
    lineEnds[line] = Math.max(lineEnds[line] ?? 0, reservedUntil);
    span.line = line;
    span.nextBegin = null;
    if (lastOnLine[line]) lastOnLine[line].nextBegin = span.begin;
    lastOnLine[line] = span;
  }
  return lineEnds.length;
}

// Arrows need room between the nodes.
function nodeHeight() {
  if (!layout.messages.length) return 26;
  return report.nodes.length > 4 ? 36 : 42;
}

function addRow(row, gapBelow = 0) {
  const key = row.key ?? row.name;
  if (view.hiddenRows.has(key) || !row.height) return;
  const top = layout.height;
  layout.rows.set(key, { ...row, key, top, middle: top + row.height / 2 });
  layout.height += row.height + gapBelow;
}

function addClientRows(lanes) {
  for (const lane of lanes) {
    const isShown = !view.onlyRow || [...lane.completed, ...lane.pending].some(passesFilter);
    if (isShown) addRow({ kind: "client", name: lane.name, height: CLIENT_HEIGHT, lane });
  }
  if (lanes.length) layout.height += GROUP_GAP;
}

function addNodeRows() {
  const relatedNames = new Set(view.onlyRow ? [view.onlyRow, ...layout.messages.flatMap(rowNamesOf)] : []);
  for (const { name, since } of report.nodes) {
    if (!view.onlyRow || relatedNames.has(name)) addRow({ kind: "node", name, since, height: nodeHeight() });
  }
  layout.height += GROUP_GAP;
}

function addBarRow(key, name, spans, lineCount) {
  addRow({ kind: "bars", key, name, height: lineCount * BAR_HEIGHT, spans }, GROUP_GAP);
}

// Each group that elects a leader has its own row, so that two bars in a row always mean a split brain.
function addLeaderRows() {
  const groupOf = ({ node }) => report.nodes.find(({ name }) => name === node)?.group ?? "";
  for (const group of new Set(layout.leaders.map(groupOf))) {
    const spans = layout.leaders.filter((leader) => groupOf(leader) === group);
    const name = group ? `${group} leaders` : "leaders";
    addBarRow(LEADERS_ROW + group, name, spans, packLines(spans, MAX_LEADER_LINES));
  }
}

function layOut() {
  layout.faults = faults.filter(passesFilter);
  layout.leaders = leaders.filter(passesFilter);
  layout.requests = requests.filter(passesFilter);
  layout.messages = messages.filter(passesFilter);
  layout.cutOffs = layout.faults.flatMap(cutOffsOf);
  layout.rows = new Map();
  layout.height = 4;

  addBarRow(FAULTS_ROW, "faults", layout.faults, packLines(layout.faults, MAX_FAULT_LINES, lastMs / 20));
  addLeaderRows();
  addBarRow(REQUESTS_ROW, "test", layout.requests, packLines(layout.requests, 1));
  // The clients of a finding go above the nodes.
  const findingLanes = new Set(
    [...view.findingLabels.keys()].map((index) => clientLanes[operations[index].lane]),
  );
  addClientRows(clientLanes.filter((lane) => findingLanes.has(lane)));
  addNodeRows();
  addClientRows(clientLanes.filter((lane) => !findingLanes.has(lane)));
  for (const chart of view.onlyRow ? [] : charts) {
    addRow(
      { kind: "chart", key: `:${chart.name}`, name: chart.name, height: CHART_HEIGHT, chart },
      GROUP_GAP,
    );
  }

  scroller.style.maxHeight = `${layout.height}px`;
  element("names").replaceChildren(...[...layout.rows.values()].map(rowButton));
}

// Returns a button that covers a row's name, and filters by that row.
function rowButton(row) {
  const button = document.createElement("button");
  button.style.top = `${row.top}px`;
  button.style.height = `${row.height}px`;
  button.dataset.row = row.key;
  button.title = `${printable(row.name)}: click to show only this row, or press h to hide it`;
  button.setAttribute("aria-label", printable(row.name));
  button.setAttribute("aria-pressed", String(view.onlyRow === row.key));
  return button;
}

const rowsOfKind = (kind) => [...layout.rows.values()].filter((row) => row.kind === kind);
const rowOfOperation = (operation) => layout.rows.get(clientLanes[operation.lane].name);

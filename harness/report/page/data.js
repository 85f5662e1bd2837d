"use strict";
// Unpacks the report's JSON into items. Each item has a kind, and a begin and an end time in milliseconds
// since the start of the run. The end is null if the item never ended.

const element = (id) => document.getElementById(id);
const report = JSON.parse(element("story").textContent);

const operations = report.operations.map((row, index) => {
  const [lane, process, f, key, value, result, outcome, begin, end, node, error] = row;
  return { kind: "operation", index, lane, process, f, key, value, result, outcome, begin, end, node, error };
});

const requests = report.requests.map((row) => {
  const [begin, end, node, location, source, request, response, hasFailed, count] = row;
  return { kind: "request", begin, end, node, location, source, request, response, hasFailed, count };
});

const messages = report.messages.map((row) => {
  const [begin, end, source, target, label, problem, isResponse] = row;
  return { kind: "message", begin, end, source, target, label, problem, isResponse: Boolean(isResponse) };
});

const logLines = report.logs.map((row) => {
  const [begin, node, level, text, extraLines] = row;
  return { kind: "log", begin, end: begin, node, level, text, extraLines };
});

// A fault begins when it is verified, but it may affect messages from the time at which it was requested.
const faults = report.faults.map((row) => {
  const [begin, end, label, , requested, cut, edges, facts] = row;
  return { kind: "fault", begin, end, label, requested: requested ?? begin, cut, edges, facts };
});

// The periods in which a node was paused or down.
const states = report.nodes.flatMap((node) =>
  node.states
    .map(([begin, end, label], index) => ({
      kind: "state",
      begin,
      end,
      label,
      description: node.stateDescriptions?.[index],
      node: node.name,
    }))
    .filter((state) => state.label !== "running"),
);

function leaderItem(begin, end, node, term) {
  const label = term ? `${node} is leader, term ${term}` : `${node} is leader`;
  return { kind: "leader", begin, end, node, term, label };
}

const leaders = report.leaders.map((row) => leaderItem(...row));
const failures =
  report.failed === null ? [] : [{ kind: "failure", begin: report.failed, end: report.failed }];
const commands = []; // Only the web UI has these.

// Notes are the texts that are not events, such as pytest's output. Only a search lists them.
function noteItem(label, extraLines, time = report.failed ?? report.passed ?? 0) {
  return { kind: "note", begin: time, end: time, label, extraLines };
}

function noteOfFinding({ title, text, moments, steps, order, culprit }) {
  const events = moments.map(([, event]) => event);
  const values = steps.map(([, event, shown]) => event ?? Object.entries(shown).flat().join(" "));
  const linearizedStates = order.map(([, state]) => `state ${state}`);
  const lines = [...text.split("\n"), ...events, ...values, ...linearizedStates];
  return noteItem(title, lines, operations[culprit]?.begin);
}

function collectNotes() {
  const textsOf = (selector) => [...document.querySelectorAll(selector)].map(({ textContent }) => textContent);
  const sections = [...document.querySelectorAll("header :is(details, figure)")].map((section) =>
    noteItem(section.firstElementChild.textContent, section.querySelector("pre").textContent.split("\n")),
  );
  const events = report.moments.map(([, text]) => text);
  return [
    ...textsOf("h1, header p:not(:empty), footer p:not([hidden])").map((text) => noteItem(text)),
    ...sections,
    ...(events.length ? [noteItem("The last events", events)] : []),
    ...report.effects.map(([time, text]) => noteItem(text, [], time)),
    ...report.findings.map(noteOfFinding),
  ];
}

const notes = report.live ? [] : collectNotes();

// A client runs one operation at a time, so only operations that never completed can overlap in a lane.
const clientLanes = report.lanes.map((name, index) => ({
  name,
  client: report.laneClients[index],
  completed: [],
  pending: [],
}));
for (const operation of operations) {
  const lane = clientLanes[operation.lane];
  if (operation.end === null) lane.pending.push(operation);
  else lane.completed.push(operation);
}

// A chart has latencies as [time, milliseconds, color], and completions as [time, count, has failed].
const MIN_OPERATIONS_FOR_CHART = 30;

// Load results are already aggregated into intervals of 0.1 s.
function chartOfLoad({ name, points }) {
  const latencies = [];
  const completions = [];
  for (const [time, successes, errors, median, tail, longest] of points) {
    if (successes) latencies.push([time, longest, "fail"], [time, tail, "ok"], [time, median, "ink"]);
    completions.push([time, successes, false], [time, errors, true]);
  }
  return { name, latencies, completions };
}

function chartOfOperations() {
  const completed = operations.filter((operation) => operation.end !== null);
  return {
    name: "latency",
    latencies: completed.map(({ begin, end, outcome }) => [end, end - begin, outcome]),
    completions: completed.map(({ end, outcome }) => [end, 1, outcome !== "ok"]),
  };
}

const charts = report.loads.map(chartOfLoad);
if (operations.length >= MIN_OPERATIONS_FOR_CHART) charts.push(chartOfOperations());

const ITEMS_BY_KIND = {
  log: logLines,
  operation: operations,
  request: requests,
  message: messages,
  fault: faults,
  state: states,
  leader: leaders,
  command: commands,
  failure: failures,
  note: notes,
};

// All items in chronological order. Their IDs are stable, so that a URL can refer to one.
const items = Object.values(ITEMS_BY_KIND).flat();
for (const itemsOfKind of Object.values(ITEMS_BY_KIND)) {
  itemsOfKind.forEach((item, index) => {
    item.id = `${item.kind}${index}`;
  });
}
items.sort((a, b) => a.begin - b.begin);

// The end of the time axis.
let lastMs = 1;
for (const item of items) lastMs = Math.max(lastMs, item.begin, item.end ?? 0);
for (const chart of charts) {
  for (const [time] of chart.latencies) lastMs = Math.max(lastMs, time);
}

// The web UI keeps only the most recent items of each kind, as a failure report does. It drops old ones in
// batches, because that takes a pass over all items.
const MAX_LIVE_ITEMS = 20_000;
const LIVE_ITEMS_BEFORE_DROP = MAX_LIVE_ITEMS * 1.2;
let addedCount = 0;

function addItem(item) {
  const itemsOfKind = ITEMS_BY_KIND[item.kind];
  item.id = `${item.kind}${addedCount}`;
  addedCount += 1;
  item.isHit = matchesSearch(item);
  itemsOfKind.push(item);

  let index = items.length;
  while (index > 0 && items[index - 1].begin > item.begin) index -= 1;
  items.splice(index, 0, item);

  if (itemsOfKind.length > LIVE_ITEMS_BEFORE_DROP) dropOldest(itemsOfKind);
}

function dropOldest(itemsOfKind) {
  const dropped = new Set(itemsOfKind.splice(0, itemsOfKind.length - MAX_LIVE_ITEMS));
  let keptCount = 0;
  for (const item of items) {
    if (dropped.has(item)) continue;
    items[keptCount] = item;
    keptCount += 1;
  }
  items.length = keptCount;
}

// Returns the index of the first item at or after a time, by binary search.
function firstIndexAt(sortedItems, ms, timeOf = (item) => item.begin) {
  let low = 0;
  let high = sortedItems.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (timeOf(sortedItems[middle]) < ms) low = middle + 1;
    else high = middle;
  }
  return low;
}

// Formats items as text.

// Control and bidirectional characters, which a browser would interpret instead of showing.
const CONTROL_CHARACTERS = /[\u0000-\u001f\u007f-\u009f\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;
const RIGHT_ARROW = "\u2192";
const OUTCOME_LABELS = { fail: "failed", info: "indeterminate" };

function printable(text) {
  const escape = (character) => "\\u" + character.charCodeAt(0).toString(16).padStart(4, "0");
  return String(text).replace(CONTROL_CHARACTERS, escape);
}

const formatSeconds = (ms, digits = 3) => `${(ms / 1000).toFixed(digits)} s`;
const formatDuration = (item) => `${(item.end - item.begin).toFixed(1)} ms`;
const formatNumber = (number) => number.toLocaleString("en");
const pluralize = (number, noun) => `${formatNumber(number)} ${noun}${number === 1 ? "" : "s"}`;

// Formats the call of an operation, such as "write k1 = 5".
function describeCall({ f, key, value }) {
  if (f === "txn") return value;
  const isAssignment = f === "write" && key && value;
  const words = isAssignment ? [f, key, "=", value] : [f, key, value];
  return words.filter((word) => word !== "").join(" ");
}

function describeOperation(operation) {
  const onNode = operation.node ? ` on ${operation.node}` : "";
  const result = operation.result === operation.value ? "ok" : operation.result;
  const outcome = OUTCOME_LABELS[operation.outcome] ?? result;
  const duration = operation.end === null ? "never completed" : formatDuration(operation);
  const error = operation.error ? `  ${operation.error}` : "";
  return `${describeCall(operation)}${onNode} ${RIGHT_ARROW} ${outcome}  (${duration})${error}`;
}

// Formats a request of the test, such as "s1: GET /orders → 200". Without HTTP, only its source is known.
function describeRequest({ node, source, request, response, count }) {
  const exchange = request ? `${request} ${RIGHT_ARROW} ${response}` : source || "node.api";
  const repeats = count > 1 ? `, ${formatNumber(count)} times` : "";
  return `${node}: ${exchange}${repeats}`;
}

function describeMessage(message) {
  const text = `${RIGHT_ARROW} ${message.target}  ${message.label}`;
  if (message.end === null) return `${text}  (lost: ${message.problem || "no response"})`;
  return message.end === message.begin ? text : `${text}  (${formatDuration(message)})`;
}

function describeItem(item) {
  switch (item.kind) {
    case "log":
      return item.extraLines ? `${item.text}  (+${item.extraLines.length} lines)` : item.text;
    case "operation":
      return describeOperation(item);
    case "request":
      return `${describeRequest(item)}  (${item.location})`;
    case "message":
      return describeMessage(item);
    case "state":
      return item.description ?? item.label;
    case "failure":
      return "the test failed";
    default:
      return item.label;
  }
}

// Formats an item on one line, without its time.
const summaryOf = (item) => printable(describeItem(item));

// Returns the name of the node or client that an item belongs to.
function ownerOf(item) {
  if (item.kind === "request") return "test";
  if (item.kind === "message") return printable(item.source);
  if (item.kind !== "operation") return printable(item.node ?? "");
  // After an indeterminate operation, a client continues as a new process in the same lane.
  const { name, client } = clientLanes[item.lane];
  const isLaterProcess = client !== null && client !== item.process;
  return printable(isLaterProcess ? `${name} (now ${item.process})` : name);
}

// Formats an item in full, for the details pane.
function detailsOf(item) {
  let time = formatSeconds(item.begin);
  if (["fault", "state", "leader", "request"].includes(item.kind)) {
    const end = item.end === null ? null : formatSeconds(item.end);
    if (end === null) time += " onwards";
    else if (end !== time) time += ` to ${end}`;
  }
  const hasOwner = ["state", "log", "operation", "request", "message"].includes(item.kind);
  const owner = hasOwner ? `${ownerOf(item)}  ` : "";
  return [`${time}  ${owner}${summaryOf(item)}`, ...extraLinesOf(item)].join("\n");
}

// Returns the lines that follow an item's summary in the details pane, such as those of a traceback.
function extraLinesOf(item) {
  if (item.kind === "fault") return cutOffsOf(item).map(({ node, label }) => printable(`${node} ${label}`));
  if (item.kind === "request") return item.request ? [printable(item.source)] : [];
  return item.extraLines?.map(printable) ?? [];
}

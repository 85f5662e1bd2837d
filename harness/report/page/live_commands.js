// The buttons and forms of the web UI, which send commands to the control API.

const CONTROL_URL = location.pathname.replace(/\/?$/, "/");

function showStatus(text) {
  element("status").textContent = printable(text);
}

async function sendCommand(command) {
  showStatus("\u2026");
  try {
    const response = await fetch(`${CONTROL_URL}commands`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(command),
    });
    showStatus((await response.json()).said);
  } catch {
    showStatus("No response. Is `cutheal up` still running?");
  }
}

const cutKind = () => element("cut").value.trim() || "blackhole";
const sendPartition = (sides) => sendCommand({ command: "partition", sides, cut: cutKind() });
const sendCut = (source, target) => sendCommand({ command: "cut", source, target, cut: cutKind() });
const isPair = (names) => names.length === 2;
const areNodes = (names) => names.length > 0 && names.every((name) => endpoints.get(name)?.isNode);

// Returns a button that sends a command to each selected node, if one of them is in a suitable condition.
function nodeButton(command, isSuitable) {
  return {
    isOffered: (names) => areNodes(names) && names.map(conditionOf).some(isSuitable),
    send: (names) => names.forEach((node) => sendCommand({ command, node })),
  };
}

// The buttons by the last part of their IDs. Both functions receive the names of the selected endpoints.
const COMMAND_BUTTONS = {
  partition: {
    isOffered: (names) => names.length > 0 && names.length < endpoints.size,
    send: (names) => sendPartition([names, [...endpoints.keys()].filter((name) => !names.includes(name))]),
  },
  "cut-both": { isOffered: isPair, send: ([first, second]) => sendPartition([[first], [second]]) },
  "cut-forward": { isOffered: isPair, send: ([first, second]) => sendCut(first, second) },
  "cut-backward": { isOffered: isPair, send: ([first, second]) => sendCut(second, first) },
  pause: nodeButton("pause", (condition) => condition === "running"),
  resume: nodeButton("resume", (condition) => condition === "paused"),
  kill: nodeButton("kill", (condition) => condition === "running" || condition === "paused"),
  terminate: nodeButton("terminate", (condition) => condition === "running"),
  restart: nodeButton("restart", () => true),
  heal: { isOffered: () => faults.some(isOngoing), send: () => sendCommand({ command: "heal" }) },
};

// Shows only the commands that apply to the selection.
function updateCommandButtons() {
  const names = [...selection];
  for (const [id, button] of Object.entries(COMMAND_BUTTONS)) {
    element(`command-${id}`).hidden = !button.isOffered(names);
  }
  if (isPair(names)) {
    const [first, second] = names.map(printable);
    element("command-cut-forward").textContent = `${first} \u219b ${second}`;
    element("command-cut-backward").textContent = `${second} \u219b ${first}`;
  }
  element("request-form").hidden = !areNodes(names);
  const instructions = "Click a node or a link, or drag a line across the cluster to partition it.";
  element("selection").textContent = names.map(printable).join(", ") || instructions;
}

for (const [id, button] of Object.entries(COMMAND_BUTTONS)) {
  element(`command-${id}`).addEventListener("click", () => button.send([...selection]));
}

element("save-form").addEventListener("submit", (event) => {
  event.preventDefault();
  sendCommand({ command: "save", file: element("file").value });
});

element("request-form").addEventListener("submit", (event) => {
  event.preventDefault();
  for (const node of selection) sendCommand({ command: "ask", node, path: element("path").value });
});

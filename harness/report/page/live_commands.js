// The buttons and forms of the web UI, which send commands to the control API.
//
// A button that does not apply is disabled and never hidden, so that no other one moves under the pointer.

const CONTROL_URL = location.pathname.replace(/\/?$/, "/");

async function resultOf(command) {
  try {
    const response = await fetch(`${CONTROL_URL}commands`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(command),
    });
    const { said, answer } = await response.json();
    return { text: said.replaceAll(/\s*\n\s*/g, " "), hasFailed: !response.ok || Boolean(answer?.error) };
  } catch {
    return { text: "No response. Is `cutheal up` still running?", hasFailed: true };
  }
}

// Sends commands as one action, and shows the result of each as it arrives.
async function runAction(name, title, commandsToSend) {
  if (runningActions.has(name)) return;
  const focused = document.activeElement;
  const results = [];
  showStatus();
  showProgress(name, title);
  await Promise.all(
    commandsToSend.map(async (command, index) => {
      const { text, hasFailed } = await resultOf(command);
      const lacksNode = command.node && !text.startsWith(`${command.node} `);
      results[index] = { text: lacksNode ? `${command.node}: ${text}` : text, hasFailed };
      showStatus(...results.filter(Boolean));
    }),
  );
  endProgress(name);
  if (document.activeElement === document.body) focused.focus(); // A disabled button loses the focus.
}

const changeCluster = (title, ...commandsToSend) => runAction("cluster", title, commandsToSend);
const cutKind = () => element("cut").value.trim() || "blackhole";
const describeSides = (sides) => sides.map((side) => side.join(" ")).join(" | ");
const isPair = (names) => names.length === 2;
const areNodes = (names) => names.length > 0 && names.every((name) => endpoints.get(name)?.isNode);

function sendPartition(sides) {
  changeCluster(`partition ${describeSides(sides)}`, { command: "partition", sides, cut: cutKind() });
}

function sendCut(source, target) {
  changeCluster(`cut ${source} ${target}`, { command: "cut", source, target, cut: cutKind() });
}

// Returns a button that sends a command to those of the selected nodes that are in a suitable condition.
function nodeButton(command, isSuitable) {
  const suitable = (names) => names.filter((name) => isSuitable(conditionOf(name)));
  return {
    isOffered: (names) => areNodes(names) && suitable(names).length > 0,
    send(names) {
      const nodes = suitable(names);
      changeCluster(`${command} ${nodes.join(", ")}`, ...nodes.map((node) => ({ command, node })));
    },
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
  heal: { isOffered: () => faults.some(isOngoing), send: () => changeCluster("heal", { command: "heal" }) },
};

// Enables the commands that apply to the selection, unless an action of their kind is running.
function updateCommandButtons() {
  const names = [...selection];
  for (const [id, button] of Object.entries(COMMAND_BUTTONS)) {
    element(`command-${id}`).disabled = runningActions.has("cluster") || !button.isOffered(names);
  }
  element("command-ask").disabled = runningActions.has("request") || !areNodes(names);
  element("command-save").disabled = runningActions.has("save");

  const [first, second] = isPair(names) ? names.map(printable) : ["A", "B"];
  for (const [id, source, target] of [
    ["command-cut-forward", first, second],
    ["command-cut-backward", second, first],
  ]) {
    element(id).textContent = `${source} \u219b ${target}`;
    element(id).title = `Cut the direction from ${source} to ${target}`;
  }
  const instructions = "Click a node or a link, or drag a line across the cluster to partition it.";
  element("selection").textContent = names.map(printable).join(", ") || instructions;
}

for (const [id, button] of Object.entries(COMMAND_BUTTONS)) {
  element(`command-${id}`).addEventListener("click", () => button.send([...selection]));
}

// A quick command is over before the second click of a double click, or before a held key repeats.
function ignoreRepetition(event) {
  const isSecondClick = event.detail > 1 && event.target.matches("button");
  if (!isSecondClick && !(event.repeat && event.key === "Enter")) return;
  event.preventDefault();
  event.stopPropagation();
}
element("commands").addEventListener("click", ignoreRepetition, { capture: true });
element("commands").addEventListener("keydown", ignoreRepetition, { capture: true });

element("save-form").addEventListener("submit", (event) => {
  event.preventDefault();
  const file = element("file").value;
  runAction("save", `saving ${file}`, [{ command: "save", file }]);
});

element("request-form").addEventListener("submit", (event) => {
  event.preventDefault();
  const path = element("path").value;
  const asks = [...selection].map((node) => ({ command: "ask", node, path }));
  runAction("request", `GET ${path}`, asks);
});

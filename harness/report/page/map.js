// The map of the cluster: the state of each node and link. Commands apply to the endpoints selected here.

// All sizes are in the units of the SVG's viewBox.
const MAP_WIDTH = 480;
const MAP_HEIGHT = 260;
const MAP_MARGIN = 6;
const ENDPOINT_HEIGHT = 38;
const ENDPOINT_PADDING = 28;
const LETTER_WIDTH = 8;
const MAX_NAME_LETTERS = 16;
const STATUS_LETTERS = 6; // With the padding, that is room for a status such as "terminated".
const MAX_WIDE_ENDPOINTS = 8;

const mapSvg = element("map");
const endpoints = new Map(); // By name.
const selection = new Set(); // The names of the selected endpoints.
let mapLinks = [];

const isOngoing = (item) => item.end === null;
const currentLeaders = () => leaders.filter(isOngoing).map((item) => item.node);

function conditionOf(name) {
  const state = states.findLast((item) => item.node === name && isOngoing(item));
  return state?.label ?? "running";
}

function addShape(tag, attributes, parent = mapSvg) {
  const shape = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) shape.setAttribute(name, value);
  parent.append(shape);
  return shape;
}

// Rebuilds the map with these endpoints on an ellipse, and a link between each pair.
function placeEndpoints(names) {
  cancelPartitionLine(); // It was aimed at the old places.
  mapSvg.replaceChildren();
  endpoints.clear();
  const nodeNames = new Set(report.nodes.filter((node) => node.isNode).map((node) => node.name));
  for (const [index, name] of names.entries()) {
    const letters = names.length > MAX_WIDE_ENDPOINTS ? name.length : Math.max(STATUS_LETTERS, name.length);
    const width = Math.min(MAX_NAME_LETTERS, letters) * LETTER_WIDTH + ENDPOINT_PADDING;
    const position = positionOnEllipse(index, names.length, width);
    endpoints.set(name, { name, width, isNode: nodeNames.has(name), ...position });
  }

  // The links come first, so that the endpoints cover their ends.
  const placed = [...endpoints.values()];
  mapLinks = placed.flatMap((first, index) =>
    placed.slice(index + 1).map((second) => addLink(first, second)),
  );
  placed.forEach(addEndpointBox);
  for (const name of selection) {
    if (!endpoints.has(name)) selection.delete(name);
  }
}

function positionOnEllipse(index, count, boxWidth) {
  if (count === 1) return { x: MAP_WIDTH / 2, y: MAP_HEIGHT / 2 };
  const angle = (2 * Math.PI * index) / count - Math.PI / 2;
  const radiusX = (MAP_WIDTH - boxWidth) / 2 - MAP_MARGIN;
  const radiusY = (MAP_HEIGHT - ENDPOINT_HEIGHT) / 2 - MAP_MARGIN;
  return { x: MAP_WIDTH / 2 + radiusX * Math.cos(angle), y: MAP_HEIGHT / 2 + radiusY * Math.sin(angle) };
}

function addLink(first, second) {
  const group = addShape("g", { class: "link" });
  const directions = [addDirection(first, second, group), addDirection(second, first, group)];
  // A wide, invisible line makes the link easy to click.
  addShape("line", { class: "hit", x1: first.x, y1: first.y, x2: second.x, y2: second.y }, group);
  group.addEventListener("click", () => toggleSelection([first.name, second.name]));
  return { directions, tooltip: addShape("title", {}, group) };
}

// Adds the half of a link that is next to the target. It shows the traffic towards the target.
function addDirection(source, target, parent) {
  const middleX = (source.x + target.x) / 2;
  const middleY = (source.y + target.y) / 2;
  const crossX = middleX + (target.x - middleX) * 0.3;
  const crossY = middleY + (target.y - middleY) * 0.3;
  const group = addShape("g", {}, parent);
  addShape("line", { x1: middleX, y1: middleY, x2: target.x, y2: target.y }, group);
  addShape("path", { class: "cross", d: `M${crossX - 5},${crossY - 5}l10,10m0,-10l-10,10` }, group);
  return { source: source.name, target: target.name, group };
}

function addEndpointBox(endpoint) {
  const { name, x, y, width } = endpoint;
  const group = addShape("g", { class: "endpoint", tabindex: 0, role: "button", "data-endpoint": name });
  const corner = { x: x - width / 2, y: y - ENDPOINT_HEIGHT / 2 };
  addShape("rect", { ...corner, width, height: ENDPOINT_HEIGHT, rx: endpoint.isNode ? 8 : 0 }, group);
  endpoint.group = group;
  endpoint.nameText = addShape("text", { x, class: "name" }, group);
  endpoint.nameText.textContent = shortenName(name);
  endpoint.statusText = addShape("text", { x, y: y + 12 }, group);

  group.addEventListener("click", (event) => {
    toggleSelection([name], { keepsOthers: event.shiftKey || event.ctrlKey || event.metaKey });
  });
  group.addEventListener("keydown", (event) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    toggleSelection([name], { keepsOthers: event.key === " " });
  });
}

function shortenName(name) {
  if (name.length <= MAX_NAME_LETTERS) return printable(name);
  return `${printable(name).slice(0, MAX_NAME_LETTERS - 1)}\u2026`;
}

// Selects these endpoints, or deselects them if they were already selected.
function toggleSelection(names, { keepsOthers = false } = {}) {
  const areSelected = names.every((name) => selection.has(name));
  const shouldDeselect = areSelected && (keepsOthers || selection.size === names.length);
  if (!keepsOthers) selection.clear();
  for (const name of names) {
    if (shouldDeselect) selection.delete(name);
    else selection.add(name);
  }
  drawMap();
}

function drawMap() {
  drawLinks();
  for (const endpoint of endpoints.values()) drawEndpoint(endpoint);
  updateCommandButtons();
  updateHeading();
}

function drawLinks() {
  const cutByEdge = new Map();
  for (const fault of faults.filter(isOngoing)) {
    for (const [source, target] of fault.edges) cutByEdge.set(`${source} ${target}`, fault.cut);
  }
  for (const { directions, tooltip } of mapLinks) {
    const descriptions = [];
    for (const { source, target, group } of directions) {
      const cut = cutByEdge.get(`${source} ${target}`);
      group.setAttribute("class", cut === undefined ? "" : "cut");
      descriptions.push(`${printable(source)} \u2192 ${printable(target)}: ${cut ?? "connected"}`);
    }
    tooltip.textContent = descriptions.join("\n");
  }
}

function drawEndpoint({ name, y, group, nameText, statusText }) {
  const condition = conditionOf(name);
  let status = condition;
  if (condition === "running") status = currentLeaders().includes(name) ? "leads" : "";
  const style = { running: "up", paused: "paused" }[condition] ?? "down";
  statusText.textContent = status;
  nameText.setAttribute("y", y + (status ? -3 : 4));
  group.setAttribute("class", `endpoint ${style}`);
  group.setAttribute("aria-pressed", String(selection.has(name)));
  group.setAttribute("aria-label", `${printable(name)} ${status || "running"}`);
}

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") toggleSelection([]);
});

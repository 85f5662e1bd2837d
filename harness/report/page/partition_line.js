// The line that the user drags across the map, which partitions the cluster when it is released.

const MIN_PARTITION_LINE_LENGTH = 40; // In the units of the SVG's viewBox.

let partitionLine = null;

function pointOnMap(event) {
  const box = mapSvg.getBoundingClientRect();
  const unitsPerPixel = Math.max(MAP_WIDTH / box.width, MAP_HEIGHT / box.height);
  return {
    x: MAP_WIDTH / 2 + (event.clientX - box.left - box.width / 2) * unitsPerPixel,
    y: MAP_HEIGHT / 2 + (event.clientY - box.top - box.height / 2) * unitsPerPixel,
  };
}

// A shorter line is only a click with an unsteady hand.
const isLongEnough = ({ from, to }) => Math.hypot(to.x - from.x, to.y - from.y) > MIN_PARTITION_LINE_LENGTH;

// Returns on which side of the straight line through two points a third one lies, as 0 or 1.
function sideOf(from, to, { x, y }) {
  const crossProduct = (to.x - from.x) * (y - from.y) - (to.y - from.y) * (x - from.x);
  return crossProduct > 0 ? 1 : 0;
}

// Returns the names on both sides of a line, or null unless it crosses every link between them. A partition
// thus never cuts a link that the user has not drawn through.
function sidesOf({ from, to }) {
  const sides = [[], []];
  for (const endpoint of endpoints.values()) sides[sideOf(from, to, endpoint)].push(endpoint);
  const crosses = (first, second) => sideOf(first, second, from) !== sideOf(first, second, to);
  const crossesAll = sides[0].every((first) => sides[1].every((second) => crosses(first, second)));
  if (!crossesAll || !sides.every((side) => side.length)) return null;
  return sides.map((side) => side.map(({ name }) => name));
}

function removePartitionLine() {
  partitionLine?.shape.remove();
  partitionLine = null;
}

function cancelPartitionLine() {
  if (partitionLine && isLongEnough(partitionLine)) showStatus("Canceled. Nothing was cut.");
  removePartitionLine();
}

mapSvg.addEventListener("pointerdown", (event) => {
  cancelPartitionLine();
  if (event.button !== 0 || !event.isPrimary || event.target.closest(".endpoint")) return;
  const point = pointOnMap(event);
  partitionLine = { from: point, to: point, shape: addShape("line", { class: "partition-line" }) };
});

window.addEventListener("pointermove", (event) => {
  if (!partitionLine) return;
  partitionLine.to = pointOnMap(event);
  const { from, to, shape } = partitionLine;
  const coordinates = { x1: from.x, y1: from.y, x2: to.x, y2: to.y };
  for (const [name, value] of Object.entries(coordinates)) shape.setAttribute(name, value);
  if (!isLongEnough(partitionLine)) return;
  const sides = sidesOf(partitionLine);
  shape.classList.toggle("complete", Boolean(sides));
  const advice = sides ? `Release to partition ${describeSides(sides)}` : "Cross all links between two sides";
  showStatus(`${advice}, or press Esc to cancel.`);
});

window.addEventListener("pointerup", () => {
  const line = partitionLine;
  removePartitionLine();
  if (!line || !isLongEnough(line)) return;
  const sides = sidesOf(line);
  if (!sides) showStatus("Nothing was cut. The line has to cross all links between two sides.");
  else if (runningActions.has("cluster")) showStatus("Nothing was cut, because a command is still running.");
  else sendPartition(sides);
});

for (const type of ["pointercancel", "blur", "contextmenu"]) {
  window.addEventListener(type, cancelPartitionLine);
}

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") cancelPartitionLine();
});

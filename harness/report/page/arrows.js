// Draws the messages between nodes as arrows.

const MAX_ARROWS_WITH_HEADS = 500; // With more arrows than this, they are drawn paler and without heads.
const MAX_DELAY_MS = 60_000; // A message that was delayed for longer is drawn only if its start is in view.
const ARROWHEAD_ANGLE = 2.7; // In radians, from the direction of the arrow.
const ARROWHEAD_LENGTH = 6;
const CROSS_RADIUS = 3.5;

// Returns the two ends of a message's arrow. A lost message stops just short of its target.
function arrowOf(message) {
  const sourceY = layout.rows.get(message.source).middle;
  const targetY = layout.rows.get(message.target).middle;
  const direction = targetY > sourceY ? 1 : -1;
  const x1 = xOf(message.begin);
  const y1 = sourceY + 9 * direction;
  if (message.end === null) return { x1, y1, x2: x1 + 10, y2: targetY - 20 * direction };
  return { x1, y1, x2: xOf(message.end), y2: targetY - 9 * direction };
}

function isArrowShown(message) {
  if (!layout.rows.has(message.source) || !layout.rows.has(message.target)) return false;
  if (message.isResponse && !view.showsResponses) return false;
  return message.begin <= view.end && (message.end ?? message.begin) >= view.begin;
}

// Draws the messages in view, and returns their number. Lost messages and search hits go on top.
function drawMessages(context) {
  const startIndex = firstIndexAt(layout.messages, view.begin - MAX_DELAY_MS);
  const stopIndex = firstIndexAt(layout.messages, view.end);
  const inView = layout.messages.slice(startIndex, stopIndex).filter(isArrowShown);
  for (const isLost of [false, true]) {
    for (const isDimmed of [true, false]) {
      const isInGroup = (message) =>
        (message.end === null) === isLost && isDimmedBySearch(message) === isDimmed;
      drawArrowGroup(context, inView.filter(isInGroup), { isLost, isDimmed });
    }
  }
  context.globalAlpha = 1;
  return inView.length;
}

// Draws arrows of one style as a single path, which is much faster than one path for each.
function drawArrowGroup(context, group, { isLost, isDimmed }) {
  const hasHeads = group.length < MAX_ARROWS_WITH_HEADS;
  const crowdedOpacity = Math.max(0.1, Math.min(0.5, 800 / group.length));
  context.strokeStyle = isLost ? colors.lost : colors.arrow;
  context.lineWidth = isLost ? 1.8 : 1;
  context.globalAlpha = hasHeads ? 1 : crowdedOpacity;
  if (isDimmed) context.globalAlpha = 0.08;

  const lastPixelByRoute = new Map();
  context.beginPath();
  for (const message of group) {
    const pixel = Math.floor(xOf(message.begin));
    message.route ??= `${message.source} ${message.target}`;
    if (!hasHeads && lastPixelByRoute.get(message.route) === pixel) continue;
    lastPixelByRoute.set(message.route, pixel);
    const arrow = arrowOf(message);
    addLine(context, arrow.x1, arrow.y1, arrow.x2, arrow.y2);
    if (hasHeads && isLost) addCross(context, arrow.x2, arrow.y2);
    else if (hasHeads) addArrowhead(context, arrow);
  }
  context.stroke();
}

function addLine(context, x1, y1, x2, y2) {
  context.moveTo(x1, y1);
  context.lineTo(x2, y2);
}

function addCross(context, x, y) {
  addLine(context, x - CROSS_RADIUS, y - CROSS_RADIUS, x + CROSS_RADIUS, y + CROSS_RADIUS);
  addLine(context, x + CROSS_RADIUS, y - CROSS_RADIUS, x - CROSS_RADIUS, y + CROSS_RADIUS);
}

function addArrowhead(context, { x1, y1, x2, y2 }) {
  const direction = Math.atan2(y2 - y1, x2 - x1);
  for (const angle of [direction + ARROWHEAD_ANGLE, direction - ARROWHEAD_ANGLE]) {
    addLine(
      context,
      x2,
      y2,
      x2 + ARROWHEAD_LENGTH * Math.cos(angle),
      y2 + ARROWHEAD_LENGTH * Math.sin(angle),
    );
  }
}

function distanceToArrow(x, y, { x1, y1, x2, y2 }) {
  const dx = x2 - x1;
  const dy = y2 - y1;
  const projection = ((x - x1) * dx + (y - y1) * dy) / (dx ** 2 + dy ** 2);
  const fraction = Math.max(0, Math.min(1, projection));
  return Math.hypot(x - x1 - fraction * dx, y - y1 - fraction * dy);
}

// Returns the message whose arrow is nearest to a position, or null if none is within a few pixels.
function messageNear(x, y) {
  let nearest = null;
  let nearestDistance = 6;
  for (const message of layout.messages.filter(isArrowShown)) {
    const distance = distanceToArrow(x, y, arrowOf(message));
    if (distance < nearestDistance) {
      nearest = message;
      nearestDistance = distance;
    }
  }
  return nearest;
}

// The status area of the web UI: the results of the last action, and the progress of those still running.

const runningActions = new Map(); // By "cluster", "request" or "save". Each of those can run once at a time.

// Shows one line for each result. A result is a string, or an object with its `text` and `hasFailed`.
function showStatus(...results) {
  const lines = results.map((result) => {
    const line = createTextElement("div", printable(result.text ?? result));
    line.title = line.textContent;
    line.classList.toggle("failed", Boolean(result.hasFailed));
    return line;
  });
  element("results").replaceChildren(...lines);
}

// Shows that an action is running, or updates its text. `sinceMs` is on the browser's clock.
function showProgress(name, text, sinceMs = performance.now()) {
  if (!runningActions.has(name)) {
    const line = document.createElement("div");
    const elapsed = document.createElement("time");
    elapsed.setAttribute("aria-hidden", "true"); // A screen reader would announce every second.
    line.append(document.createElement("progress"), document.createElement("span"), elapsed);
    element("running").append(line);
    runningActions.set(name, { line, sinceMs });
  }
  runningActions.get(name).line.querySelector("span").textContent = printable(text);
  updateElapsedTimes();
  updateCommandButtons();
}

function endProgress(name) {
  runningActions.get(name)?.line.remove();
  runningActions.delete(name);
  updateCommandButtons();
}

function updateElapsedTimes() {
  for (const { line, sinceMs } of runningActions.values()) {
    const text = `(${formatSeconds(performance.now() - sinceMs, 0)})`;
    if (line.lastChild.textContent !== text) line.lastChild.textContent = text;
  }
}

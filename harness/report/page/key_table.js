// Shows one key on each node over time: a row for each change and fault, and for what the nodes returned.

function createKeyTable(finding) {
  const names = [...new Set(finding.steps.flatMap(([, , shown]) => Object.keys(shown)))].sort();
  const table = document.createElement("table");
  table.className = "key";
  table.createCaption().textContent = printable(finding.title);
  const headings = ["time", ...names].map((name) => createTextElement("th", printable(name)));
  table.createTHead().insertRow().append(...headings);
  const body = table.createTBody();
  for (const [time, event, shown] of finding.steps) {
    const row = body.insertRow();
    row.insertCell().append(createTextElement("time", formatSeconds(time, 2)));
    if (event === null) {
      row.className = "shown";
      row.append(...names.map((name) => createTextElement("td", printable(shown[name] ?? ""))));
    } else {
      Object.assign(row.insertCell(), { colSpan: names.length, textContent: printable(event) });
    }
    row.addEventListener("click", () => {
      moveCursor(time);
      centerOn(time);
    });
  }
  return table;
}

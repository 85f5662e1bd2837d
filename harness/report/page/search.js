// Searches the text of the items, including the lines that only the details pane shows.

// An item matches the search if its text contains every search word.
let searchWords = [];

function matchesSearch(item) {
  if (!searchWords.length) return false;
  const text = [firstLineOf(item), ...extraLinesOf(item)].join("\n").toLowerCase();
  return searchWords.every((word) => hasWord(text, word));
}

const firstLineOf = (item) => `${ownerOf(item)} ${item.level ?? ""} ${summaryOf(item)}`;
const hasWord = (text, word) => text.includes(word) || hasWholeWord(text, word);
const hasAnyWord = (text, words = searchWords) => words.some((word) => hasWord(text.toLowerCase(), word));

// Returns the first of an item's extra lines that the search needed, or undefined if it needed none.
function matchingExtraLine(item) {
  const missingWords = searchWords.filter((word) => !hasAnyWord(firstLineOf(item), [word]));
  return missingWords.length ? extraLinesOf(item).find((line) => hasAnyWord(line, missingWords)) : undefined;
}

// A word in quotes, such as "delete-1-5", also matches without them, but not as a part of a longer name.
function hasWholeWord(text, quoted) {
  const word = /^"(.+)"$/.exec(quoted)?.[1];
  const isPartOfName = (character) => /[\w-]/.test(character ?? "");
  for (let at = word ? text.indexOf(word) : -1; at >= 0; at = text.indexOf(word, at + 1)) {
    if (!isPartOfName(text[at - 1]) && !isPartOfName(text[at + word.length])) return true;
  }
  return false;
}

function setSearchWords(text) {
  searchWords = text.toLowerCase().match(/"[^"]+"(?!\S)|\S+/g) ?? [];
  for (const item of items) item.isHit = matchesSearch(item);
}

const isDimmedBySearch = (item) => searchWords.length > 0 && !item.isHit;

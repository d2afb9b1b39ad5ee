// Finds what two texts or lists have in common. This file does not touch the document.

const CELLS_MAX = 4e6;
const WORDS_MAX = 4000;

/** Marks what one list has and the other has not, in their order: a flag for each element of `a`, and of `b`. */
function differences(a, b) {
  const flags = [new Uint8Array(a.length), new Uint8Array(b.length)];
  let from = 0;
  while (from < a.length && from < b.length && a[from] === b[from]) from += 1;
  let [endA, endB] = [a.length, b.length];
  while (endA > from && endB > from && a[endA - 1] === b[endB - 1]) {
    endA -= 1;
    endB -= 1;
  }
  const [rows, columns] = [endA - from, endB - from];
  if (rows * columns > CELLS_MAX) {
    // Too much to compare in order: an element is common if it stands anywhere in the other list.
    const [inA, inB] = [new Set(a), new Set(b)];
    for (let i = from; i < endA; i += 1) flags[0][i] = inB.has(a[i]) ? 0 : 1;
    for (let j = from; j < endB; j += 1) flags[1][j] = inA.has(b[j]) ? 0 : 1;
    return flags;
  }
  // Each cell has the length of the longest common part of what follows it in both lists.
  const width = columns + 1;
  const longest = new Uint32Array((rows + 1) * width);
  for (let i = rows - 1; i >= 0; i -= 1) {
    for (let j = columns - 1; j >= 0; j -= 1) {
      const at = i * width + j;
      longest[at] = a[from + i] === b[from + j]
        ? longest[at + width + 1] + 1
        : Math.max(longest[at + width], longest[at + 1]);
    }
  }
  let [i, j] = [0, 0];
  while (i < rows || j < columns) {
    if (i < rows && j < columns && a[from + i] === b[from + j]) {
      i += 1;
      j += 1;
    } else if (j === columns || (i < rows && longest[(i + 1) * width + j] >= longest[i * width + j + 1])) {
      flags[0][from + i] = 1;
      i += 1;
    } else {
      flags[1][from + j] = 1;
      j += 1;
    }
  }
  return flags;
}

const byWords = (text) => text.match(/[\p{L}\p{M}\p{N}_]+|\s+|[^]/gu) || [];
const byLines = (text) => text.match(/[^\n]*\n|[^\n]+/g) || [];

/** Marks what differs in each of the lists. The first is compared with all others, and they with it. */
export function marks(lists) {
  const flags = lists.map((all) => new Uint8Array(all.length));
  for (let other = 1; other < lists.length; other += 1) {
    const [ofFirst, ofOther] = differences(lists[0], lists[other]);
    ofFirst.forEach((flag, at) => { flags[0][at] |= flag; });
    flags[other] = ofOther;
  }
  return flags;
}

/** Cuts each text into pieces, and marks those that differ. Blanks are never marked if they mean nothing. */
export function compared(texts, isBlankNothing) {
  const isShort = texts.every((text) => text.length < WORDS_MAX);
  const pieces = texts.map(isShort ? byWords : byLines);
  const flags = marks(pieces);
  const counts = (text) => !(isBlankNothing && text.trim() === '');
  return pieces.map((all, version) => all.map((text, at) => ({ text, differs: flags[version][at] === 1 && counts(text) })));
}

/** Returns the elements of both lists: what they have in common once, and in between what only one has. */
export function joined(a, b) {
  const [ofA, ofB] = differences(a, b);
  const all = [];
  let [i, j] = [0, 0];
  while (i < a.length || j < b.length) {
    while (ofA[i] === 1) all.push(a[i++]);
    while (ofB[j] === 1) all.push(b[j++]);
    if (i < a.length) all.push(a[i]);
    i += 1;
    j += 1;
  }
  return all;
}

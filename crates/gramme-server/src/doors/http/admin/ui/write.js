// The functions with which all panels change the document. They keep elements and change only texts, so that nothing
// jumps, a selection stays, and a screen reader reads only what has changed.

export const byId = (id) => document.getElementById(id);

/** Changes the text of an element, unless it is the same. */
export function write(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Adds or removes children until the parent has `count` of them. */
export function fit(parent, count, make) {
  while (parent.children.length > count) parent.lastElementChild.remove();
  while (parent.children.length < count) parent.append(make());
}

/** Returns a new element with these children. */
export function made(name, ...children) {
  const element = document.createElement(name);
  element.append(...children);
  return element;
}

// Writes the state of the cluster into the document.

import { figures, problems } from './model.js';
import { byId, fit, made, write } from './write.js';

export function showIdentity(asked) {
  const { layout } = asked;
  const region = asked.region ? `region ${asked.region}, ` : '';
  write(byId('identity'), `${region}cluster ${asked.cluster.slice(0, 8)}, layout ${layout.version}, N=${layout.n}, ${layout.partitions} partitions, seen from ${asked.node.name} (v${asked.version})`);
}

export function showProblems(overview) {
  const open = problems(overview);
  const list = byId('problems');
  fit(list, Math.max(open.length, 1), () => made('li', made('b'), made('span'), made('em')));
  if (open.length === 0) open.push({ node: '', what: 'No problems found.', remedy: '' });
  open.forEach(({ node, what, remedy }, i) => {
    const [name, words, todo] = list.children[i].children;
    list.children[i].className = node === '' ? 'none' : '';
    write(name, node);
    write(words, what);
    write(todo, remedy);
  });
}

export function showFigures(overview) {
  const all = figures(overview);
  const list = byId('figures');
  fit(list, all.length, () => made('div', made('dt'), made('dd', made('a'))));
  all.forEach(([name, value, address], i) => {
    const [term, { firstElementChild: words }] = list.children[i].children;
    write(term, name);
    write(words, value);
    if (address) words.href = address;
    else words.removeAttribute('href');
  });
}

// Ann removes the pen on her laptop while she adds a cup on her phone. The cart keeps both changes.

import { Conflict, connect } from './gramme.mjs';

function merge(a, b) {
  const cart = { ...a, ...b };
  for (const line in a) if (a[line] === null) cart[line] = null; // a removed line stays, so that no other version brings it back
  return cart;
}

const carts = connect().bucket('carts', { merge });

const add = (user, item) => carts.update(user, (cart) => ({ ...cart, [crypto.randomUUID()]: item }));

const remove = (user, item) =>
  carts.update(user, (cart) => {
    for (const line in cart) if (cart[line] === item) cart[line] = null;
    return cart;
  });

async function onThePhone(cart) {
  await remove('ann', 'pen'); // on the laptop, while the phone still has the old cart
  return { ...cart, [crypto.randomUUID()]: 'cup' };
}

await carts.replace('ann', {}); // in place of everything that an earlier run left
await add('ann', 'pen');
await carts.update('ann', onThePhone);
try {
  await connect().bucket('carts').get('ann'); // without the merge function
} catch (conflict) {
  if (!(conflict instanceof Conflict)) throw conflict;
  const kept = conflict.versions.map((version) => JSON.stringify(Object.values(version.value)));
  console.log('the nodes keep', kept.sort().join(' and '));
}
console.log('the cart has', Object.values(await carts.get('ann')).filter(Boolean));

"""Ann removes the pen on her laptop while she adds a cup on her phone. The cart keeps both changes."""
import uuid

import gramme


def merge(a, b):  # a removed line stays as None, so that no other version brings it back
    return a | b | {line: None for line in a if a[line] is None}


carts = gramme.connect().bucket("carts", merge)


def add(user, item):
    return carts.update(user, lambda cart: (cart or {}) | {uuid.uuid4().hex: item})


def remove(user, item):
    return carts.update(user, lambda cart: cart and cart | {line: None for line in cart if cart[line] == item})


def on_the_phone(cart):
    remove("ann", "pen")  # on the laptop, while the phone still has the old cart
    return cart | {uuid.uuid4().hex: "cup"}


carts.replace("ann", {})  # in place of everything that an earlier run left
add("ann", "pen")
carts.update("ann", on_the_phone)
try:
    gramme.connect().bucket("carts").get("ann")  # without the merge function
except gramme.Conflict as conflict:
    print("the nodes keep", " and ".join(sorted(str([*version.value.values()]) for version in conflict.versions)))
print("the cart has", [item for item in carts.get("ann").values() if item])

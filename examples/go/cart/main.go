// Ann removes the pen on her laptop while she adds a cup on her phone. The cart keeps both changes.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sort"
	"strings"

	"gramme"
)

// A Cart has lines, each with an id of its own. A removed line stays as nil, so that no other version brings it back.
type Cart map[string]*string

func merge(a, b Cart) Cart {
	for line, item := range b {
		if old, known := a[line]; !known || old != nil {
			a[line] = item
		}
	}
	return a
}

var (
	ctx   = context.Background()
	carts *gramme.Bucket[Cart]
)

func add(user, item string) error {
	_, err := carts.Update(ctx, user, func(cart Cart) (Cart, error) {
		return merge(Cart{gramme.NewID(): &item}, cart), nil
	})
	return err
}

func remove(user, item string) error {
	_, err := carts.Update(ctx, user, func(cart Cart) (Cart, error) {
		for line, old := range cart {
			if old != nil && *old == item {
				cart[line] = nil
			}
		}
		return cart, nil
	})
	return err
}

func onThePhone(cart Cart) (Cart, error) {
	cup := "cup"
	err := remove("ann", "pen") // on the laptop, while the phone still has the old cart
	return merge(Cart{gramme.NewID(): &cup}, cart), err
}

func main() {
	db, err := gramme.Connect()
	must(err)
	carts = gramme.NewBucket(db, "carts", merge)

	must(carts.Replace(ctx, "ann", Cart{})) // in place of everything that an earlier run left
	must(add("ann", "pen"))
	_, err = carts.Update(ctx, "ann", onThePhone)
	must(err)

	_, err = gramme.NewBucket[Cart](db, "carts", nil).Get(ctx, "ann") // without the merge function
	var conflict *gramme.Conflict[Cart]
	if errors.As(err, &conflict) {
		var kept []string
		for _, version := range conflict.Versions {
			kept = append(kept, fmt.Sprint(items(version.Value)))
		}
		sort.Strings(kept)
		fmt.Println("the nodes keep", strings.Join(kept, " and "))
	}
	cart, err := carts.Get(ctx, "ann")
	must(err)
	fmt.Println("the cart has", items(cart))
}

func items(cart Cart) (items []string) {
	for _, item := range cart {
		if item != nil {
			items = append(items, *item)
		}
	}
	sort.Strings(items)
	return items
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

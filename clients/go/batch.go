package gramme

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"
)

const batchCallsMax = 16 // calls that GetMany and PutMany make at the same time

// GetMany returns the values of those keys that have one. It reads several at a time, and fails if one read does.
func (b *Bucket[T]) GetMany(ctx context.Context, keys []string) (map[string]T, error) {
	var lock sync.Mutex
	all := map[string]found[T]{}
	err := forEach(keys, func(key string) error {
		one, err := b.read(ctx, key, http.MethodGet, known{})
		lock.Lock()
		defer lock.Unlock()
		all[key] = one
		return err
	})
	if err != nil {
		return nil, repeatable(err, func(ctx context.Context) (map[string]T, error) { return b.GetMany(ctx, keys) })
	}
	values, bucket := map[string]T{}, b.forCaller()
	for key, one := range all {
		bucket.handOut(key, one)
		if one.has {
			values[key] = one.value
		}
	}
	return values, nil
}

// PutMany puts several values at a time. It is not atomic: if it fails, any of them may have been written.
func (b *Bucket[T]) PutMany(ctx context.Context, values map[string]T, options ...WriteOption) error {
	return writeMany(ctx, b.forCaller().Put, values, options)
}

// ReplaceMany is like PutMany, but does a Replace for each key.
func (b *Bucket[T]) ReplaceMany(ctx context.Context, values map[string]T, options ...WriteOption) error {
	return writeMany(ctx, b.forCaller().Replace, values, options)
}

func writeMany[T any](
	ctx context.Context, one func(context.Context, string, T, ...WriteOption) error, values map[string]T, options []WriteOption,
) error {
	keys := make([]string, 0, len(values))
	for key := range values {
		keys = append(keys, key)
	}
	err := forEach(keys, func(key string) error { return one(ctx, key, values[key], options...) })
	var failure *Error
	if errors.As(err, &failure) && len(keys) > 1 {
		failure.Outcome = MaybeApplied
		return repeatable(err, func(ctx context.Context) (any, error) { return nil, writeMany(ctx, one, values, options) })
	}
	return err
}

// GetTTL returns how long a key's value has left. That is 0 if it does not expire or has siblings. Without a value, it returns ErrMissing.
func (b *Bucket[T]) GetTTL(ctx context.Context, key string) (time.Duration, error) {
	found, err := b.read(ctx, key, http.MethodHead, known{})
	if err == nil && found.isMissing {
		err = ErrMissing
	}
	if err != nil || found.expires.IsZero() {
		return 0, repeatable(err, func(ctx context.Context) (time.Duration, error) { return b.GetTTL(ctx, key) })
	}
	if left := time.Until(found.expires); left > 0 {
		return left, nil
	}
	return time.Nanosecond, nil
}

// forEach makes a call for each key, until one fails.
func forEach(keys []string, call func(string) error) error {
	results := make(chan error)
	var first error
	for next, running := 0, 0; running > 0 || first == nil && next < len(keys); {
		if first == nil && next < len(keys) && running < batchCallsMax {
			go func(key string) { results <- call(key) }(keys[next])
			next, running = next+1, running+1
			continue
		}
		if err := <-results; first == nil {
			first = err
		}
		running--
	}
	return first
}

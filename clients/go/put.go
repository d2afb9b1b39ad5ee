package gramme

import (
	"context"
	"errors"
	"net/http"
)

const mergesMax = 10 // how often one write is merged with what others have written meanwhile

// Put writes a value.
//
// In a bucket of mode siblings it replaces only what this goroutine, or this Session, has read or written, and is kept beside all
// other values. See docs/clients.md#put-and-replace.
func (b *Bucket[T]) Put(ctx context.Context, key string, value T, options ...WriteOption) error {
	body, ttl, err := b.prepare(key, value, options)
	if err != nil {
		return err
	}
	return b.put(ctx, key, body, ttl)
}

// Replace writes a value in place of everything that the key has now, including values that this client has never read.
func (b *Bucket[T]) Replace(ctx context.Context, key string, value T, options ...WriteOption) error {
	body, ttl, err := b.prepare(key, value, options)
	if err != nil {
		return err
	}
	return b.replace(ctx, key, body, ttl)
}

func (b *Bucket[T]) put(ctx context.Context, key string, body []byte, ttl string) error {
	settings, err := b.settings(ctx)
	if err != nil {
		return repeatable(err, func(ctx context.Context) (any, error) { return nil, b.put(ctx, key, body, ttl) })
	}
	if settings.Mode == "lww" {
		return b.replace(ctx, key, body, ttl)
	}
	taken, from := b.memory.take(b.slot(key))
	known := found[T]{context: taken, remember: func(written string) { b.memory.leave(from, written, true) }}
	if _, err = writeMerging(ctx, b, key, known, body, ttl, func([]byte) (any, error) { return nil, nil }); err == nil {
		return nil
	}
	if taken != "" && problemOf(err) == "bad_context" { // it is of another cluster, or of an old secret
		return b.put(ctx, key, body, ttl)
	}
	b.memory.leave(from, taken, false)
	return err
}

func (b *Bucket[T]) replace(ctx context.Context, key string, body []byte, ttl string) error {
	var current found[T] // without a context, the node replaces what it finds in a bucket of mode lww
	settings, err := b.settings(ctx)
	if err == nil && (settings.RequireContext || settings.Mode != "lww") {
		current, err = b.read(ctx, key, http.MethodHead, known{})
	}
	if err != nil {
		return repeatable(err, func(ctx context.Context) (any, error) { return nil, b.replace(ctx, key, body, ttl) })
	}
	return b.writeOver(ctx, key, current, body, ttl)
}

// writeMerging writes a body, and returns the result for it. If the key takes no further sibling, the body is merged with those that
// are there.
func writeMerging[T, R any](
	ctx context.Context, b *Bucket[T], key string, f found[T], body []byte, ttl string, result func([]byte) (R, error),
) (R, error) {
	for left := mergesMax - 1; ; left-- {
		written, err := write(ctx, b, http.MethodPut, key, f, body, ttl, func(int) (R, error) { return result(body) })
		if problem := problemOf(err); left == 0 || b.merge == nil || (problem != "too_many_siblings" && problem != "precondition_failed") {
			return written, err
		}
		current, err := b.read(ctx, key, http.MethodGet, known{})
		if err != nil {
			return written, repeatable(err, func(ctx context.Context) (R, error) { return writeMerging(ctx, b, key, f, body, ttl, result) })
		}
		f = current
		f.remember = func(string) {} // the caller has not seen these values
		if f.has {
			if body, err = b.mergeInto(key, body, f.value); err != nil {
				return written, err
			}
		}
	}
}

func (b *Bucket[T]) mergeInto(key string, body []byte, other T) ([]byte, error) {
	value, err := b.decode(key, body)
	if err == nil {
		value, err = b.join(key, value, other)
	}
	if err != nil {
		return nil, err
	}
	return b.encode(key, value)
}

// problemOf returns the type of problem that a node has named, if any.
func problemOf(err error) string {
	var failure *Error
	if errors.As(err, &failure) {
		return failure.problem
	}
	return ""
}

// handOut notes that the caller has seen what was found, so that its Put may replace that.
func (b *Bucket[T]) handOut(key string, f found[T]) { b.memory.note(b.slot(key), f.context, true) }

func (b *Bucket[T]) slot(key string) slot { return slot{b.who(), b.path(key)} }

// who names the goroutine that makes this call. A session is one caller, wherever it is used.
func (b *Bucket[T]) who() string {
	if b.caller != "" || b.memory != &b.exchange.memory {
		return b.caller
	}
	return goroutine()
}

// forCaller returns a bucket whose calls count as those of this goroutine, on whichever they run.
func (b *Bucket[T]) forCaller() *Bucket[T] {
	bucket := *b
	bucket.caller = b.who()
	return &bucket
}

package gramme

import (
	"context"
	"errors"
	"math"
	"math/rand"
	"net/http"
	"reflect"
	"time"
)

const (
	conditionsMax = 100                    // attempts of a call whose condition keeps failing because others write the key
	backoffFirst  = 2 * time.Millisecond   // the longest pause after the first of them
	backoffMax    = 100 * time.Millisecond // and after many
)

// PutIfAbsent writes a value only if the key has none. It returns whether it did.
func (b *Bucket[T]) PutIfAbsent(ctx context.Context, key string, value T, options ...WriteOption) (bool, error) {
	body, ttl, err := b.prepare(key, value, options)
	if err != nil {
		return false, err
	}
	isWritten, err := write(ctx, b, http.MethodPut, key, found[T]{isCondition: true}, body, ttl, succeeded)
	if isFailedCondition(err) {
		return false, nil
	}
	return isWritten, err
}

// CompareAndSet writes a value only if the key has the expected one. It returns whether it did.
func (b *Bucket[T]) CompareAndSet(ctx context.Context, key string, expected, value T, options ...WriteOption) (bool, error) {
	body, ttl, err := b.prepare(key, value, options)
	if err != nil {
		return false, err
	}
	return b.writeIf(ctx, http.MethodPut, key, expected, body, ttl)
}

// DeleteIf deletes a key only if it has the expected value. It returns whether it did.
func (b *Bucket[T]) DeleteIf(ctx context.Context, key string, expected T) (bool, error) {
	return b.writeIf(ctx, http.MethodDelete, key, expected, nil, "")
}

// prepare returns the body and the TTL of a write.
func (b *Bucket[T]) prepare(key string, value T, options []WriteOption) ([]byte, string, error) {
	given := choices{ttl: b.ttl}
	for _, option := range options {
		option.set(&given)
	}
	if given.wrong != nil {
		return nil, "", given.wrong
	}
	body, err := b.encode(key, value)
	return body, given.ttl, err
}

// writeIf sends a write if the key has the expected value. Another write of the same value causes a retry.
func (b *Bucket[T]) writeIf(ctx context.Context, method, key string, expected T, body []byte, ttl string) (bool, error) {
	encoded, err := b.encode(key, expected)
	if err != nil {
		return false, err
	}
	wanted, err := b.decode(key, encoded)
	for attempt := 1; err == nil; attempt++ {
		var current found[T]
		if method == http.MethodPut {
			current, err = b.readToChange(ctx, key)
		} else {
			current, err = b.read(ctx, key, http.MethodGet, known{})
		}
		if err != nil {
			return false, repeatable(err, func(ctx context.Context) (bool, error) {
				return b.writeIf(ctx, method, key, expected, body, ttl)
			})
		}
		if !current.has || !reflect.DeepEqual(current.value, wanted) {
			return false, nil
		}
		current.isCondition = true
		if _, err = write(ctx, b, method, key, current, body, ttl, succeeded); err == nil {
			return true, nil
		}
		err = backOff(ctx, err, attempt)
	}
	return false, err
}

func succeeded(int) (bool, error) { return true, nil }

func isFailedCondition(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && failure.problem == "precondition_failed" && failure.Outcome == NotApplied
}

// backOff pauses before the next attempt of a conditional write, or returns an error if there is to be none.
func backOff(ctx context.Context, err error, attempt int) error {
	if !isFailedCondition(err) || attempt >= conditionsMax {
		return err
	}
	longest := math.Min(math.Ldexp(float64(backoffFirst), attempt-1), float64(backoffMax))
	timer := time.NewTimer(time.Duration(rand.Float64() * longest))
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return cancelled(ctx, false, &ask{})
	}
}

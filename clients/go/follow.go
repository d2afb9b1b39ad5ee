package gramme

import (
	"context"
	"errors"
	"net/http"
	"time"
)

const (
	followWait    = 10 * time.Second // how long a node may wait for a change; a node that hangs delays Follow by as much
	followSilence = 10 * time.Second // how long Follow goes on while no node can serve it
)

// known is the state of a key that a reader has already.
type known struct {
	tag   string // nothing if the key had no value
	waits bool   // whether the node should wait for another state
}

// Follow calls visit with what the key has now, and then with each new state as soon as it is written. Of quick changes it may skip
// some. If the key has no value, visit gets the zero value of T.
//
// Follow ends when visit returns an error, or when ctx ends.
func (b *Bucket[T]) Follow(ctx context.Context, key string, visit func(value T) error, options ...FollowOption) error {
	given := choices{every: time.Second}
	for _, option := range options {
		option.set(&given)
	}
	if given.wrong != nil {
		return given.wrong
	}
	bucket := *b
	if bucket.seen == nil {
		bucket.seen = newSeen("") // in a session, no node answers with an older state
	}
	var givesUp time.Time
	for last, isFirst := "", true; ; {
		asked := time.Now()
		found, err := bucket.read(ctx, key, http.MethodGet, known{last, !isFirst && givesUp.IsZero()})
		var failure *Error
		switch {
		case err == nil && (isFirst || found.tag != last):
			last, isFirst, givesUp = found.tag, false, time.Time{}
			b.handOut(key, found)
			if err := visit(found.value); err != nil {
				return unlessStopped(err)
			}
			continue
		case err == nil:
			givesUp = time.Time{}
		case !errors.As(err, &failure) || !failure.Retryable():
			return err
		case givesUp.IsZero():
			givesUp = time.Now().Add(followSilence)
		case time.Now().After(givesUp):
			return err
		}
		timer := time.NewTimer(given.every - time.Since(asked))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return cancelled(ctx, false, &ask{})
		}
	}
}

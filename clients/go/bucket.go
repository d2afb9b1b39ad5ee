package gramme

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"strconv"
	"strings"
)

var bucketName = regexp.MustCompile(`^[\w-][\w.-]{0,63}$`)

// A Bucket has keys with values of the type T. NewBucket makes it.
//
// Values are stored as JSON. A Bucket[[]byte] stores bytes as they are. Keys can be any 1 to 1024 bytes.
type Bucket[T any] struct {
	name        string
	exchange    *exchange
	seen        *seen
	memory      *memory
	caller      string // the goroutine that the calls count for, if not the one that makes them
	merge       func(a, b T) T
	ttl         string
	consistency string
	wrong       error // what the program has given, and each call says
}

// NewBucket names a bucket, which needs no creation. If the name or an option is wrong, each call says so.
//
// merge takes two values, and returns one that has all of both. It may change what it is given. See Check. It is nil for a bucket
// of mode lww, which has only one value for each key.
func NewBucket[T any](db DB, name string, merge func(a, b T) T, options ...BucketOption) *Bucket[T] {
	var given choices
	for _, option := range options {
		option.set(&given)
	}
	if !bucketName.MatchString(name) {
		text := "%q cannot name a bucket: use 1 to 64 of a-z A-Z 0-9 _ - . and do not begin with a dot"
		given.wrong = mistake(fmt.Sprintf(text, name))
	}
	exchange, seen := db.calls()
	memory := &exchange.memory
	if seen != nil {
		memory = &seen.memory
	}
	return &Bucket[T]{name, exchange, seen, memory, "", merge, given.ttl, given.consistency, given.wrong}
}

// Get returns the value of a key, or ErrMissing. It merges several values, and writes nothing.
func (b *Bucket[T]) Get(ctx context.Context, key string) (T, error) {
	found, err := b.read(ctx, key, http.MethodGet, known{})
	if err != nil {
		return found.value, repeatable(err, func(ctx context.Context) (T, error) { return b.Get(ctx, key) })
	}
	b.handOut(key, found)
	if !found.has {
		err = ErrMissing
	}
	return found.value, err
}

// Update reads a value, gives it to change, and writes and returns what that returns.
//
// change gets the zero value of T if the key has none; make T a pointer, a map or a slice to tell. If it
// returns an error, nothing is written, and Update returns that error. If it returns nil for the value, nothing is written either,
// and Update returns what the key has, as Get does.
//
// In a bucket of mode siblings, change runs exactly once: concurrent updates are all kept, and the next read merges them. In a
// strict or lww bucket the write is conditional, and change runs again if the key has changed meanwhile.
func (b *Bucket[T]) Update(ctx context.Context, key string, change func(T) (T, error), options ...WriteOption) (T, error) {
	var none T
	given := choices{ttl: b.ttl}
	for _, option := range options {
		option.set(&given)
	}
	if given.wrong != nil {
		return none, given.wrong
	}
	for attempt := 1; ; attempt++ {
		found, err := b.readToUpdate(ctx, key)
		if err != nil {
			return none, repeatable(err, func(ctx context.Context) (T, error) { return b.Update(ctx, key, change, options...) })
		}
		value, err := change(found.value)
		if err != nil {
			return none, err
		}
		if isNil(value) {
			return b.leave(key, found)
		}
		if value, err = b.writeUpdate(ctx, key, found, value, given.ttl); err == nil || !found.isCondition {
			return value, err
		}
		if err = backOff(ctx, err, attempt); err != nil {
			return none, err
		}
	}
}

func (b *Bucket[T]) readToUpdate(ctx context.Context, key string) (found[T], error) {
	settings, err := b.settings(ctx)
	if err != nil {
		return found[T]{}, err
	}
	found, err := b.readToChange(ctx, key)
	if err == nil && found.mode != "" { // the settings may be some seconds old
		settings.Mode, err = found.mode, b.checkMode(found.mode)
	}
	found.isCondition = settings.Mode != "siblings" && b.merge == nil
	found.remember = func(written string) { b.memory.updated(b.slot(key), written) }
	return found, err
}

// leave ends an update that writes nothing.
func (b *Bucket[T]) leave(key string, found found[T]) (T, error) {
	altered := found.value
	if err := b.merged(key, &found); err != nil {
		return altered, err
	}
	if !reflect.DeepEqual(altered, found.value) {
		text := "the change for %s altered the value and returned nil, so nothing was written: return the new value"
		return found.value, mistake(fmt.Sprintf(text, b.place(key)))
	}
	if !found.has {
		return found.value, ErrMissing
	}
	return found.value, nil
}

func (b *Bucket[T]) writeUpdate(ctx context.Context, key string, found found[T], value T, ttl string) (T, error) {
	body, err := b.encode(key, value)
	if err != nil {
		return value, err
	}
	written := func(body []byte) (T, error) { return b.decode(key, body) } // what a read would return
	return writeMerging(ctx, b, key, found, body, ttl, written)
}

// Add adds to the number under a key, and returns the sum. No number counts as 0. The bucket must be of mode lww.
//
// If several nodes add while they cannot reach each other, each addition counts once. The client does not repeat an addition that
// may have counted, unless it has a Name.
func (b *Bucket[T]) Add(ctx context.Context, key string, by int64, options ...AddOption) (int64, error) {
	given := choices{ttl: b.ttl}
	for _, option := range options {
		option.set(&given)
	}
	headers := map[string]string{}
	if given.name != "" {
		headers["Idempotency-Key"] = given.name
	}
	if given.ttl != "" {
		headers["Gramme-TTL"] = given.ttl
	}
	ask, err := b.ask(http.MethodPost, key, headers, nil)
	if given.wrong != nil {
		err = given.wrong
	}
	if err != nil {
		return 0, err
	}
	path := ask.path
	ask.path += "?add=" + strconv.FormatInt(by, 10)
	ask.once = given.name == ""
	return send(ctx, b.exchange, ask, nil, func(answer *answer) (int64, error) {
		if answer.status != http.StatusOK && answer.status != http.StatusAccepted {
			return 0, answer.failure()
		}
		if _, err := b.note(path, answer); err != nil {
			return 0, err
		}
		if answer.status == http.StatusAccepted {
			text := "the addition counts, but its sum is unknown until a majority of the key's nodes is back: do not repeat it"
			return 0, &Error{Kind: Refused, Outcome: Applied, Status: answer.status, text: text}
		}
		sum, err := strconv.ParseInt(strings.TrimSpace(string(answer.body)), 10, 64)
		if err != nil {
			failure := answer.notUnderstood(err.Error())
			failure.Outcome = Applied
			return 0, failure
		}
		return sum, nil
	})
}

// Delete deletes a key. It returns whether the key had a value. A value that is written at the same time stays.
func (b *Bucket[T]) Delete(ctx context.Context, key string) (bool, error) {
	found, err := b.lookToDelete(ctx, key)
	if err != nil {
		return false, repeatable(err, func(ctx context.Context) (bool, error) { return b.Delete(ctx, key) })
	}
	if found.isMissing {
		return false, nil
	}
	existed := func(status int) (bool, error) { return status != http.StatusNotFound, nil }
	return write(ctx, b, http.MethodDelete, key, found, nil, "", existed)
}

func (b *Bucket[T]) lookToDelete(ctx context.Context, key string) (found[T], error) {
	isStrict := b.seen != nil
	if !isStrict {
		settings, err := b.settings(ctx)
		if err != nil {
			return found[T]{}, err
		}
		isStrict = settings.RequireContext
	}
	if isStrict {
		return b.read(ctx, key, http.MethodHead, known{})
	}
	return found[T]{}, nil // the node reads the key, and deletes what it finds
}

// settings returns those of the bucket, and fails if its merge function has nothing to merge.
func (b *Bucket[T]) settings(ctx context.Context) (settings, error) {
	if b.wrong != nil {
		return settings{}, b.wrong
	}
	found, err := b.exchange.settingsOf(ctx, b.name)
	if err == nil {
		err = b.checkMode(found.Mode)
	}
	return found, err
}

func (b *Bucket[T]) checkMode(mode string) error {
	if b.merge == nil || mode != "lww" {
		return nil
	}
	text := "the bucket %[1]s keeps only the last value (mode=lww), so its merge function has nothing to merge: type " +
		"`gramme bucket set %[1]s mode=siblings`, or give nil for the merge function"
	return mistake(fmt.Sprintf(text, b.name))
}

// place names a key for the text of an error.
// place names a key in an error, which may go to a log or a terminal.
func (b *Bucket[T]) place(key string) string {
	quoted := fmt.Sprintf("%q", key)
	return b.name + "/" + quoted[1:len(quoted)-1]
}

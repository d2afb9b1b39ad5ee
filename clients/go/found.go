package gramme

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// found is what a read has found under a key.
type found[T any] struct {
	value     T
	has       bool   // whether there is a value
	isMissing bool   // whether a node has said that there is none
	context   string // what a write needs to replace it
	tag       string // the ETag
	node      *node  // the one that answered, which is the best one for the write that follows
	versions  []sibling
	expires   time.Time
	mode      string
	kind      string // the type of the value, if it is a Redis collection

	isCondition bool // whether the write that follows requires the key to be unchanged

	// remember takes the context of the write that follows. By default, that becomes what the caller knows of the key.
	remember func(string)
}

// A sibling is one of the values of a key as a node tells it. Those that were deleted or have expired have neither text nor base64.
type sibling struct {
	Text   *string `json:"text"`
	Base64 *[]byte `json:"base64"`
	Time   string  `json:"time"`
	Node   string  `json:"node"`
	ID     string  `json:"id"`
}

// present returns the siblings that have a value, and one for all writers of the same value, since they agree.
func present(all []sibling) []sibling {
	var values []sibling
	known := map[string]bool{}
	for _, one := range all {
		if (one.Text != nil || one.Base64 != nil) && !known[string(one.body())] {
			known[string(one.body())] = true
			values = append(values, one)
		}
	}
	return values
}

func (s sibling) body() []byte {
	if s.Text != nil {
		return []byte(*s.Text)
	}
	return *s.Base64
}

func (b *Bucket[T]) read(ctx context.Context, key, method string, had known) (found[T], error) {
	ask, err := b.ask(method, key, nil, nil)
	if err != nil {
		return found[T]{}, err
	}
	if had.tag != "" {
		ask.headers["If-None-Match"] = had.tag
	}
	if had.waits {
		ask.hold(followWait)
	}
	least := b.seen.get(ask.path)
	if least != "" {
		ask.headers["Gramme-Min"] = least
	}
	return send(ctx, b.exchange, ask, nil, func(answer *answer) (found[T], error) {
		f := found[T]{node: answer.node, tag: answer.headers.Get("ETag"), isMissing: answer.status == http.StatusNotFound}
		switch answer.status {
		case http.StatusNotModified:
			f.tag = ask.headers["If-None-Match"]
			return f, nil
		case http.StatusOK, http.StatusNotFound, http.StatusConflict:
		default:
			failure := answer.failure()
			if least == "" || failure.problem != "bad_context" {
				return f, failure
			}
			b.seen.forget(ask.path) // it is of another cluster
			return b.read(ctx, key, method, had)
		}
		var err error
		if f.context, err = b.note(ask.path, answer); err != nil {
			return f, err
		}
		if f.isMissing {
			f.tag = ""
		} else if f.tag == "" {
			f.tag = `"` + f.context + `"` // a proxy may have dropped it
		}
		f.mode, f.kind = answer.headers.Get("Gramme-Mode"), answer.headers.Get("Gramme-Type")
		f.expires, _ = time.Parse(time.RFC3339, answer.headers.Get("Gramme-Expires"))
		if method == http.MethodHead || f.isMissing {
			return f, nil
		}
		text := string(answer.body)
		f.versions = []sibling{{Text: &text}}
		if answer.status == http.StatusConflict {
			var told struct {
				Siblings []sibling `json:"siblings"`
			}
			if err := answer.read(&told); err != nil {
				return f, err
			}
			f.versions = present(told.Siblings)
		}
		return f, b.merged(key, &f)
	})
}

// readToChange reads a value from which the next write stems.
func (b *Bucket[T]) readToChange(ctx context.Context, key string) (found[T], error) {
	f, err := b.read(ctx, key, http.MethodGet, known{})
	if err == nil && f.kind != "" {
		text := "%s holds a %s, which this write would turn into a string: change it with Redis commands, or overwrite it with Replace"
		err = &Error{Kind: Refused, Outcome: NotApplied, text: fmt.Sprintf(text, b.place(key), f.kind)}
	}
	return f, err
}

// merged sets one value for all versions that were found.
func (b *Bucket[T]) merged(key string, f *found[T]) error {
	var values []Version[T]
	for _, version := range f.versions {
		if isNull(version.body(), *new(T)) {
			continue
		}
		value, err := b.decode(key, version.body())
		if err != nil {
			return err
		}
		written, _ := time.Parse(time.RFC3339, version.Time)
		values = append(values, Version[T]{value, written, version.Node, version.ID})
	}
	f.has = len(values) > 0
	if !f.has {
		return nil
	}
	f.value = values[0].Value
	if len(values) > 1 && b.merge == nil {
		return b.conflict(key, *f, values)
	}
	var err error
	for _, version := range values[1:] {
		if f.value, err = b.join(key, f.value, version.Value); err != nil {
			return err
		}
	}
	return nil
}

func (b *Bucket[T]) join(key string, one, other T) (T, error) {
	merged := b.merge(one, other)
	if isNil(merged) {
		return merged, mistake(fmt.Sprintf("the merge function returned nil for %s: return the merged value", b.place(key)))
	}
	return merged, nil
}

func (b *Bucket[T]) conflict(key string, f found[T], versions []Version[T]) error {
	text := "%s has %d values: give its bucket a merge function, or call Resolve of this error. If the last value should win, " +
		"write with Replace, or type `gramme bucket set %s mode=lww`"
	failure := &Error{Kind: Refused, Outcome: NotApplied, text: fmt.Sprintf(text, b.place(key), len(versions), b.name)}
	resolve := func(ctx context.Context, value T) error {
		body, err := b.encode(key, value)
		if err != nil {
			return err
		}
		return b.writeOver(ctx, key, f, body, b.ttl)
	}
	return &Conflict[T]{Bucket: b.name, Key: key, Versions: versions, failure: failure, resolve: resolve}
}

// writeOver writes a value in place of what was found.
func (b *Bucket[T]) writeOver(ctx context.Context, key string, f found[T], body []byte, ttl string) error {
	_, err := write(ctx, b, http.MethodPut, key, f, body, ttl, func(int) (any, error) { return nil, nil })
	return err
}

// write sends one write in place of what was found, and returns the result for its status.
func write[T, R any](
	ctx context.Context, b *Bucket[T], method, key string, f found[T], body []byte, ttl string, result func(int) (R, error),
) (R, error) {
	var none R
	headers := map[string]string{"Idempotency-Key": NewID()}
	if f.isCondition && f.tag != "" {
		headers["If-Match"] = f.tag
	} else if f.isCondition {
		headers["If-None-Match"] = "*"
	}
	if f.context != "" {
		headers["Gramme-Context"] = f.context
	} else if method == http.MethodPut && !f.isCondition {
		settings, err := b.settings(ctx)
		if err != nil {
			return none, err
		}
		if settings.RequireContext {
			headers["If-None-Match"] = "*"
		}
	}
	if method == http.MethodPut {
		headers["Content-Type"] = media(*new(T))
		if ttl != "" {
			headers["Gramme-TTL"] = ttl
		}
	}
	ask, err := b.ask(method, key, headers, body)
	if err != nil {
		return none, err
	}
	return send(ctx, b.exchange, ask, f.node, func(answer *answer) (R, error) {
		if answer.status != http.StatusNoContent && (answer.status != http.StatusNotFound || method != http.MethodDelete) {
			return none, answer.failure()
		}
		written, err := b.note(ask.path, answer)
		if err != nil {
			return none, err
		}
		if f.remember != nil {
			f.remember(written)
		} else {
			b.memory.note(b.slot(key), written, false)
		}
		return result(answer.status)
	})
}

// ask returns a request for a key.
func (b *Bucket[T]) ask(method, key string, headers map[string]string, body []byte) (*ask, error) {
	if b.wrong != nil {
		return nil, b.wrong
	}
	if len(key) == 0 || len(key) > 1024 {
		return nil, mistake(fmt.Sprintf("a key of %s has %d bytes: give 1 to 1024", b.name, len(key)))
	}
	ask := newAsk(method, b.path(key), headers, body, b.consistency)
	ask.place = string(rune(len(b.name))) + b.name + key
	return ask, nil
}

func (b *Bucket[T]) path(key string) string { return kv + b.name + "/" + quoted(key) }

// note returns the context of an answer, and lets the session remember it.
func (b *Bucket[T]) note(path string, answer *answer) (string, error) {
	context := answer.headers.Get("Gramme-Context")
	if answer.headers.Get("Gramme-Node") == "" || (context == "" && answer.status != http.StatusNotFound) {
		return "", answer.notUnderstood("it has no Gramme-Context")
	}
	if context != "" {
		b.seen.note(path, context)
	}
	return context, nil
}

// send makes a call and lets its error make it again.
func send[R any](ctx context.Context, x *exchange, ask *ask, first *node, finish func(*answer) (R, error)) (R, error) {
	var result R
	answer, err := x.call(ctx, ask, first)
	if err == nil {
		result, err = finish(answer)
	}
	var failure *Error
	if !errors.As(err, &failure) {
		return result, err
	}
	ask.doubt = ask.doubt || failure.Outcome != NotApplied
	if ask.once && ask.doubt {
		return result, err
	}
	return result, repeatable(err, func(ctx context.Context) (R, error) { return send(ctx, x, ask, nil, finish) })
}

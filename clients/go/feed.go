package gramme

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// FeedOptions says where a change feed begins, and what it includes.
type FeedOptions struct {
	// Cursors has the last saved cursor of each partition.
	Cursors map[int]string `json:"cursors"`
	// Follow goes on with new changes once the feed has caught up.
	Follow bool `json:"follow"`
	// From is "now" to skip the present keys of partitions without a cursor.
	From string `json:"from,omitempty"`
	// Whole includes the elements of large collections.
	Whole bool `json:"whole"`
	// Partitions selects some, if several consumers divide them.
	Partitions []int `json:"partitions,omitempty"`
}

// An Event is a line of a change feed; see docs/feed.md.
type Event struct {
	// Type is "put", "delete", "reset", "cursor" or "status".
	Type      string `json:"type"`
	Partition int    `json:"partition"`
	Key       string `json:"key"`
	// Values has the values of a put in the exact form, unless the key is a Large collection.
	Values   []json.RawMessage `json:"values"`
	Large    bool              `json:"large"`
	Cursor   string            `json:"cursor"`
	CaughtUp bool              `json:"caught_up"`
	Behind   int               `json:"behind"`
	LagMs    int64             `json:"lag_ms"`
	// Collection describes a Large one.
	Collection *Collection `json:"collection"`
}

// A Collection is the summary of a large one.
type Collection struct {
	Type   string `json:"type"`
	Length int    `json:"length"`
}

// ValueIn returns the value that an event gives its key, as Get would. Unless it is a put, that is ErrMissing.
func (b *Bucket[T]) ValueIn(event Event) (T, error) {
	var f found[T]
	if event.Large {
		return f.value, mistake(fmt.Sprintf("the put of %s omits a large collection: set Whole", b.place(event.Key)))
	}
	var siblings []sibling
	for _, raw := range event.Values {
		var value struct {
			sibling
			Elements json.RawMessage `json:"elements"`
		}
		if err := json.Unmarshal(raw, &value); err != nil {
			return f.value, err
		}
		if text := string(value.Elements); text != "" {
			value.Text = &text
		}
		siblings = append(siblings, value.sibling)
	}
	f.versions = present(siblings)
	err := b.merged(event.Key, &f)
	if err == nil && !f.has {
		err = ErrMissing
	}
	return f.value, err
}

// Changes calls visit with the events of the bucket's change feed.
//
// If a node fails, another one goes on from the last cursors. If visit returns an error, the feed ends, and Changes returns that error.
func (b *Bucket[T]) Changes(ctx context.Context, options FeedOptions, visit func(Event) error) error {
	if b.wrong != nil {
		return b.wrong
	}
	saved := options.Cursors
	options.Cursors = map[int]string{}
	for partition, cursor := range saved {
		options.Cursors[partition] = cursor
	}
	var failures []string
	for x := b.exchange; len(failures) < barrenMax || len(failures) <= len(x.nodes()); {
		x.keepUp()
		body, err := json.Marshal(options)
		if err != nil {
			return err
		}
		ask := newAsk(http.MethodPost, "/v1/feed/"+b.name, nil, body, "")
		node := x.order(ask, nil)[0]
		err = x.entries(ctx, node, ask, func(line entry) error {
			event := Event{Key: string(line.KeyBase64)}
			if err := json.Unmarshal(line.line, &event); err != nil {
				return err
			}
			switch event.Type {
			case "end":
				return ErrStop
			case "cursor":
				options.Cursors[event.Partition], failures = event.Cursor, nil
			case "reset":
				// Until its first cursor, the partition must not skip any key.
				options.From = ""
				delete(options.Cursors, event.Partition)
			}
			return visit(event)
		})
		var final errVisit
		switch {
		case errors.As(err, &final):
			return unlessStopped(final.error)
		case ctx.Err() != nil:
			return cancelled(ctx, false, ask)
		case err == nil:
			err = errLost{"the feed broke off"}
		}
		node.failed()
		failures = append(failures, node.url+": "+err.Error())
	}
	text := fmt.Sprintf("the feed cannot continue (%s)", strings.Join(failures, "; "))
	return &Error{Kind: Unavailable, Outcome: NotApplied, text: text}
}

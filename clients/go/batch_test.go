package gramme

import (
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestBatchesTTLsAndTheValuesOfEvents(t *testing.T) {
	node := start(t, "lww", func(out http.ResponseWriter, in *http.Request) {
		out.Header().Set("Gramme-Node", "a")
		out.Header().Set("Gramme-Context", "seen")
		out.Header().Set("Gramme-Expires", "2999-01-01T00:00:00.000Z")
		switch {
		case in.Method == http.MethodPut:
			out.WriteHeader(http.StatusNoContent)
		case strings.HasSuffix(in.URL.Path, "/missing"):
			out.WriteHeader(http.StatusNotFound)
		default:
			_, _ = out.Write([]byte("7"))
		}
	})
	bucket := NewBucket[int](connect(t, node.URL), "b", nil)
	if err := bucket.PutMany(background, map[string]int{"ann": 7, "bob": 7}); err != nil || len(node.requests()) != 2 {
		t.Errorf("PutMany: %v", err)
	}
	values, err := bucket.GetMany(background, []string{"ann", "missing", "bob"})
	if err != nil || !reflect.DeepEqual(values, map[string]int{"ann": 7, "bob": 7}) {
		t.Errorf("GetMany: %v, %v", values, err)
	}
	if left, err := bucket.GetTTL(background, "ann"); err != nil || left < time.Hour {
		t.Errorf("GetTTL: %v, %v", left, err)
	}
	put := Event{Type: "put", Key: "ann", Values: []json.RawMessage{[]byte(`{"type": "string", "text": "8"}`)}}
	if value, err := bucket.ValueIn(put); err != nil || value != 8 {
		t.Errorf("ValueIn: %v, %v", value, err)
	}
	if _, err := bucket.ValueIn(Event{Type: "delete", Key: "ann"}); !errors.Is(err, ErrMissing) {
		t.Errorf("ValueIn of a delete: %v", err)
	}
}

package gramme

import (
	"fmt"
	"net/http"
	"reflect"
	"sync/atomic"
	"testing"
)

func TestAGoroutineReplacesItsOwnReadAndThoseWithoutOneReplaceEachOthersPuts(t *testing.T) {
	var count atomic.Int32
	node := start(t, "siblings", func(out http.ResponseWriter, in *http.Request) {
		out.Header().Set("Gramme-Context", fmt.Sprint(count.Add(1)))
		if in.Method == http.MethodPut {
			out.WriteHeader(http.StatusNoContent)
		} else {
			says("7")(out, in)
		}
	})
	bucket := NewBucket[int](connect(t, node.URL), "b", nil)
	get := func() error { _, err := bucket.Get(background, "k"); return err }
	put := func() error { return bucket.Put(background, "k", 8) }
	here := func(calls ...func() error) {
		for _, call := range calls {
			if err := call(); err != nil {
				t.Error(err)
			}
		}
	}
	elsewhere := func(calls ...func() error) {
		done := make(chan struct{})
		go func() { here(calls...); close(done) }()
		<-done
	}
	here(get)
	elsewhere(get, put)
	elsewhere(put)
	elsewhere(put)
	here(put)
	var sent []string
	for _, request := range node.requests()[2:] {
		sent = append(sent, request.Header.Get("Gramme-Context"))
	}
	if !reflect.DeepEqual(sent, []string{"2", "", "4", "1"}) {
		t.Errorf("the puts had the contexts %q", sent)
	}
}

package gramme

import (
	"net/http"
	"reflect"
	"testing"
)

func TestFeedThatBreaksOffContinuesWithoutTheCursorOfAResetPartition(t *testing.T) {
	responses := make(chan string, 2)
	responses <- `{"type": "cursor", "partition": 1, "cursor": "new"}` + "\n" + `{"type": "reset", "partition": 2}` + "\n"
	responses <- `{"type": "delete", "partition": 1, "key_base64": "YW5u"}` + "\n" + `{"type": "end"}` + "\n"
	node := start(t, "siblings", func(out http.ResponseWriter, in *http.Request) { says(<-responses)(out, in) })
	options := FeedOptions{Cursors: map[int]string{1: "old", 2: "old"}, From: "now"}
	var seen []string
	err := NewBucket[int](connect(t, node.URL), "b", nil).Changes(background, options, func(event Event) error {
		seen = append(seen, event.Type+event.Key)
		return nil
	})
	if err != nil || !reflect.DeepEqual(seen, []string{"cursor", "reset", "deleteann"}) {
		t.Fatalf("the events are %q, %v", seen, err)
	}
	if body := node.requests()[1].body; body != `{"cursors":{"1":"new"},"follow":false,"whole":false}` {
		t.Errorf("the second request is %s", body)
	}
}

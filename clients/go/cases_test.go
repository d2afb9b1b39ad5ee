package gramme

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"sort"
	"strings"
	"testing"
	"time"
)

// given is a case that the clients of all languages must pass. clients/cases/README.md says what it means.
type given struct {
	What   string
	Client struct {
		Nodes     []string
		Token     string
		TimeoutMS int `json:"timeout_ms"`
	}
	Merge   string
	Session bool
	Ring    json.RawMessage
	Calls   []step
}

// A step is a call of a case.
type step struct {
	Call    string
	Key     string
	Value   any
	Letters int
	TTL     *int
	Add     *string
	By      int64
	Name    string
	Runs    *int
	Returns any

	Expected any

	Fails *struct {
		Kind     Kind
		Outcome  Outcome
		Status   int
		Says     []string
		Versions []any
	}
}

func TestCases(t *testing.T) {
	files, err := filepath.Glob("../cases/*.json")
	if err != nil || len(files) == 0 {
		t.Fatal("there are no cases", err)
	}
	for _, file := range files {
		file := file
		t.Run(strings.TrimSuffix(filepath.Base(file), ".json"), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			var given given
			if err := json.Unmarshal(text, &given); err != nil {
				t.Fatal(err)
			}
			urls, stop := serve(t, file)
			c := newCaller(t, given, urls)
			for _, step := range given.Calls {
				c.make(step)
			}
			c.db.Close()
			if differences := stop(); len(differences) > 0 {
				t.Errorf("%s:\n%s", given.What, strings.Join(differences, "\n"))
			}
		})
	}
}

// serve runs the nodes of a case. It returns their addresses in order, and what ends them and tells how the requests that came
// differ from those of the case.
func serve(t *testing.T, file string) (urls [][2]string, stop func() []string) {
	t.Helper()
	nodes := exec.Command("python3", "../cases/nodes.py", file)
	nodes.Stderr = os.Stderr
	in, _ := nodes.StdinPipe()
	out, _ := nodes.StdoutPipe()
	if err := nodes.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close() // ends the nodes, also if the test has failed
		nodes.Wait()
	})
	lines := bufio.NewReader(out)
	read := func() *json.Decoder {
		line, err := lines.ReadString('\n')
		if err != nil {
			t.Fatalf("the nodes of %s ended: %v", file, err)
		}
		return json.NewDecoder(strings.NewReader(line))
	}
	names := read()
	for _, err := names.Token(); err == nil && names.More(); {
		name, _ := names.Token()
		url, _ := names.Token()
		urls = append(urls, [2]string{name.(string), url.(string)})
	}
	return urls, func() (differences []string) {
		io.WriteString(in, "\n")
		if err := read().Decode(&differences); err != nil {
			t.Fatal(err)
		}
		return differences
	}
}

// A caller makes the calls of a case.
type caller struct {
	t       *testing.T
	urls    map[string]string
	db      *Client
	session *Session
	merge   func(a, b any) any
	runs    int
	err     error
}

func newCaller(t *testing.T, given given, urls [][2]string) *caller {
	c := &caller{t: t, urls: map[string]string{}}
	var nodes []string
	for _, url := range urls {
		c.urls[url[0]] = url[1]
		if given.Client.Nodes == nil {
			nodes = append(nodes, url[1])
		}
	}
	for _, name := range given.Client.Nodes {
		nodes = append(nodes, c.urls[name])
	}
	options := []Option{Nodes(strings.Join(nodes, ",")), Token(given.Client.Token), Direct(given.Ring != nil)}
	if given.Client.TimeoutMS > 0 {
		options = append(options, Timeout(time.Duration(given.Client.TimeoutMS)*time.Millisecond))
	}
	var err error
	if c.db, err = Connect(options...); err != nil {
		t.Fatal(err)
	}
	if given.Session {
		c.session = c.db.Session("")
	}
	if given.Merge != "" {
		c.merge = union
	}
	return c
}

// union makes one sorted list of two, without doubles.
func union(a, b any) any {
	known := map[string]bool{}
	for _, list := range []any{a, b} {
		for _, one := range list.([]any) {
			known[one.(string)] = true
		}
	}
	all := []string{}
	for one := range known {
		all = append(all, one)
	}
	sort.Strings(all)
	merged := []any{}
	for _, one := range all {
		merged = append(merged, one)
	}
	return merged
}

func (c *caller) bucket() *Bucket[any] {
	if c.session != nil {
		return NewBucket(c.session, "b", c.merge)
	}
	return NewBucket(c.db, "b", c.merge)
}

func (c *caller) make(s step) {
	c.t.Helper()
	c.runs = 0
	returned, err := c.call(s)
	if errors.Is(err, ErrMissing) {
		returned, err = nil, nil
	}
	if err == nil && s.Fails != nil {
		c.t.Fatalf("%s should fail, and returned %v", s.Call, returned)
	}
	if err != nil {
		c.err = err
		c.compare(s, err)
	} else if !reflect.DeepEqual(asJSON(c.t, returned), s.Returns) {
		c.t.Fatalf("%s should return %v, and returned %v", s.Call, s.Returns, returned)
	}
	runs := 1
	if s.Runs != nil {
		runs = *s.Runs
	}
	if s.Call == "update" && c.runs != runs {
		c.t.Fatalf("the change should run %d times, and ran %d times", runs, c.runs)
	}
}

// compare checks an error against what the case says of it.
func (c *caller) compare(s step, err error) {
	c.t.Helper()
	var failure *Error
	if !errors.As(err, &failure) || s.Fails == nil {
		c.t.Fatalf("%s failed: %v", s.Call, err)
	}
	isStatus := s.Fails.Status == 0 || s.Fails.Status == failure.Status
	if failure.Kind != s.Fails.Kind || failure.Outcome != s.Fails.Outcome || !isStatus {
		c.t.Fatalf("%s should fail with %+v, and the error is %+v", s.Call, *s.Fails, *failure)
	}
	for _, words := range s.Fails.Says {
		if strings.HasPrefix(words, "$") {
			words = c.urls[words[1:]]
		}
		if !strings.Contains(err.Error(), words) {
			c.t.Fatalf("%q should say %q", err, words)
		}
	}
	if s.Fails.Versions != nil {
		var conflict *Conflict[any]
		if !errors.As(err, &conflict) {
			c.t.Fatalf("%v is no conflict", err)
		}
		var values []any
		for _, version := range conflict.Versions {
			if version.Time.IsZero() || version.Node == "" || version.ID == "" {
				c.t.Errorf("a version lacks its time, node or id: %+v", version)
			}
			values = append(values, version.Value)
		}
		if !reflect.DeepEqual(values, s.Fails.Versions) {
			c.t.Fatalf("the conflict should have %v, and has %v", s.Fails.Versions, values)
		}
	}
}

func (c *caller) call(s step) (any, error) {
	ctx := context.Background()
	bucket := c.bucket()
	switch s.Call {
	case "get":
		return bucket.Get(ctx, s.Key)
	case "put":
		value := s.Value
		if value == nil {
			value = strings.Repeat("x", s.Letters)
		}
		if s.TTL != nil {
			return nil, bucket.Put(ctx, s.Key, value, TTL(time.Duration(*s.TTL)*time.Second))
		}
		return nil, bucket.Put(ctx, s.Key, value)
	case "replace":
		return nil, bucket.Replace(ctx, s.Key, s.Value)
	case "put_many":
		return nil, bucket.PutMany(ctx, map[string]any{s.Key: s.Value})
	case "replace_many":
		return nil, bucket.ReplaceMany(ctx, map[string]any{s.Key: s.Value})
	case "get_many":
		values, err := bucket.GetMany(ctx, []string{s.Key})
		return values[s.Key], err
	case "get_ttl":
		_, err := bucket.GetTTL(ctx, s.Key)
		return nil, err
	case "add":
		if s.Name != "" {
			return bucket.Add(ctx, s.Key, s.By, Name(s.Name))
		}
		return bucket.Add(ctx, s.Key, s.By)
	case "delete":
		return bucket.Delete(ctx, s.Key)
	case "put_if_absent":
		if s.TTL != nil {
			return bucket.PutIfAbsent(ctx, s.Key, s.Value, TTL(time.Duration(*s.TTL)*time.Second))
		}
		return bucket.PutIfAbsent(ctx, s.Key, s.Value)
	case "compare_and_set":
		return bucket.CompareAndSet(ctx, s.Key, s.Expected, s.Value)
	case "delete_if":
		return bucket.DeleteIf(ctx, s.Key, s.Expected)
	case "update":
		return bucket.Update(ctx, s.Key, func(value any) (any, error) {
			c.runs++
			if s.Add == nil {
				return nil, nil
			}
			if value == nil {
				value = []any{}
			}
			return union(value, []any{*s.Add}), nil
		})
	case "items":
		items := []any{}
		err := bucket.Each(ctx, func(key string, value any) error {
			items = append(items, []any{key, value})
			return nil
		})
		return items, err
	case "follow":
		states := []any{}
		err := bucket.Follow(ctx, s.Key, func(value any) error {
			if states = append(states, value); len(states) == len(s.Returns.([]any)) {
				return ErrStop
			}
			return nil
		}, Every(0))
		return states, err
	case "again":
		var failure *Error
		errors.As(c.err, &failure)
		return failure.Again(ctx)
	case "resolve":
		var conflict *Conflict[any]
		errors.As(c.err, &conflict)
		return nil, conflict.Resolve(ctx, s.Value)
	case "resume":
		c.session = c.db.Session(c.session.Token())
		return nil, nil
	case "learn":
		c.db.exchange.learn()
		return nil, nil
	}
	c.t.Fatalf("there is no call %q", s.Call)
	return nil, nil
}

// asJSON returns a value as it comes from JSON, so that numbers compare.
func asJSON(t *testing.T, value any) (same any) {
	text, err := json.Marshal(value)
	if err == nil {
		err = json.Unmarshal(text, &same)
	}
	if err != nil {
		t.Fatal(err)
	}
	return same
}

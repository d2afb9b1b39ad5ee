package gramme

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const (
	kv          = "/v1/kv/"
	slack       = 250 * time.Millisecond // how much longer the client waits, for the way to the node and back
	nodeTime    = time.Second            // how long a node takes at most, unless the call grants it more
	nodeTimeMax = 30 * time.Second       // the most that a call can grant
	linkSpeed   = 8 << 20                // bytes a second on a slow link; large bodies get more time by it
	storeSpeed  = 4 << 20                // bytes of one value that a modest cluster stores in a second
	valueUsual  = 1 << 20                // larger values get more time by it
)

// An ask is one request, whichever node it goes to.
type ask struct {
	method  string
	path    string
	headers map[string]string
	body    []byte
	place   string // what tells where the key lies on the ring; nothing if the request is for no key
	writes  bool
	doubt   bool          // whether an earlier call may have applied this write
	once    bool          // whether a second attempt would be a second write
	wait    time.Duration // how long a node may take: a little more than it gives itself, so that it can say what became of it
	silence time.Duration // how long a node may be silent before the client asks another as well
	held    time.Duration // how long the node may hold its answer back, until the key changes. Such a read is no load for it
}

var granted = regexp.MustCompile(`timeout=\s*(\d+)\s*(m?)s`)

func newAsk(method, path string, headers map[string]string, body []byte, consistency string) *ask {
	if headers == nil {
		headers = map[string]string{}
	}
	if len(body) > valueUsual && !strings.Contains(consistency, "timeout") {
		limit := atMost(nodeTime+transfer(len(body), storeSpeed), nodeTimeMax).Milliseconds()
		consistency = strings.TrimPrefix(fmt.Sprintf("%s; timeout=%dms", strings.TrimSpace(consistency), limit), "; ")
	}
	if consistency != "" {
		headers["Gramme-Consistency"] = consistency
	}
	longer := transfer(len(body), linkSpeed)
	if said := granted.FindStringSubmatch(consistency); said != nil {
		unit := time.Second
		if said[2] != "" {
			unit = time.Millisecond
		}
		if number, err := strconv.Atoi(said[1]); err == nil && number < int(nodeTimeMax/time.Millisecond) {
			longer += atLeast(atMost(time.Duration(number)*unit, nodeTimeMax)-nodeTime, 0)
		} else {
			longer += nodeTimeMax - nodeTime
		}
	}
	return &ask{
		method: method, path: path, headers: headers, body: body, writes: method != http.MethodGet && method != http.MethodHead,
		wait: nodeTime + slack + longer, silence: patience + longer,
	}
}

func (a *ask) hold(longest time.Duration) {
	a.headers["Prefer"] = fmt.Sprintf("wait=%d", longest/time.Second)
	a.held, a.wait, a.silence = longest, a.wait+longest, a.silence+longest
}

// transfer returns how long so many bytes take.
func transfer(size int, speed int64) time.Duration {
	return time.Duration(int64(size) * int64(time.Second/time.Microsecond) / speed * int64(time.Microsecond))
}

func atMost(a, b time.Duration) time.Duration {
	if a < b {
		return a
	}
	return b
}

func atLeast(a, b time.Duration) time.Duration {
	if a > b {
		return a
	}
	return b
}

// An answer is what a node said.
type answer struct {
	ask     *ask
	node    *node
	status  int
	headers http.Header
	body    []byte
	doubt   bool // whether another attempt of the same call may have been applied
}

// A problem says why a node did not do what it was asked.
type problem struct {
	text      string
	outcome   Outcome
	retryable bool
	kind      string
}

// said is a problem as a node tells it.
type said struct {
	Type      string `json:"type"`
	Title     string `json:"title"`
	Detail    string `json:"detail"`
	Outcome   string `json:"outcome"`
	Retryable *bool  `json:"retryable"`
}

func (a *answer) problem() problem {
	var told said
	if json.Unmarshal(a.body, &told) != nil {
		told = said{} // a proxy has answered, or nobody wrote a body
	}
	return told.problem(a.status)
}

func (s said) problem(status int) problem {
	p := problem{text: s.Detail, outcome: Outcome(s.Outcome), kind: s.Type[strings.LastIndexByte(s.Type, ':')+1:]}
	if p.text == "" {
		p.text = s.Title
	}
	if p.text == "" {
		p.text = fmt.Sprintf("it answered %d", status)
	}
	if s.Outcome == "" && status < 500 {
		p.outcome = NotApplied
	} else if p.outcome != NotApplied && p.outcome != Applied {
		p.outcome = MaybeApplied
	}
	p.retryable = status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable
	if s.Retryable != nil {
		p.retryable = *s.Retryable
	}
	return p
}

// failure returns the answer as an error.
func (a *answer) failure() *Error {
	p := a.problem()
	failure := &Error{Kind: Refused, Outcome: p.outcome, Status: a.status, text: p.text, problem: p.kind}
	if a.doubt && p.outcome == NotApplied {
		failure.Outcome = MaybeApplied
	}
	if a.status >= 500 && p.kind != "quota_reached" {
		failure.Kind = Unavailable
	}
	if a.status == http.StatusUnauthorized {
		failure.text += ". A program gives it as gramme.Token, or in GRAMME_TOKEN"
	}
	return failure
}

func (a *answer) notUnderstood(why string) *Error {
	text := fmt.Sprintf("the answer of %s was not understood (%s): is it a Gramme node?", a.node.url, why)
	failure := &Error{Kind: NotUnderstood, Outcome: NotApplied, Status: a.status, text: text}
	if a.ask.writes {
		failure.Outcome = MaybeApplied
	}
	return failure
}

// read fills what the answer has as JSON.
func (a *answer) read(into any) error {
	if err := json.Unmarshal(a.body, into); err != nil {
		return a.notUnderstood(err.Error())
	}
	return nil
}

// target moves a key with slashes, or of dots alone, into the query. In the path a proxy would decode and normalize it.
func target(path string) string {
	keyPath, query, hasQuery := strings.Cut(path, "?")
	slash := strings.LastIndexByte(keyPath, '/')
	key := keyPath[slash+1:]
	isDots := key != "" && strings.ReplaceAll(key, "%2E", "") == ""
	if !isDots && !strings.Contains(key, "%2F") && !strings.Contains(key, "%5C") {
		return path
	}
	if hasQuery {
		key += "&" + query
	}
	return keyPath[:slash] + "?key=" + key
}

// quoted encodes any bytes for a path or a query.
func quoted(key string) string {
	var path strings.Builder
	for _, letter := range []byte(key) {
		switch {
		case letter >= 'a' && letter <= 'z', letter >= 'A' && letter <= 'Z', letter >= '0' && letter <= '9',
			letter == '_', letter == '~', letter == '-':
			path.WriteByte(letter)
		default:
			fmt.Fprintf(&path, "%%%02X", letter)
		}
	}
	return path.String()
}

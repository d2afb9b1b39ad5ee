package gramme

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"
)

const (
	attemptsMax = 2   // nodes that one call may reach
	callsMax    = 64  // requests of a client at the same time; others wait for their turn
	retriesMax  = 512 // second attempts that a client may make at once; each call earns a tenth of one
)

// An exchange knows the nodes, and the ring by which it chooses one.
//
// An attempt ends in one of three ways. Not sent: there was no connection; the client tries the next node, and the attempt does
// not count. Lost: no whole answer came. Answered: if the node says that it serves nobody, the attempt does not count either.
//
// If a node is silent for too long, the client asks a second node as well, and the first answer counts. The second attempt has the
// same request id, and `Gramme-Retry: 1` if the first one may have been applied.
type exchange struct {
	named         []*node
	advice        string
	authorization string // a header line
	isLocal       bool   // whether all named nodes are on this machine
	timeout       time.Duration
	turns         chan struct{}
	settings      settingsOfBuckets
	memory        memory

	mutex   sync.Mutex
	retries float64
	ring    ring
	chance  *rand.Rand
}

func newExchange(given config) (*exchange, error) {
	x := &exchange{timeout: given.timeout, retries: retriesMax, turns: make(chan struct{}, callsMax)}
	x.chance = rand.New(rand.NewSource(time.Now().UnixNano())) // else all processes would choose the same nodes
	if given.timeout <= 0 {
		text := "a timeout of %v leaves a call no time: give a time such as 2500 * time.Millisecond"
		return nil, mistake(fmt.Sprintf(text, given.timeout))
	}
	if given.ca == "" {
		given.ca = os.Getenv("GRAMME_CA")
	}
	if given.nodes == "" {
		given.nodes = os.Getenv("GRAMME_NODE")
	}
	if given.nodes == "" {
		given.nodes = devNodes
		x.advice = ": start a cluster with `gramme dev`, or name a node in GRAMME_NODE"
	}
	urls, err := addresses(given.nodes, false)
	if err != nil {
		return nil, err
	}
	if x.authorization, err = authorization(given.token); err != nil {
		return nil, err
	}
	x.isLocal = true
	for _, url := range urls {
		_, at, _ := strings.Cut(url, "://")
		x.isLocal = x.isLocal && isLoopback(at)
	}
	if urls, err = addresses(given.nodes, given.ca != "" || (x.authorization != "" && !x.isLocal)); err != nil {
		return nil, err
	}
	for _, url := range urls {
		if strings.HasPrefix(url, "https:") && x.ring.tls == nil {
			if x.ring.tls, err = authority(given.ca); err != nil {
				return nil, err
			}
		}
	}
	for _, url := range urls {
		x.named = append(x.named, newNode(url, x.ring.tls))
	}
	x.ring.nodes = x.named
	x.ring.isUsed = given.direct && hasMD5()
	return x, nil
}

func (x *exchange) close() {
	for _, node := range x.nodes() {
		node.close()
	}
}

// call sends a request until a node serves it. The client prefers `first` while that node is well.
func (x *exchange) call(ctx context.Context, ask *ask, first *node) (*answer, error) {
	if ctx.Err() != nil {
		return nil, cancelled(ctx, ask.doubt, ask)
	}
	if ask.held == 0 { // other calls must not wait behind a read that waits
		select {
		case x.turns <- struct{}{}:
			defer func() { <-x.turns }()
		case <-ctx.Done():
			return nil, cancelled(ctx, ask.doubt, ask)
		}
	}
	x.keepUp()
	ends := time.Now().Add(x.timeout).Add(ask.held)
	c := call{exchange: x, ask: ask, order: x.order(ask, first), most: x.earn(), ends: ends, doubt: ask.doubt}
	c.came = make(chan ending, len(c.order)) // so that no attempt waits for a reader
	defer func() {
		for _, attempt := range c.running {
			attempt.drop()
		}
	}()
	for len(c.running) > 0 || (c.mayAsk() && time.Now().Before(c.ends)) {
		another, silence := c.mayAsk(), time.Duration(math.MaxInt64)
		if another {
			silence = c.silence()
		}
		if silence <= 0 {
			c.begin()
			continue
		}
		timer := time.NewTimer(silence)
		select {
		case end := <-c.came:
			if answer := c.take(end); answer != nil {
				timer.Stop()
				return answer, nil
			}
		case <-ctx.Done():
			timer.Stop()
			return nil, cancelled(ctx, c.doubt || c.isSent(), ask)
		case <-timer.C:
		}
		timer.Stop()
	}
	return nil, c.failure()
}

// earn counts a call, and returns how many nodes it may reach.
func (x *exchange) earn() int {
	x.mutex.Lock()
	defer x.mutex.Unlock()
	x.retries = math.Min(x.retries+0.1, retriesMax)
	if x.retries < 1 {
		return 1
	}
	return attemptsMax
}

func (x *exchange) spend(retries float64) {
	x.mutex.Lock()
	defer x.mutex.Unlock()
	x.retries -= retries
}

// A call is one request, and its attempts at several nodes.
type call struct {
	*exchange
	ask      *ask
	order    []*node // those that were not asked yet
	most     int
	ends     time.Time
	running  []*attempt
	came     chan ending
	reached  int
	doubt    bool
	unserved *answer
	met      []met
}

// met is what failed, and the nodes where it did.
type met struct {
	what string
	urls []string
}

// An ending is that of an attempt.
type ending struct {
	attempt *attempt
	answer  *answer
	err     error
}

func (c *call) mayAsk() bool {
	return len(c.order) > 0 && c.reached < c.most && !(c.ask.once && (len(c.running) > 0 || c.doubt))
}

// silence returns how long the client still waits before it asks another node.
func (c *call) silence() time.Duration {
	if len(c.running) == 0 {
		return 0
	}
	if sent := c.running[0].sent(); !sent.IsZero() {
		return time.Until(sent.Add(c.ask.silence))
	}
	return c.ask.silence
}

func (c *call) isSent() bool {
	for _, attempt := range c.running {
		if !attempt.sent().IsZero() {
			return c.ask.writes
		}
	}
	return false
}

// begin asks the next node.
func (c *call) begin() {
	for _, silent := range c.running {
		silent.node.failed()
		c.doubt = c.doubt || c.ask.writes
	}
	if c.reached++; c.reached > 1 {
		c.spend(1)
	}
	extra := c.authorization
	if c.doubt {
		extra += "Gramme-Retry: 1\r\n"
	}
	attempt := newAttempt(c.order[0], c.ask, extra, c.ends)
	c.order = c.order[1:]
	c.running = append(c.running, attempt)
	go func() {
		answer, err := attempt.answer()
		c.came <- ending{attempt, answer, err}
	}()
}

// take returns the answer of an attempt that has ended, or nil if another node may do better.
func (c *call) take(end ending) *answer {
	node := end.attempt.node
	for at, attempt := range c.running {
		if attempt == end.attempt {
			c.running = append(c.running[:at:at], c.running[at+1:]...)
		}
	}
	if end.err != nil {
		node.failed()
		c.meet(end.err.Error(), node)
		if errors.As(end.err, &errUnsent{}) {
			if c.reached > 1 {
				c.spend(-1)
			}
			c.reached--
			c.hurry()
		} else {
			c.doubt = c.doubt || c.ask.writes
		}
		return nil
	}
	answer := end.answer
	var problem problem
	if answer.status >= 500 || answer.status == http.StatusTooManyRequests {
		problem = answer.problem()
	}
	if !problem.retryable {
		node.answered(c.ask, time.Since(end.attempt.sent()))
		if id := node.member(); c.ask.writes && id != "" && id != answer.headers.Get("Gramme-Node") {
			c.hurry() // the node was no home of the key, and has passed the write on
		}
		answer.doubt = c.doubt
		return answer
	}
	node.failed()
	c.unserved = answer
	c.meet(problem.text, node)
	if problem.outcome != NotApplied {
		c.doubt = c.doubt || c.ask.writes
	} else if problem.kind == "unsuitable" { // it takes no requests at all
		c.reached--
		c.hurry()
	}
	return nil
}

func (c *call) meet(what string, node *node) {
	for at := range c.met {
		if c.met[at].what == what {
			c.met[at].urls = append(c.met[at].urls, node.url)
			return
		}
	}
	c.met = append(c.met, met{what, []string{node.url}})
}

// failure returns the error of a call that no node has served.
func (c *call) failure() *Error {
	var why []string
	for _, met := range c.met {
		why = append(why, strings.Join(met.urls, ", ")+": "+met.what)
	}
	failure := &Error{Kind: Unreachable, Outcome: outcome(c.doubt)}
	text := fmt.Sprintf("(%s)%s", strings.Join(why, "; "), written(c.ask, c.doubt))
	if c.reached == 0 && c.unserved == nil {
		failure.text = "no node could be reached " + text + c.advice
		return failure
	}
	failure.Kind, failure.text = Unavailable, "no node could serve the request "+text
	if c.unserved != nil {
		failure.Status = c.unserved.status
	}
	return failure
}

// cancelled returns the error of a call whose context has ended.
func cancelled(ctx context.Context, doubt bool, ask *ask) *Error {
	text := "the program gave the call up (" + ctx.Err().Error() + ")" + written(ask, doubt)
	return &Error{Kind: Cancelled, Outcome: outcome(doubt), text: text, cause: ctx.Err()}
}

func outcome(doubt bool) Outcome {
	if doubt {
		return MaybeApplied
	}
	return NotApplied
}

func written(ask *ask, doubt bool) string {
	switch {
	case !ask.writes:
		return ""
	case doubt:
		return "; the write may exist, and may show up later"
	}
	return "; nothing was written"
}

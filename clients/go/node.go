package gramme

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"math"
	"math/rand"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	patience      = 300 * time.Millisecond // the silence after which the client asks a second node as well; also the time to connect
	idleMax       = 20 * time.Second       // how long the client keeps an idle connection; nodes keep it longer
	avoidFirst    = 500 * time.Millisecond // how long a node is asked last after its first failure
	avoidMax      = 8 * time.Second        // and after many
	avoidJitter   = 250 * time.Millisecond // added at random, so that clients which failed together do not return together
	slowForgotten = time.Second            // after this time, a node that was not asked counts as twice as fast
	forever       = 10000 * time.Hour
)

// A node is at one address, and has answered well or badly lately.
type node struct {
	url  string
	host string      // with its port
	tls  *tls.Config // nil for http

	mutex      sync.Mutex
	id         string        // the member that answers at this address, once it has said so itself
	open       int           // how many requests to it have not ended
	usual      time.Duration // how long its answers usually took when it last gave one
	heard      time.Time
	failures   int
	avoidUntil time.Time
	idle       []*line
}

// avoid has other calls ask this node last, for longer after each failure.
func (n *node) avoid() {
	if n.failures > 0 {
		wait := time.Duration(float64(avoidFirst) * math.Pow(2, float64(n.failures-1)))
		n.avoidUntil = time.Now().Add(atMost(wait, avoidMax) + time.Duration(rand.Int63n(int64(avoidJitter))))
	}
}

// begin counts a request. If this node has failed, one call at a time tries it again.
func (n *node) begin(ask *ask) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	n.avoid()
	if ask.held == 0 {
		n.open++
	}
}

func (n *node) end(ask *ask) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if ask.held == 0 {
		n.open--
	}
}

func (n *node) failed() {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if n.failures == 0 || (!time.Now().Before(n.avoidUntil) && n.failures < 10) {
		n.failures++ // of many calls that fail together, one counts
	}
	n.avoid()
}

func (n *node) answered(ask *ask, took time.Duration) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	n.failures, n.avoidUntil = 0, time.Time{}
	if ask.held == 0 {
		n.usual = (4*n.usual + took) / 5
		n.heard = time.Now()
	}
}

// load returns how long a request to this node may take. A slow one is forgotten, so that the node gets others again.
func (n *node) load() float64 {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	return float64(n.open+1) * float64(n.usual) * math.Pow(0.5, time.Since(n.heard).Seconds()/slowForgotten.Seconds())
}

func (n *node) isWell() bool {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	return !time.Now().Before(n.avoidUntil)
}

// member returns the id of the node, or sets it.
func (n *node) member(set ...string) string {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if len(set) > 0 {
		n.id = set[0]
	}
	return n.id
}

// A line is a connection that stays open for the next request.
type line struct {
	net.Conn
	in    *bufio.Reader
	woken chan error // what ended the watch over the idle connection
}

// keep watches an idle connection until a request takes it. If the node closes it, or says what nobody asked for, it is closed.
func (n *node) keep(l *line) {
	l.SetDeadline(time.Now().Add(idleMax))
	n.mutex.Lock()
	n.idle = append(n.idle, l)
	n.mutex.Unlock()
	go func() {
		_, err := l.in.Peek(1)
		if n.forget(l) {
			l.Close()
			return
		}
		l.woken <- err
	}()
}

// forget returns whether the connection was still idle. Then it is no longer.
func (n *node) forget(l *line) bool {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	for at, other := range n.idle {
		if other == l {
			n.idle = append(n.idle[:at], n.idle[at+1:]...)
			return true
		}
	}
	return false
}

// take returns an idle connection, or nil.
func (n *node) take() *line {
	for {
		n.mutex.Lock()
		last := len(n.idle) - 1
		if last < 0 {
			n.mutex.Unlock()
			return nil
		}
		l := n.idle[last]
		n.idle = n.idle[:last]
		n.mutex.Unlock()
		l.SetReadDeadline(time.Unix(1, 0)) // ends the watch
		if err := <-l.woken; errors.Is(err, os.ErrDeadlineExceeded) {
			return l
		}
		l.Close()
	}
}

func (n *node) close() {
	for l := n.take(); l != nil; l = n.take() {
		l.Close()
	}
}

// dial opens a connection. The node has little time for each step, but to find out what a name means is not up to it.
func (n *node) dial(ctx context.Context) (*line, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	limit := time.AfterFunc(forever, cancel)
	defer limit.Stop()
	var known sync.Once
	dialer := net.Dialer{FallbackDelay: patience / 3}
	dialer.Control = func(string, string, syscall.RawConn) error {
		known.Do(func() { limit.Reset(patience) })
		return nil
	}
	conn, err := dialer.DialContext(ctx, "tcp", n.host)
	if err == nil && n.tls != nil {
		limit.Reset(patience)
		secure := tls.Client(conn, n.tls)
		if err = secure.HandshakeContext(ctx); err != nil {
			conn.Close()
		}
		conn = secure
	}
	if err != nil {
		if ctx.Err() != nil {
			err = os.ErrDeadlineExceeded
		}
		return nil, err
	}
	return &line{Conn: conn, in: bufio.NewReader(conn), woken: make(chan error, 1)}, nil
}

package gramme

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
	"time"
)

const (
	answerMax = 192 << 20 // bytes of the largest answer
	bodySmall = 64 << 10  // bytes that a connection takes at once, so that the answer need not be read meanwhile
)

// errUnsent means that the request was not sent: there was no connection.
type errUnsent struct{ why string }

// errLost means that the request was sent, and no whole answer came. A write may exist.
type errLost struct{ why string }

func (e errUnsent) Error() string { return e.why }
func (e errLost) Error() string   { return e.why }

// An attempt is a request to one node. It fails with errUnsent or errLost.
type attempt struct {
	node   *node
	ask    *ask
	ends   time.Time
	extra  string // headers of this attempt alone
	ctx    context.Context
	cancel context.CancelFunc

	mutex   sync.Mutex
	begun   time.Time // when the request began to go out; zero before that
	line    *line
	written chan error
	isOver  bool
}

func newAttempt(n *node, ask *ask, extra string, ends time.Time) *attempt {
	ctx, cancel := context.WithDeadline(context.Background(), ends)
	n.begin(ask)
	return &attempt{node: n, ask: ask, ends: ends, extra: extra, ctx: ctx, cancel: cancel, written: make(chan error, 1)}
}

// answer sends the request and reads the whole answer.
func (a *attempt) answer() (*answer, error) {
	defer a.end(false)
	head, err := a.head()
	if err != nil {
		return nil, err
	}
	size := head.ContentLength
	if size < 0 || a.ask.method == http.MethodHead {
		size = 0
	}
	if size > answerMax {
		return nil, errLost{fmt.Sprintf("an answer of %d bytes is larger than any that a node gives", size)}
	}
	wait := atLeast(time.Until(a.until()), slack) + transfer(int(size), linkSpeed)
	a.line.SetReadDeadline(time.Now().Add(wait))
	body := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	if _, err := body.ReadFrom(head.Body); err != nil {
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, errLost{"the answer stopped in its middle"}
		}
		return nil, errLost{"the connection broke: " + cause(err)}
	}
	a.end(!head.Close)
	return &answer{ask: a.ask, node: a.node, status: head.StatusCode, headers: head.Header, body: body.Bytes()}, nil
}

// head sends the request, and returns the answer with its body to follow.
func (a *attempt) head() (*http.Response, error) {
	l := a.node.take()
	if l == nil {
		var err error
		if l, err = a.node.dial(a.ctx); err != nil {
			return nil, errUnsent{cause(err)}
		}
	}
	if !a.hold(l) {
		l.Close()
		return nil, errUnsent{"it did not answer in time"}
	}
	l.SetDeadline(a.until())
	send := func() {
		request := net.Buffers{a.text(), a.ask.body}
		_, err := request.WriteTo(l.Conn)
		a.written <- err
	}
	if len(a.ask.body) > bodySmall {
		go send() // the node may refuse the value before it has read all of it
	} else {
		send()
	}
	for {
		head, err := http.ReadResponse(l.in, &http.Request{Method: a.ask.method})
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, errLost{fmt.Sprintf("no answer within %d ms", a.until().Sub(a.begun).Milliseconds())}
		}
		if err != nil {
			return nil, errLost{"the connection broke: " + cause(err)}
		}
		if head.StatusCode >= 200 {
			return head, nil
		}
	}
}

// text returns the head of the request.
func (a *attempt) text() []byte {
	var text bytes.Buffer
	fmt.Fprintf(&text, "%s %s HTTP/1.1\r\nHost: %s\r\n%s", a.ask.method, target(a.ask.path), a.node.host, a.extra)
	for name, value := range a.ask.headers {
		fmt.Fprintf(&text, "%s: %s\r\n", name, value)
	}
	if a.ask.method == http.MethodPut || a.ask.method == http.MethodPost {
		fmt.Fprintf(&text, "Content-Length: %d\r\n", len(a.ask.body))
	}
	text.WriteString("\r\n")
	return text.Bytes()
}

// hold begins the request on a connection. It returns false if nobody waits for the answer any more.
func (a *attempt) hold(l *line) bool {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	if a.ctx.Err() != nil {
		return false
	}
	a.line, a.begun = l, time.Now()
	return true
}

// sent returns when the request began to go out; zero before that.
func (a *attempt) sent() time.Time {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	return a.begun
}

func (a *attempt) until() time.Time {
	if until := a.begun.Add(a.ask.wait); until.Before(a.ends) {
		return until
	}
	return a.ends
}

// drop ends the request early. Its connection is closed, since nobody else may get the rest of the answer.
func (a *attempt) drop() {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	a.cancel()
	if a.line != nil {
		a.line.Close()
	}
}

// end lets another request have the connection, if the whole answer was read from it and it is not to be closed.
func (a *attempt) end(mayStay bool) {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	if a.isOver {
		return
	}
	a.isOver = true
	if l := a.line; l != nil {
		isWritten := false
		select {
		case err := <-a.written:
			isWritten = err == nil
		default:
		}
		if mayStay && isWritten && a.ctx.Err() == nil && l.in.Buffered() == 0 {
			a.node.keep(l)
		} else {
			l.Close()
		}
		a.line = nil
	}
	a.cancel()
	a.node.end(a.ask)
}

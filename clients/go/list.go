package gramme

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"
)

const (
	barrenMax = 4         // attempts in a row that bring no key, after which a list fails; more if there are more nodes
	lineMax   = 496 << 20 // bytes of a line of a list: a key with all its values
)

// Each calls visit with all keys and their values, in the order of the ring.
//
// Each key comes once. If a node fails, another one goes on. If visit returns an error, the list ends, and Each returns that error.
func (b *Bucket[T]) Each(ctx context.Context, visit func(key string, value T) error, options ...ListOption) error {
	b = b.forCaller()
	return b.list(ctx, "1", options, func(key string, entry entry) error {
		found := found[T]{context: entry.Context, versions: present(entry.Values)}
		if err := b.merged(key, &found); err != nil || !found.has {
			return err
		}
		b.handOut(key, found)
		return visit(key, found.value)
	})
}

// Keys calls visit with all keys, without their values. See Each.
func (b *Bucket[T]) Keys(ctx context.Context, visit func(key string) error, options ...ListOption) error {
	return b.list(ctx, "0", options, func(key string, _ entry) error { return visit(key) })
}

func unlessStopped(err error) error {
	if errors.Is(err, ErrStop) {
		return nil
	}
	return err
}

// An entry is a line of a list.
type entry struct {
	Key       *string   `json:"key"`
	KeyBase64 []byte    `json:"key_base64"`
	Context   string    `json:"context"`
	Values    []sibling `json:"values"`
	Problem   *said     `json:"problem"`
	line      []byte
}

// errVisit is an error of the program, or one that no other node can help with. It ends a list.
type errVisit struct{ error }

func (b *Bucket[T]) list(ctx context.Context, values string, options []ListOption, visit func(string, entry) error) error {
	var given choices
	for _, option := range options {
		option.set(&given)
	}
	if b.wrong != nil {
		return b.wrong
	}
	path := kv + b.name + "?values=" + values
	if given.prefix != "" {
		path += "&prefix=" + quoted(given.prefix)
	}
	x, after := b.exchange, given.after
	var met []string
	for len(met) < barrenMax || len(met) <= len(x.nodes()) {
		x.keepUp()
		from := path
		if after != "" {
			from += "&after=" + quoted(after)
		}
		ask := newAsk(http.MethodGet, from, nil, nil, b.consistency)
		node := x.order(ask, nil)[0]
		err := x.entries(ctx, node, ask, func(entry entry) error {
			after = string(entry.KeyBase64)
			if entry.Key != nil {
				after = *entry.Key
			}
			met = nil
			return visit(after, entry)
		})
		var program errVisit
		switch {
		case errors.As(err, &program):
			return unlessStopped(program.error)
		case ctx.Err() != nil:
			return cancelled(ctx, false, ask)
		case err == nil:
			return nil
		}
		node.failed()
		met = append(met, node.url+": "+err.Error())
	}
	text := fmt.Sprintf("the list could not be finished (%s)", strings.Join(met, "; "))
	return &Error{Kind: Unavailable, Outcome: NotApplied, text: text}
}

// entries reads a list from one node. Only an errVisit is final.
func (x *exchange) entries(ctx context.Context, node *node, ask *ask, visit func(entry) error) error {
	attempt := newAttempt(node, ask, x.authorization, time.Now().Add(forever))
	defer attempt.end(false)
	isOver := make(chan struct{})
	defer close(isOver)
	go func() {
		select {
		case <-ctx.Done():
			attempt.drop()
		case <-isOver:
		}
	}()
	head, err := attempt.head()
	if err != nil {
		return err
	}
	if head.StatusCode != http.StatusOK {
		body, err := io.ReadAll(head.Body)
		if err != nil {
			return errLost{"the connection broke: " + cause(err)}
		}
		answer := &answer{ask: ask, node: node, status: head.StatusCode, headers: head.Header, body: body}
		if problem := answer.problem(); problem.retryable {
			return errLost{problem.text}
		}
		return errVisit{answer.failure()}
	}
	node.answered(attempt.ask, time.Since(attempt.sent()))
	lines := bufio.NewReaderSize(paced{attempt.line, head.Body}, 64<<10)
	for {
		line, err := readLine(lines)
		if err == io.EOF && len(line) == 0 {
			attempt.end(!head.Close)
			return nil
		}
		if err != nil {
			return err
		}
		entry := entry{line: line}
		if err := json.Unmarshal(line, &entry); err != nil {
			text := fmt.Sprintf("a line of the list of %s is no JSON (%v)", node.url, err)
			return errVisit{&Error{Kind: NotUnderstood, Outcome: NotApplied, text: text}}
		}
		if entry.Problem != nil {
			problem := entry.Problem.problem(http.StatusServiceUnavailable)
			if problem.retryable {
				return errLost{problem.text}
			}
			return errVisit{&Error{Kind: Refused, Outcome: NotApplied, text: problem.text}}
		}
		if err := visit(entry); err != nil {
			return errVisit{err}
		}
	}
}

// paced reads a list as it comes. A node that works sends a part in time, or says why it cannot. The program may take its time.
type paced struct {
	line *line
	body io.Reader
}

func (p paced) Read(into []byte) (int, error) {
	p.line.SetReadDeadline(time.Now().Add(2 * nodeTime))
	return p.body.Read(into)
}

// readLine returns a line without its end. The error is io.EOF only after the last whole line.
func readLine(lines *bufio.Reader) ([]byte, error) {
	var line []byte
	for {
		part, err := lines.ReadSlice('\n')
		line = append(line, part...)
		switch {
		case len(line) > lineMax:
			return nil, errLost{fmt.Sprintf("a line of the list is longer than %d bytes", lineMax)}
		case err == nil:
			return line[:len(line)-1], nil
		case err == io.EOF && len(line) == 0:
			return nil, io.EOF
		case err == io.EOF:
			return nil, errLost{"the list stopped within a line"}
		case errors.Is(err, os.ErrDeadlineExceeded):
			return nil, errLost{"the answer stopped in its middle"}
		case err != bufio.ErrBufferFull:
			return nil, errLost{"the connection broke: " + cause(err)}
		}
	}
}

// Package gramme is the client of Gramme, a key-value store that keeps taking writes while machines fail.
//
//	type Cart map[string]*string // each line has an id of its own; a removed line stays as nil
//
//	func merge(a, b Cart) Cart {
//		for line, item := range b {
//			if old, known := a[line]; !known || old != nil {
//				a[line] = item
//			}
//		}
//		return a
//	}
//
//	db, err := gramme.Connect()
//	carts := gramme.NewBucket(db, "carts", merge)
//	cart, err := carts.Update(ctx, "ann", func(cart Cart) (Cart, error) {
//		return merge(Cart{gramme.NewID(): &item}, cart), nil
//	})
//
// If two clients write a key at the same time, the nodes keep both values until a client merges them. So a bucket has a merge
// function, which takes two values and returns one that has all of both. Check tries it.
//
// Many goroutines can share a Client and its buckets.
package gramme

import (
	"crypto/rand"
	"encoding/hex"
	"time"
)

// Release is that of this client, and of the nodes that came with it.
const Release = "0.5.0"

// A Client makes calls to one cluster. Connect makes it.
type Client struct{ exchange *exchange }

// A Session is a client that sees its own writes, whichever node answers. Client.Session makes it.
type Session struct {
	exchange *exchange
	seen     *seen
}

// A DB is a Client or a Session.
type DB interface{ calls() (*exchange, *seen) }

func (c *Client) calls() (*exchange, *seen)  { return c.exchange, nil }
func (s *Session) calls() (*exchange, *seen) { return s.exchange, s.seen }

// An Option is given to Connect: Nodes, Token, CA, Timeout or Direct.
type Option interface{ configure(*config) }

// Nodes are addresses such as "http://10.0.0.1:7400", with commas between them. One is enough, since it names the others. By
// default they are those in the variable GRAMME_NODE, else the nodes of `gramme dev`.
type Nodes string

// Token is the bearer token of a user. By default it is the one in GRAMME_TOKEN, or in the file that GRAMME_TOKEN_FILE names.
type Token string

// CA names a PEM file with the authority that has signed the nodes' certificates. By default it is GRAMME_CA, else the client
// trusts the authorities of this machine. With it or a Token, "10.0.0.1:7400" means "https://10.0.0.1:7400".
type CA string

// Timeout is how long a request may take; Replace and Update make two. By default a request ends a little after the time that the
// nodes give themselves. The context of a call limits the whole call.
type Timeout time.Duration

// Direct says whether the client learns the ring and asks a home of each key, which is the default. Otherwise it asks only the
// named nodes.
type Direct bool

// config is what the options of Connect say.
type config struct {
	nodes, token, ca string
	timeout          time.Duration
	direct           bool
}

func (nodes Nodes) configure(c *config)   { c.nodes = string(nodes) }
func (token Token) configure(c *config)   { c.token = string(token) }
func (ca CA) configure(c *config)         { c.ca = string(ca) }
func (wait Timeout) configure(c *config)  { c.timeout = time.Duration(wait) }
func (direct Direct) configure(c *config) { c.direct = bool(direct) }

// Connect returns a client of one cluster. It sends nothing before the first call.
func Connect(options ...Option) (*Client, error) {
	given := config{timeout: forever, direct: true}
	for _, option := range options {
		option.configure(&given)
	}
	exchange, err := newExchange(given)
	if err != nil {
		return nil, err
	}
	return &Client{exchange}, nil
}

// Session returns a client for one user, who sees their own writes at every node.
//
// Keep its Token in a cookie, and give it here to go on in another process. It is empty for a new session.
func (c *Client) Session(token string) *Session { return &Session{c.exchange, newSeen(token)} }

// Token returns what the session has seen of the last 16 keys, as text that fits into a cookie.
func (s *Session) Token() string { return s.seen.token() }

// Close closes idle connections. The next call opens a new one. A program can also end without it.
func (c *Client) Close() { c.exchange.close() }

// NewID returns a text that nobody else has, such as for a line of a cart.
func NewID() string {
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		panic(err) // this machine cannot give random numbers
	}
	return hex.EncodeToString(id)
}

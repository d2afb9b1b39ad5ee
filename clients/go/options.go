package gramme

import (
	"fmt"
	"strconv"
	"time"
)

// A BucketOption is given to NewBucket: TTL or Consistency.
type BucketOption interface {
	set(*choices)
	ofBucket()
}

// A WriteOption is given to Put, Replace and Update: TTL.
type WriteOption interface {
	set(*choices)
	ofWrite()
}

// An AddOption is given to Add: TTL or Name.
type AddOption interface {
	set(*choices)
	ofAdd()
}

// A ListOption is given to Each and Keys: Prefix or After.
type ListOption interface {
	set(*choices)
	ofList()
}

// A FollowOption is given to Follow: Every.
type FollowOption interface {
	set(*choices)
	ofFollow()
}

// TTL is how long values live, in whole seconds; 0 is for ever. By default the bucket's setting counts.
type TTL time.Duration

// Consistency is what a bucket asks of the nodes in place of its settings, such as "r=one; w=all".
type Consistency string

// Name is that of an addition, such as the number of an order. The nodes recognise it for 30 minutes, up to 200 of them for each
// key. So the addition counts once, however often it is sent.
type Name string

// Prefix is what the keys of a list begin with.
type Prefix string

// After is a key of an earlier list, such as that of the Conflict which ended it. The list goes on after it.
type After string

// Every is how soon Follow asks again if a node fails, or does not wait for changes. By default that is a second.
type Every time.Duration

// choices are what options say.
type choices struct {
	ttl         string // seconds, or nothing
	consistency string
	name        string
	prefix      string
	after       string
	every       time.Duration
	wrong       error
}

func (ttl TTL) set(c *choices) {
	if ttl < 0 || time.Duration(ttl)%time.Second != 0 {
		text := "a TTL of %v cannot be sent: give whole seconds, such as gramme.TTL(time.Minute)"
		c.wrong = mistake(fmt.Sprintf(text, time.Duration(ttl)))
	}
	c.ttl = strconv.FormatInt(int64(time.Duration(ttl)/time.Second), 10)
}

func (text Consistency) set(c *choices) {
	c.consistency = string(text)
	c.check("consistency", c.consistency)
}

func (text Name) set(c *choices) {
	c.name = string(text)
	c.check("name", c.name)
}

func (text Prefix) set(c *choices) { c.prefix = string(text) }
func (key After) set(c *choices)   { c.after = string(key) }

func (every Every) set(c *choices) {
	if every < 0 {
		text := "Follow cannot look every %v: give a time such as gramme.Every(time.Second)"
		c.wrong = mistake(fmt.Sprintf(text, time.Duration(every)))
	}
	c.every = time.Duration(every)
}

func (TTL) ofBucket()         {}
func (TTL) ofWrite()          {}
func (TTL) ofAdd()            {}
func (Name) ofAdd()           {}
func (Consistency) ofBucket() {}
func (Prefix) ofList()        {}
func (After) ofList()         {}
func (Every) ofFollow()       {}

// check notes an error if a text cannot go out as a header.
func (c *choices) check(what, text string) {
	if !isPrintable(text) {
		c.wrong = mistake(fmt.Sprintf("%s is %q, which cannot be sent: use printable ASCII", what, text))
	}
}

func isPrintable(text string) bool {
	for _, letter := range []byte(text) {
		if letter < ' ' || letter > '~' {
			return false
		}
	}
	return true
}

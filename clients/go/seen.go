package gramme

import (
	"regexp"
	"strings"
	"sync"
)

const (
	sessionKeys     = 16   // keys that a session remembers
	sessionTokenMax = 3800 // characters of its token; browsers take cookies of 4096
)

// A part of the token is path=context. A dot and the context for a put may follow, or only the dot if that is the same.
var seenPart = regexp.MustCompile(`^([\w.-]+/[\w~%-]+)=([\w-]+)(\.[\w-]*)?$`)

// seen has the contexts of the last keys that a session has read or written, oldest first.
type seen struct {
	mutex  sync.Mutex
	parts  []seenKey
	memory memory
}

type seenKey struct{ path, context string }

// newSeen reads a token. That may come from a cookie, so anything may stand there.
func newSeen(token string) *seen {
	s := &seen{}
	parts := strings.Split(token, "&")
	if len(parts) > sessionKeys {
		parts = parts[len(parts)-sessionKeys:]
	}
	for _, part := range parts {
		if known := seenPart.FindStringSubmatch(part); known != nil {
			s.note(kv+known[1], known[2])
			if known[3] == "." {
				known[3] += known[2]
			}
			if known[3] != "" {
				s.memory.note(slot{path: kv + known[1]}, known[3][1:], false)
			}
		}
	}
	return s
}

// get returns the context of a path, or nothing. A nil seen has seen nothing.
func (s *seen) get(path string) string {
	if s == nil {
		return ""
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, part := range s.parts {
		if part.path == path {
			return part.context
		}
	}
	return ""
}

func (s *seen) note(path, context string) {
	if s == nil {
		return
	}
	s.forget(path)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.parts = append(s.parts, seenKey{path, context})
	if len(s.parts) > sessionKeys {
		s.parts = s.parts[1:]
	}
}

func (s *seen) forget(path string) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for at, part := range s.parts {
		if part.path == path {
			s.parts = append(s.parts[:at:at], s.parts[at+1:]...)
			return
		}
	}
}

func (s *seen) token() string {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	var parts []string
	size := 0
	for at := len(s.parts) - 1; at >= 0; at-- {
		part := strings.TrimPrefix(s.parts[at].path, kv) + "=" + s.parts[at].context
		if forPut := s.memory.peek(slot{path: s.parts[at].path}); forPut == s.parts[at].context {
			part += "."
		} else if forPut != "" {
			part += "." + forPut
		}
		size += len(part) + 1
		if size > sessionTokenMax {
			break
		}
		parts = append([]string{part}, parts...)
	}
	return strings.Join(parts, "&")
}

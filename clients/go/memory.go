package gramme

import (
	"bytes"
	"runtime"
	"sync"
)

const (
	heldKeys        = 10_000 // keys whose contexts a client remembers for Put; it may keep twice as many
	heldContextsMax = 100    // contexts of one key, which concurrent puts leave
)

// held is what a put may replace. A put takes a context out and leaves its own, so concurrent puts do not lose track of each
// other's values.
type held struct {
	contexts []string
	isRead   bool // whether the caller has read a value, and not written since
}

// A slot names a key for one caller.
type slot struct{ caller, path string }

// recent keeps the entries that were last used.
type recent struct{ young, old map[slot]*held }

func (r *recent) get(at slot) *held {
	if h := r.young[at]; h != nil {
		return h
	}
	if h := r.old[at]; h != nil {
		return r.set(at, h)
	}
	return nil
}

func (r *recent) set(at slot, h *held) *held {
	if r.young == nil || len(r.young) >= heldKeys {
		r.old, r.young = r.young, map[slot]*held{}
	}
	r.young[at] = h
	return h
}

// A memory has what each caller has read or written of each key. Callers that have not touched a key share the contexts of their
// puts.
type memory struct {
	mutex       sync.Mutex
	own, shared recent
}

// find needs the mutex.
func (m *memory) find(at slot) *held {
	if h := m.own.get(at); h != nil {
		return h
	}
	return m.shared.get(slot{path: at.path})
}

func (m *memory) note(at slot, context string, isRead bool) {
	h := &held{isRead: isRead}
	m.leave(h, context, false)
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.own.set(at, h)
}

// updated notes an update, unless the caller may still put a value that stems from an earlier read.
func (m *memory) updated(at slot, context string) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if h := m.find(at); h == nil || !h.isRead {
		m.own.set(at, &held{contexts: []string{context}})
	}
}

// peek returns the context that a put would take.
func (m *memory) peek(at slot) string {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if h := m.find(at); h != nil && len(h.contexts) > 0 {
		return h.contexts[len(h.contexts)-1]
	}
	return ""
}

// take returns the context for a put, which may be empty, and where the put leaves the next one.
func (m *memory) take(at slot) (context string, h *held) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if h = m.find(at); h == nil {
		h = m.shared.set(slot{path: at.path}, &held{})
	}
	if last := len(h.contexts) - 1; last >= 0 {
		context, h.contexts = h.contexts[last], h.contexts[:last]
	}
	return context, h
}

// leave stores the context of a put, or gives back the one that it took.
func (m *memory) leave(h *held, context string, isWritten bool) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	h.isRead = h.isRead && !isWritten
	if context != "" {
		h.contexts = append(h.contexts, context)
	}
	if len(h.contexts) > heldContextsMax {
		h.contexts = h.contexts[1:]
	}
}

// goroutine returns the id of the calling goroutine, which only its stack trace tells: "goroutine 18 [running]:". Without it, one
// handler's Get would let the Put of another replace a value that it has never seen.
func goroutine() string {
	var trace [32]byte
	return string(bytes.Fields(trace[:runtime.Stack(trace[:], false)])[1])
}

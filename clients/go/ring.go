package gramme

import (
	"crypto/md5"
	"crypto/tls"
	"encoding/binary"
	"math/bits"
	"net/http"
	"time"
)

const (
	ringAge   = 10 * time.Second // how long the client goes by a ring, and by the settings of a bucket
	ringHurry = time.Second      // the least time between two questions for the ring
)

// A ring says which nodes are the homes of a key.
type ring struct {
	isUsed     bool
	tls        *tls.Config
	nodes      []*node   // the named ones, and then the members that the client can reach
	homes      [][]*node // for each partition, those of its homes that the client can reach
	tag        string
	told       told
	isLearning bool
	learned    time.Time
	learnAt    time.Time // when to ask for the ring. Zero before the first call: many programs make only one
}

// told is the ring as a node tells it.
type told struct {
	Members []struct {
		ID   string `json:"id"`
		HTTP string `json:"http"`
	} `json:"members"`
	Homes [][]int `json:"homes"`
}

func (x *exchange) nodes() []*node {
	x.mutex.Lock()
	defer x.mutex.Unlock()
	return x.ring.nodes
}

// order returns all nodes in the order in which a call asks them: homes of the key first, nodes that failed last.
func (x *exchange) order(ask *ask, first *node) []*node {
	x.mutex.Lock()
	nodes := x.ring.nodes
	var homes []*node
	if len(x.ring.homes) > 0 && ask.place != "" {
		homes = append(homes, x.ring.homes[partition(ask.place, len(x.ring.homes))]...)
		x.chance.Shuffle(len(homes), func(a, b int) { homes[a], homes[b] = homes[b], homes[a] })
	}
	x.mutex.Unlock()
	if len(homes) > 1 && homes[1].load() < homes[0].load() {
		homes[0], homes[1] = homes[1], homes[0]
	}
	var all []*node
	if first != nil {
		all = append(all, first)
	}
	all = append(append(all, homes...), nodes...)
	var well, unwell []*node
	known := map[*node]bool{}
	for _, node := range all {
		if known[node] {
			continue
		}
		known[node] = true
		if node.isWell() {
			well = append(well, node)
		} else {
			unwell = append(unwell, node)
		}
	}
	return append(well, unwell...)
}

// partition returns where a key lies among so many parts of the ring.
func partition(place string, parts int) int {
	hash := md5.Sum([]byte(place))
	high, middle := bits.Mul64(binary.BigEndian.Uint64(hash[:8]), uint64(parts))
	low, _ := bits.Mul64(binary.BigEndian.Uint64(hash[8:]), uint64(parts))
	_, carry := bits.Add64(middle, low, 0)
	return int(high + carry)
}

// hasMD5 returns whether this machine allows the hash of the ring. Some systems forbid it.
func hasMD5() (is bool) {
	defer func() { is = recover() == nil }()
	md5.Sum(nil)
	return
}

// hurry has the next call ask for the ring, unless that was just done.
func (x *exchange) hurry() {
	x.mutex.Lock()
	defer x.mutex.Unlock()
	if soon := x.ring.learned.Add(ringHurry); soon.Before(x.ring.learnAt) {
		x.ring.learnAt = soon
	}
}

// keepUp learns the ring from time to time. No call waits for it.
func (x *exchange) keepUp() {
	x.mutex.Lock()
	defer x.mutex.Unlock()
	if x.ring.learnAt.IsZero() {
		x.ring.learnAt = time.Now()
	} else if x.ring.isUsed && !x.ring.isLearning && !time.Now().Before(x.ring.learnAt) {
		x.ring.isLearning = true
		go x.learn()
	}
}

// learn asks a node for the ring, and each new member whether it answers at its address.
func (x *exchange) learn() {
	nodes, homes, told, tag := x.askForRing()
	x.mutex.Lock()
	defer x.mutex.Unlock()
	if nodes != nil {
		x.ring.nodes, x.ring.homes, x.ring.told, x.ring.tag = nodes, homes, told, tag
	}
	x.ring.learned = time.Now()
	x.ring.learnAt = x.ring.learned.Add(ringAge)
	x.ring.isLearning = false
}

// askForRing returns the nodes and homes as one node tells them, or no nodes if it does not answer.
func (x *exchange) askForRing() (nodes []*node, homes [][]*node, told told, tag string) {
	x.mutex.Lock()
	known, told, tag := x.ring.nodes, x.ring.told, x.ring.tag
	number := x.chance.Int()
	x.mutex.Unlock()
	var well []*node
	for _, node := range known {
		if node.isWell() {
			well = append(well, node)
		}
	}
	if len(well) == 0 {
		well = known
	}
	teller := well[number%len(well)]
	answer := x.question(teller, tag)
	if answer == nil {
		return nil, nil, told, tag
	}
	if answer.status != http.StatusNotModified {
		// A node may refuse, for example a token that it does not know. Then the client asks the named nodes.
		told.Members, told.Homes, tag = nil, nil, answer.headers.Get("ETag")
		if answer.status == http.StatusOK && answer.read(&told) != nil {
			return x.named, nil, told, "" // the answer is not that of a node
		}
	}
	nodes = append(nodes, x.named...)
	members := make([]*node, len(told.Members))
	for at, member := range told.Members {
		members[at] = x.member(member.ID, member.HTTP, known, teller, answer, tag)
		if members[at] != nil && !contains(nodes, members[at]) {
			nodes = append(nodes, members[at])
		}
	}
	for _, partition := range told.Homes {
		var reachable []*node
		for _, at := range partition {
			if at >= 0 && at < len(members) && members[at] != nil {
				reachable = append(reachable, members[at])
			}
		}
		homes = append(homes, reachable)
	}
	return nodes, homes, told, tag
}

// member returns the node at a member's address. It is nil if another one answers there, or nobody: the address may be for another
// network.
func (x *exchange) member(id, at string, known []*node, teller *node, answer *answer, tag string) *node {
	if at == "" || (isLoopback(at) && !isLoopback(teller.host)) {
		return nil
	}
	url := "http://" + at
	if x.ring.tls != nil {
		url = "https://" + at
	} else if x.authorization != "" && x.isLocal && !isLoopback(at) {
		return nil // the program has not chosen to send its token over the network in plaintext
	}
	found := newNode(url, x.ring.tls)
	for _, node := range known {
		if node.url == url {
			found = node
		}
	}
	if found.member() != id {
		if found != teller {
			answer = x.question(found, tag)
		}
		if answer == nil {
			return nil
		}
		found.member(answer.headers.Get("Gramme-Node"))
	}
	if found.member() != id {
		return nil
	}
	return found
}

// question asks one node for the ring. It returns nil if the node does not answer.
func (x *exchange) question(node *node, tag string) *answer {
	headers := map[string]string{}
	if tag != "" {
		headers["If-None-Match"] = tag
	}
	ask := newAsk(http.MethodGet, "/v1/cluster/ring", headers, nil, "")
	answer, err := newAttempt(node, ask, x.authorization, time.Now().Add(forever)).answer()
	if err != nil {
		node.failed()
		return nil
	}
	return answer
}

func contains(nodes []*node, node *node) bool {
	for _, other := range nodes {
		if other == node {
			return true
		}
	}
	return false
}

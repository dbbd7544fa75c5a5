package gossip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
)

// MaxHint is the maximum size of a hint in bytes. It fits in one datagram along with two names of
// maximum length.
const MaxHint = 640

// maxHints limits the number of stored hints across all topics.
const maxHints = 10_000

// Topic identifies the subject of a hint. Each node has one hint per topic. The topic is the first
// byte of a hint's broadcast. A claim has its version number in that position, so builds that do
// not know the topic drop the hint as a claim with an unknown version.
type Topic byte

// Hint topics.
const (
	Pieces    Topic = 2 // the parts of images that a node stores
	Readiness Topic = 3 // a node's ready Pods, sent while the node has no leader
)

// topics lists all topics, in the order in which they are sent.
var topics = []Topic{Readiness, Pieces}

const (
	// hintBatchSize is the maximum number of new members that receive this node's hints in one
	// pass. Each pass also sends the hints to one random member, in case an earlier datagram was
	// lost.
	hintBatchSize = 32
)

// hint is opaque data that a node publishes to all members. The topic's owner defines its meaning.
type hint struct {
	topic       Topic
	name        string
	incarnation uint64 // with seq, orders the node's hints
	seq         uint64
	data        []byte
}

// hintKey identifies a hint by topic and node.
type hintKey struct {
	topic Topic
	name  string
}

var errHint = errors.New("hint is truncated or too long")

func appendHint(b []byte, h hint) []byte {
	b = append(b, byte(h.topic))
	b = binary.BigEndian.AppendUint64(b, h.incarnation)
	b = binary.BigEndian.AppendUint64(b, h.seq)
	b = append(append(b, byte(len(h.name))), h.name...)
	return append(b, h.data...)
}

// parseHint returns a hint whose data points into b.
func parseHint(b []byte) (hint, error) {
	const head = 18
	if len(b) < head+1 || !slices.Contains(topics, Topic(b[0])) || b[head-1] == 0 || int(b[head-1]) > maxName || len(b) < head+int(b[head-1]) {
		return hint{}, errHint
	}
	h := hint{topic: Topic(b[0]), incarnation: binary.BigEndian.Uint64(b[1:]), seq: binary.BigEndian.Uint64(b[9:])}
	end := head + int(b[head-1])
	h.name = string(b[head:end])
	h.data = b[end:]
	if len(h.data) > MaxHint {
		return hint{}, errHint
	}
	return h, nil
}

// SetHint publishes this node's hint for topic, replacing the previous one. In a small cluster it
// arrives immediately; in a large one it spreads through gossip. Members that join later receive it
// too. Hints are not signed. data must not be longer than MaxHint.
func (g *Gossip) SetHint(topic Topic, data []byte) error {
	if len(data) > MaxHint {
		return fmt.Errorf("hint is %d bytes, the maximum is %d", len(data), MaxHint)
	}
	g.mu.Lock()
	key := hintKey{topic, g.cfg.Name}
	own := g.hints[key]
	if bytes.Equal(own.data, data) {
		g.mu.Unlock()
		return nil
	}
	own = hint{topic: topic, name: g.cfg.Name, incarnation: g.cfg.Incarnation, seq: own.seq + 1, data: bytes.Clone(data)}
	g.hints[key] = own
	g.mu.Unlock()
	g.broadcasts.QueueBroadcast(newHintBroadcast(own))
	g.sendToMembers(appendHint([]byte{kindHint}, own))
	return nil
}

// Hint returns a member's latest hint for topic, or nil. The caller must not modify it.
func (g *Gossip) Hint(topic Topic, name string) []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.hints[hintKey{topic, name}].data
}

// Hints returns the other members' latest hints for topic, by member, and a channel that is closed
// when one of them changes. The caller must not modify the hints.
func (g *Gossip) Hints(topic Topic) (hints map[string][]byte, changed <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	hints = map[string][]byte{}
	for key, h := range g.hints {
		if key.topic == topic && key.name != g.cfg.Name {
			hints[key.name] = h.data
		}
	}
	if g.hintsChanged[topic] == nil {
		g.hintsChanged[topic] = make(chan struct{})
	}
	return hints, g.hintsChanged[topic]
}

// handleBroadcast processes a claim or hint received through memberlist's broadcasts.
func (g *Gossip) handleBroadcast(data []byte) {
	if len(data) == 0 || !slices.Contains(topics, Topic(data[0])) {
		g.handleClaim(data)
		return
	}
	if h, ok := g.handleHint(data); ok {
		g.broadcasts.QueueBroadcast(newHintBroadcast(h))
	}
}

// handleHint stores a hint if it is new, and reports whether it was. It retains data.
func (g *Gossip) handleHint(data []byte) (hint, bool) {
	h, err := parseHint(data)
	if err != nil || g.cfg.Simulated != nil || h.name == g.cfg.Name || !g.cfg.Known(h.name) {
		return hint{}, false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	key := hintKey{h.topic, h.name}
	old, ok := g.hints[key]
	if ok && (h.incarnation < old.incarnation || h.incarnation == old.incarnation && h.seq <= old.seq) || !ok && len(g.hints) >= maxHints {
		return hint{}, false
	}
	g.hints[key] = h
	if c := g.hintsChanged[h.topic]; c != nil {
		close(c)
		delete(g.hintsChanged, h.topic)
	}
	return h, true
}

// queueHints schedules this node's hints to be sent to a member. It must be called with mu held.
func (g *Gossip) queueHints(name string) {
	if name == g.cfg.Name || g.cfg.Simulated != nil {
		return
	}

	g.hintPending[name] = true
	if len(g.hintPending) == 1 {
		g.wakeMaintenance.Notify() // one wakeup is enough; the loop runs until none are pending
	}
}

// sendHints sends this node's hints to a batch of new members and one random member. It reports
// whether any new members remain.
func (g *Gossip) sendHints() (more bool) {
	g.mu.Lock()
	to := map[string]netip.AddrPort{}
	for name := range g.hintPending {
		if len(to) == hintBatchSize {
			break
		}
		delete(g.hintPending, name)
		if m := g.members[name]; m != nil && m.dead.IsZero() {
			to[name] = m.Addr
		}
	}
	for name, m := range g.members { // map order is random
		if name != g.cfg.Name && m.dead.IsZero() {
			to[name] = m.Addr
			break
		}
	}
	more = len(g.hintPending) > 0
	var own []hint
	for _, topic := range topics {
		if h := g.hints[hintKey{topic, g.cfg.Name}]; h.seq > 0 {
			own = append(own, h)
		}
	}
	g.mu.Unlock()
	for _, h := range own {
		g.sendHint(h, to)
	}
	return more
}

// sendHint sends a hint to each member in a direct datagram. Builds without hints drop it.
func (g *Gossip) sendHint(h hint, to map[string]netip.AddrPort) {
	plain := appendHint([]byte{kindHint}, h)
	for _, addr := range to {
		_, _ = g.transport.write(g.sealer.encrypt(nil, plain), addr) // a later pass resends a lost hint
	}
}

// forgetHints drops the hints of nodes that have left the cluster. It must be called with mu held.
func (g *Gossip) forgetHints(names []string) {
	for _, name := range names {
		for _, topic := range topics {
			delete(g.hints, hintKey{topic, name})
		}
		delete(g.hintPending, name)
	}
}

// newHintBroadcast wraps a hint for memberlist's broadcast queue. A newer hint from the same node
// on the same topic replaces it. The broadcast's name cannot collide with the name of a claim's
// broadcast.
func newHintBroadcast(h hint) *broadcast {
	return &broadcast{name: "\x00hint\x00" + string(rune(h.topic)) + h.name, data: appendHint(nil, h)}
}

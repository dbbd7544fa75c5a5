package gossip

import (
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	claimTTL          = 25 * time.Second // lifetime of a claim that is not repeated
	maxRepeatInterval = 8 * time.Second  // maximum interval between repeats
	claimQuorum       = 2                // observers that must agree
)

// claims stores the observers' claims. A claim is an observer's statement that a node has stopped
// or resumed sending heartbeats. The type does no I/O and is not safe for concurrent use.
type claims struct {
	by map[string]map[string]storedClaim // by node, then by observer
}

type storedClaim struct {
	claim
	until time.Time
}

func newClaims() *claims { return &claims{by: map[string]map[string]storedClaim{}} }

// isNew reports whether c should be stored: its observer must watch the node according to ring, and
// c must be newer than that observer's previous claim. It is cheap, so call it before verifying the
// signature.
func (t *claims) isNew(c claim, ring *Ring) bool {
	if !ring.Observes(c.observer, c.node) {
		return false
	}
	old, ok := t.by[c.node][c.observer]
	return !ok || c.incarnation > old.incarnation || c.incarnation == old.incarnation && c.seq > old.seq
}

// put stores a claim for which isNew returned true.
func (t *claims) put(now time.Time, c claim) {
	if t.by[c.node] == nil {
		t.by[c.node] = map[string]storedClaim{}
	}
	t.by[c.node][c.observer] = storedClaim{claim: c, until: now.Add(claimTTL)}
}

// prune drops claims that have expired or whose observer no longer watches the node. It returns
// when to prune next (zero for never), and whether it dropped anything.
func (t *claims) prune(now time.Time, ring *Ring) (next time.Time, dropped bool) {
	for node, by := range t.by {
		for observer, c := range by {
			if !now.Before(c.until) || !ring.Observes(observer, node) {
				delete(by, observer)
				dropped = true
				continue
			}
			if next.IsZero() || c.until.Before(next) {
				next = c.until
			}
		}
		if len(by) == 0 {
			delete(t.by, node)
		}
	}
	return next, dropped
}

// quorumClaim returns the claim that a node's observers agree on: claimSilent or claimGone if at
// least two of them currently receive no heartbeats from the node, otherwise claimCleared. Claims
// about an incarnation older than nodeIncarnation are ignored.
func (t *claims) quorumClaim(now time.Time, node string, nodeIncarnation uint64) claimKind {
	var silent, gone int
	for _, c := range t.by[node] {
		if !now.Before(c.until) || c.nodeIncarnation < nodeIncarnation {
			continue
		}
		switch c.kind {
		case claimSilent:
			silent++
		case claimGone:
			gone++
		case claimCleared:
		}
	}
	switch {
	case silent+gone < claimQuorum:
		return claimCleared
	case gone >= silent: // a rate-limited kernel responds to only some observers
		return claimGone
	default:
		return claimSilent
	}
}

// broadcast is a claim or hint in memberlist's broadcast queue. A newer claim by the same observer
// about the same node replaces it.
type broadcast struct {
	name string
	data []byte
}

func newBroadcast(c claim, data []byte) *broadcast {
	return &broadcast{name: c.observer + "\x00" + c.node, data: data}
}

func (r *broadcast) Invalidates(memberlist.Broadcast) bool { return false } // replaced by name instead
func (r *broadcast) Name() string                          { return r.name }
func (r *broadcast) Message() []byte                       { return r.data }
func (r *broadcast) Finished()                             {}

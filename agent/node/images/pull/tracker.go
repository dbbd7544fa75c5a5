// Package pull decides whether a node fetches each blob of an image from another node or from the
// registry, so that the cluster downloads each blob from the registry only once.
//
// Each blob has a tracker. All nodes compute independently which node runs it. A node that needs a
// blob queries the tracker, and gets one of three results: the nodes that have the blob, the node
// that is fetching the blob and can forward what it has received so far, or a grant to fetch the
// blob from the registry.
//
// Results are advisory. If nodes disagree about membership, a blob is fetched twice. If a node
// serves wrong data, the digest check detects it.
package pull

import (
	"hash/fnv"
	"slices"
	"sync"
	"time"
)

// State is the state of a blob on a node.
type State int

// The states that a node reports to a tracker.
const (
	Needed   State = iota + 1
	Fetching       // from the registry, under a grant from the tracker
	Held
	Abandoned // the node abandoned its fetch
)

// FindRequest reports a node's state to a tracker and asks where to get a blob.
type FindRequest struct {
	Digest string
	State  State
	Failed []string // nodes that failed to serve the blob
}

// FindResult says where to get a blob. At most one field is set; none means that nothing is known
// yet.
type FindResult struct {
	Fetch    bool     // the caller should fetch it from the registry
	Holders  []string // nodes that have it
	Fetching string   // node that is fetching it
}

const (
	// grantTTL is how long a node's grant to fetch a blob lasts without renewal.
	grantTTL = 6 * time.Second
	// entryTTL is how long a tracker remembers a blob that is not queried.
	entryTTL = 30 * time.Minute
	// maxBlobs limits the blobs that a tracker remembers, and maxHolders the holders per blob.
	maxBlobs   = 20_000
	maxHolders = 16
)

// Tracker records which nodes have or are fetching each blob. Use NewTracker to create one.
type Tracker struct {
	alive func(node string) bool

	mu    sync.Mutex
	blobs map[string]*blobEntry
}

// blobEntry is a tracker's state for one blob.
type blobEntry struct {
	fetching    string
	grantExpiry time.Time
	holders     []string // most recent last
	lastUsed    time.Time
}

// NewTracker returns a tracker that ignores nodes for which alive returns false.
func NewTracker(alive func(node string) bool) *Tracker {
	return &Tracker{alive: alive, blobs: map[string]*blobEntry{}}
}

// Ask records the state that node reports and returns where it should get the blob.
func (d *Tracker) Ask(node string, q FindRequest) FindResult {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	a := d.entry(q.Digest, now)
	if a.fetching != "" && (now.After(a.grantExpiry) || !d.alive(a.fetching)) {
		a.fetching = ""
	}
	switch q.State {
	case Held:
		a.drop(node)
		a.holders = append(a.holders, node)
		a.holders = a.holders[max(0, len(a.holders)-maxHolders):]
		if a.fetching == node {
			a.fetching = ""
		}
		return FindResult{}
	case Abandoned:
		a.drop(node)
		if a.fetching == node {
			a.fetching = ""
		}
		return FindResult{}
	case Fetching, Needed:
	}
	return a.find(node, q, now, d.alive)
}

func (a *blobEntry) find(node string, q FindRequest, now time.Time, alive func(string) bool) FindResult {
	if a.fetching == node {
		a.grantExpiry = now.Add(grantTTL)
		return FindResult{Fetch: true}
	}
	var holders []string
	for _, h := range a.holders {
		if h != node && alive(h) && !slices.Contains(q.Failed, h) {
			holders = append(holders, h)
		}
	}
	if len(holders) > 0 && q.State == Needed {
		return FindResult{Holders: holders}
	}
	if a.fetching != "" && !slices.Contains(q.Failed, a.fetching) {
		return FindResult{Fetching: a.fetching}
	}
	a.fetching = node
	a.grantExpiry = now.Add(grantTTL)
	return FindResult{Fetch: true}
}

func (a *blobEntry) drop(node string) {
	a.holders = slices.DeleteFunc(a.holders, func(h string) bool { return h == node })
}

// entry returns the entry for a blob, creating it if necessary. The caller must hold mu.
func (d *Tracker) entry(digest string, now time.Time) *blobEntry {
	a := d.blobs[digest]
	if a == nil {
		if len(d.blobs) >= maxBlobs {
			d.evict(now)
		}
		a = &blobEntry{}
		d.blobs[digest] = a
	}
	a.lastUsed = now
	return a
}

// evict makes room for an entry. It deletes expired entries first, then arbitrary ones.
func (d *Tracker) evict(now time.Time) {
	for digest, a := range d.blobs {
		if now.Sub(a.lastUsed) > entryTTL {
			delete(d.blobs, digest)
		}
	}
	for digest := range d.blobs {
		if len(d.blobs) < maxBlobs {
			return
		}
		delete(d.blobs, digest)
	}
}

// TrackerNode returns the node that runs the tracker for a blob. It uses rendezvous hashing
// (highest random weight; Thaler and Ravishankar, 1998), so that few trackers move when a node
// joins or leaves.
func TrackerNode(nodes []string, digest string) string {
	best := ""
	var bestWeight uint64
	for _, n := range nodes {
		h := fnv.New64a()
		_, _ = h.Write([]byte(n))
		_, _ = h.Write([]byte{0})
		_, _ = h.Write([]byte(digest))
		if w := mix(h.Sum64()); best == "" || w > bestWeight || w == bestWeight && n < best {
			best = n
			bestWeight = w
		}
	}
	return best
}

// mix spreads small differences in a hash over all its bits. It is the finalizer of MurmurHash3
// (Appleby, public domain).
func mix(h uint64) uint64 {
	h ^= h >> 33
	h *= 0xff51afd7ed558ccd
	h ^= h >> 33
	h *= 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}

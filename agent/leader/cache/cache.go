// Package cache holds the leader's compact view of Pods, Nodes, Images and namespaces, and notifies
// subscribers of changes. Rows of other kinds are passed to the subscribers that watch them. Acting
// on changes is up to the controllers.
package cache

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// cachedKinds are the kinds that every controller needs, in the order in which the rows of a batch
// are applied. Kinds watched by subscribers follow, and Pods come last.
var cachedKinds = []string{object.KindPriorityClass, object.KindNamespace, object.KindImage, object.KindNode, object.KindStorageClass, object.KindVolumeState, object.KindPersistentVolume, object.KindPersistentVolumeClaim}

type Pods map[state.Key]*Pod

// A Cache is the leader's compact view of the state that controllers act on. It follows the store,
// and the cost of a change does not depend on the size of the cache. The cache's lock also guards
// the subscribers' state.
type Cache struct {
	sync.Mutex
	log    *slog.Logger
	wall   func() time.Time
	Synced chan struct{} // closed once the first batch is applied
	// LastOutage is when Pods last became unavailable because of their node or their volume. The
	// start of a term counts too: a new leader does not know what has just happened, and its
	// predecessor or the whole cluster may have lost power.
	LastOutage time.Time
	// connectedAt is when each node that has a stream to this leader opened it, in this term.
	connectedAt map[string]time.Time

	Index            uint64               // last applied log index
	Changed          chan struct{}        // closed when Index advances
	Pods             Pods                 // without the stopped Pods that wait for finalizers
	stopped          map[state.Key]string // controller UIDs of those Pods
	omitted          map[string][]*Pod    // by node: the terminating Pods that Load has left out
	ByNode           map[string]Pods
	ByOwner          map[string]Pods // by controller UID
	Unowned          Pods            // without a controller
	ByNamespace      map[string]Pods
	Exclusive        map[string]Pods // exclusive Pods, by ExclusiveIn
	Nodes            map[string]*Node
	suspect          map[string]bool      // nodes suspected to be down; they get no new Pods
	flapping         map[string]bool      // unstable nodes; they get no new Pods
	Losses           map[string]Loss      // nodes that this leader has declared lost
	Moves            map[state.Key]Move   // requested moves, by Pod
	Images           map[state.Key]string // image references, by Image key
	Claims           map[state.Key]*Claim
	Volumes          map[string]*Volume
	volumeStates     map[string]*storage.VolumeState // by name
	VolumeGeneration uint64                          // incremented when Claims or Volumes change, or a Pod starts with a new volume
	inventory        inventory
	limits           map[string][]*corev1.LimitRange // by namespace
	LimitGeneration  uint64                          // incremented when limits changes
	Terminating      map[string]bool                 // namespaces that are being deleted
	classes          map[string]*schedulingv1.PriorityClass
	View             *scheduling.View

	watches []Watches
	rank    map[string]int // order in which kinds are applied; read without the lock after the last Subscribe
	rows    map[string]func(state.Key, *state.Row) error
}

// Watches are a subscriber's callbacks. They run with the cache locked and must not block. Any of
// them may be nil.
type Watches struct {
	OnReset     func()               // the cache was cleared and will be refilled
	OnNode      func(old, cur *Node) // old is nil on creation, cur on deletion
	OnPod       func(old, cur *Pod)
	OnNamespace func(name string, labels map[string]string) // labels is nil on deletion
	OnUpdate    func()                                      // a batch was applied, or a node became usable again
	OnRow       []RowWatch
	// OnPodFinalized is called with the UID of a Pod's controller when the Pod's last finalizer is
	// removed. OnPod has already reported the deletion when the Pod stopped.
	OnPodFinalized func(owner string)
}

// A RowWatch receives the rows of a kind that the cache does not store itself.
type RowWatch struct {
	Kind string
	Put  func(key state.Key, row *state.Row) error // row is nil on deletion
}

func New(log *slog.Logger, wall func() time.Time) *Cache {
	c := &Cache{
		log: log, wall: wall, Changed: make(chan struct{}), Synced: make(chan struct{}), connectedAt: map[string]time.Time{},
		suspect: map[string]bool{}, flapping: map[string]bool{}, Losses: map[string]Loss{}, Moves: map[state.Key]Move{},
		rank: map[string]int{}, rows: map[string]func(state.Key, *state.Row) error{},
	}
	for i, kind := range cachedKinds {
		c.rank[kind] = i
	}
	c.rank[object.KindPod] = math.MaxInt // apply owners before their Pods
	c.clear()
	return c
}

// Subscribe registers callbacks. It must be called before Follow.
func (c *Cache) Subscribe(w Watches) {
	c.watches = append(c.watches, w)
	for _, r := range w.OnRow {
		if first := c.rows[r.Kind]; first != nil { // another controller watches the kind too
			c.rows[r.Kind] = func(key state.Key, row *state.Row) error { return errors.Join(first(key, row), r.Put(key, row)) }
			continue
		}
		c.rank[r.Kind] = len(c.rank)
		c.rows[r.Kind] = r.Put
	}
}

func (c *Cache) clear() {
	c.Pods = Pods{}
	c.Nodes = map[string]*Node{}
	c.Images = map[state.Key]string{}
	c.Unowned = Pods{}
	c.stopped = map[state.Key]string{}
	c.ByNode = map[string]Pods{}
	c.ByOwner = map[string]Pods{}
	c.ByNamespace = map[string]Pods{}
	c.Exclusive = map[string]Pods{}
	c.Claims = map[state.Key]*Claim{}
	c.Volumes = map[string]*Volume{}
	c.inventory = newInventory()
	c.volumeStates = map[string]*storage.VolumeState{}
	c.Terminating = map[string]bool{}
	c.View = scheduling.NewView()
	c.limits = map[string][]*corev1.LimitRange{}
	c.clearClasses()
	for _, w := range c.watches {
		if w.OnReset != nil {
			w.OnReset()
		}
	}
}

// Follow keeps the cache up to date until ctx is canceled.
func (c *Cache) Follow(ctx context.Context, store *state.Store) error {
	for batch, err := range c.batches(ctx, store) {
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		c.apply(batch)
	}
	return nil
}

// batches returns a snapshot of the rows that the cache needs, and then their changes.
func (c *Cache) batches(ctx context.Context, store *state.Store) iter.Seq2[state.Batch, error] {
	selectors := make([]state.Selector, 0, len(c.rank))
	for kind := range c.rank {
		selectors = append(selectors, state.Selector{Kind: kind})
	}
	return state.Whole(store.Follow(ctx, 0, "", selectors))
}

// Follows reports whether the cache receives changes to a kind.
func (c *Cache) Follows(kind string) bool { _, ok := c.rank[kind]; return ok }

// Await blocks until the cache has applied the log entry at index.
func (c *Cache) Await(ctx context.Context, index uint64) error {
	for {
		c.Lock()
		applied := c.Index >= index
		changed := c.Changed
		c.Unlock()
		if applied {
			return nil
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-changed:
		}
	}
}

// AwaitChange waits briefly for the cache to catch up with a conflicting write.
func (c *Cache) AwaitChange(ctx context.Context) {
	c.Lock()
	changed := c.Changed
	c.Unlock()
	timer := time.NewTimer(5 * time.Millisecond)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-timer.C:
	}
}

// IsTerminating reports whether a namespace is being deleted.
func (c *Cache) IsTerminating(namespace string) bool {
	c.Lock()
	defer c.Unlock()
	return c.Terminating[namespace]
}

func (c *Cache) IsReady(node string) bool {
	c.Lock()
	defer c.Unlock()
	n := c.Nodes[node]
	return n != nil && n.Place.Ready
}

func (c *Cache) NodeUID(node string) string {
	c.Lock()
	defer c.Unlock()
	if n := c.Nodes[node]; n != nil {
		return n.uid
	}
	return ""
}

// Sorted returns the Pods sorted by key.
func (p Pods) Sorted() []*Pod {
	out := make([]*Pod, 0, len(p))
	for _, pod := range p {
		out = append(out, pod)
	}
	slices.SortFunc(out, func(a, b *Pod) int { return a.Key.Compare(b.Key) })
	return out
}

func addTo(index map[string]Pods, name string, p *Pod) {
	if name == "" {
		return
	}
	set := index[name]
	if set == nil {
		set = Pods{}
		index[name] = set
	}
	set[p.Key] = p
}

func removeFrom(index map[string]Pods, name string, key state.Key) {
	if set := index[name]; set != nil {
		delete(set, key)
		if len(set) == 0 {
			delete(index, name)
		}
	}
}

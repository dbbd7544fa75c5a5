// Package cache owns the leader's compact copy of Pods, Nodes, Images and namespaces,
// and tells its subscribers what changes. Rows of other kinds it hands to those who ask
// for them. What to do about a change it leaves to the controllers.
package cache

import (
	"context"
	"log/slog"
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

// cachedKinds are those that every controller needs, in the order in which the rows of
// one step are taken in. Those of subscribers come between Nodes and Pods.
var cachedKinds = []string{object.KindPriorityClass, object.KindNamespace, object.KindImage, object.KindNode, object.KindStorageClass, object.KindVolumeState, object.KindPersistentVolume, object.KindPersistentVolumeClaim}

type Pods map[state.Key]*Pod

// A Cache is the leader's compact copy of what all controllers decide on, kept up to
// date by the changes of the store. Every change costs the same, whatever else is there.
// Its lock also guards what subscribers keep.
type Cache struct {
	sync.Mutex
	log    *slog.Logger
	wall   func() time.Time
	Synced chan struct{} // closed once the first step is in

	Index            uint64        // all up to here is in
	Changed          chan struct{} // closed when index moves on
	Pods             Pods
	ByNode           map[string]Pods
	ByOwner          map[string]Pods // by uid of the controller
	Unowned          Pods            // without a controller
	ByNamespace      map[string]Pods
	Exclusive        map[string]Pods // exclusive Pods by what they may be in only once
	Nodes            map[string]*Node
	suspect          map[string]bool      // nodes whose verdict is pending: nothing new goes there
	flapping         map[string]bool      // nodes that come and go: nothing new goes there
	Losses           map[string]Loss      // of nodes that this leader has declared lost
	Images           map[state.Key]string // what Images are called
	Claims           map[state.Key]*Claim
	Volumes          map[string]*Volume
	volumeStates     map[string]*storage.VolumeState // by name
	VolumeGeneration uint64                          // counts the changes of both
	stock            stock
	limits           map[string][]*corev1.LimitRange // by namespace
	LimitNews        uint64                          // counts their changes
	Terminating      map[string]bool                 // namespaces that are being deleted
	projects         map[string]bool                 // namespaces that are Compose projects
	classes          map[string]*schedulingv1.PriorityClass
	View             *scheduling.View

	watches []Watches
	rank    map[string]int // of kinds
	rows    map[string]func(state.Key, *state.Row) error
}

// Watches are what a subscriber hears of, with the cache locked. It takes note, and
// does nothing that waits. Any may be nil.
type Watches struct {
	OnReset     func()               // all is forgotten, and comes anew
	OnNode      func(old, now *Node) // nil: there is none
	OnPod       func(old, now *Pod)
	OnNamespace func(name string, labels map[string]string) // nil labels: it is gone
	OnUpdate    func()                                      // one step is in, or nodes are to be used otherwise
	OnRow       []RowWatch
}

// A RowWatch hears of the objects of a kind that the cache itself does not keep.
type RowWatch struct {
	Kind string
	Put  func(key state.Key, row *state.Row) error // nil: it is gone
}

func New(log *slog.Logger, wall func() time.Time) *Cache {
	c := &Cache{
		log: log, wall: wall, Changed: make(chan struct{}), Synced: make(chan struct{}),
		suspect: map[string]bool{}, flapping: map[string]bool{}, Losses: map[string]Loss{},
		rank: map[string]int{}, rows: map[string]func(state.Key, *state.Row) error{},
	}
	for i, kind := range cachedKinds {
		c.rank[kind] = i
	}
	c.clear()
	return c
}

// Subscribe has a subscriber hear of changes. It is called before follow.
func (c *Cache) Subscribe(w Watches) {
	c.watches = append(c.watches, w)
	for _, r := range w.OnRow {
		c.rank[r.Kind], c.rows[r.Kind] = len(c.rank), r.Put
	}
}

func (c *Cache) clear() {
	c.Pods, c.Nodes, c.Images = Pods{}, map[string]*Node{}, map[state.Key]string{}
	c.Unowned = Pods{}
	c.ByNode, c.ByOwner, c.ByNamespace, c.Exclusive = map[string]Pods{}, map[string]Pods{}, map[string]Pods{}, map[string]Pods{}
	c.Claims, c.Volumes, c.stock = map[state.Key]*Claim{}, map[string]*Volume{}, newStock()
	c.volumeStates = map[string]*storage.VolumeState{}
	c.Terminating, c.View = map[string]bool{}, scheduling.NewView()
	c.projects = map[string]bool{}
	c.limits = map[string][]*corev1.LimitRange{}
	c.clearClasses()
	for _, w := range c.watches {
		if w.OnReset != nil {
			w.OnReset()
		}
	}
}

// Follow keeps the cache up to date until ctx ends.
func (c *Cache) Follow(ctx context.Context, store *state.Store) error {
	c.rank[object.KindPod] = len(c.rank) // owners come before what they own
	selectors := make([]state.Selector, 0, len(c.rank))
	for kind := range c.rank {
		selectors = append(selectors, state.Selector{Kind: kind})
	}
	for batch, err := range state.Whole(store.Follow(ctx, 0, "", selectors)) {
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

// Follows tells whether the cache hears of changes to a kind.
func (c *Cache) Follows(kind string) bool { _, is := c.rank[kind]; return is }

// Await returns once the cache knows what the entry at index changed.
func (c *Cache) Await(ctx context.Context, index uint64) error {
	for {
		c.Lock()
		there, changed := c.Index >= index, c.Changed
		c.Unlock()
		if there {
			return nil
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-changed:
		}
	}
}

// AwaitChange waits, but not for long, for the cache to hear of what was faster.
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

// IsTerminating tells whether a namespace is being deleted.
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

func (c *Cache) UidOf(node string) string {
	c.Lock()
	defer c.Unlock()
	if n := c.Nodes[node]; n != nil {
		return n.uid
	}
	return ""
}

// Sorted returns Pods in an order that does not depend on the map's.
func (p Pods) Sorted() []*Pod {
	out := make([]*Pod, 0, len(p))
	for _, one := range p {
		out = append(out, one)
	}
	slices.SortFunc(out, func(a, b *Pod) int { return a.Key.Compare(b.Key) })
	return out
}

func addTo(in map[string]Pods, name string, p *Pod) {
	if name == "" {
		return
	}
	set := in[name]
	if set == nil {
		set = Pods{}
		in[name] = set
	}
	set[p.Key] = p
}

func removeFrom(in map[string]Pods, name string, key state.Key) {
	if set := in[name]; set != nil {
		if delete(set, key); len(set) == 0 {
			delete(in, name)
		}
	}
}

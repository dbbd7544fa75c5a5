// Package state holds the cluster's committed objects as immutable rows in maps with a few indexes.
// A Store has one writer and many readers and followers. The package implements transactions, the
// ring of recent changes that feeds followers, and the snapshot format. It does not interpret rows:
// the code that writes a row defines its meaning, and package consensus decides when it is
// committed.
//
// The log is replayed on every node, so this package must be deterministic. It never reads a clock,
// generates a random number or accesses a file.
//
// Rows are shared by all readers. Never modify one; write a new one instead.
package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// AllKinds is a Selector kind that matches rows of every kind.
const AllKinds = "*"

// Key identifies an object. Namespace is empty for cluster-scoped kinds.
type Key struct {
	Kind, Namespace, Name string
}

// String returns the key in a readable form, such as "Pod default/web-1" or "Node n1".
func (k Key) String() string {
	if k.Namespace == "" {
		return k.Kind + " " + k.Name
	}
	return k.Kind + " " + k.Namespace + "/" + k.Name
}

// KeyOf converts a protobuf key to a Key.
func KeyOf(k *logv1.Key) Key {
	return Key{Kind: k.GetKind(), Namespace: k.GetNamespace(), Name: k.GetName()}
}

// Proto returns the protobuf form of the key.
func (k Key) Proto() *logv1.Key {
	return &logv1.Key{Kind: k.Kind, Namespace: k.Namespace, Name: k.Name}
}

// Compare orders keys by kind, namespace and name.
func (k Key) Compare(other Key) int {
	return cmp.Or(
		strings.Compare(k.Kind, other.Kind),
		strings.Compare(k.Namespace, other.Namespace),
		strings.Compare(k.Name, other.Name),
	)
}

// Row is one version of an object. It is immutable and shared. Callers may keep a Row but must not
// modify it or the contents of its slices.
type Row struct {
	Key     Key
	UID     string
	Version uint64   // Raft index of the entry that wrote it
	Index   []string // lookup keys, such as "node=n1"
	Body    []byte   // opaque to this package
}

// RowOf converts a protobuf object to a Row, which shares o's slices.
func RowOf(o *logv1.Object) *Row {
	return &Row{Key: KeyOf(o.GetKey()), UID: o.GetUid(), Version: o.GetVersion(), Index: o.GetIndex(), Body: o.GetBody()}
}

// Object returns the protobuf form of the row. It shares the row's slices, so use it only for
// encoding.
func (r *Row) Object() *logv1.Object {
	return &logv1.Object{Key: r.Key.Proto(), Uid: r.UID, Version: r.Version, Index: r.Index, Body: r.Body}
}

// size returns the approximate memory use of the row in bytes.
func (r *Row) size() int {
	n := 128 + len(r.Key.Name) + len(r.UID) + len(r.Body)
	for _, s := range r.Index {
		n += 16 + len(s)
	}
	return n
}

// Selector selects rows. Kind is required and may be AllKinds. An empty Namespace or Index matches
// all rows.
type Selector struct {
	Kind, Namespace, Index string
	// Late allows FollowLate to delay matching changes.
	Late bool
}

// Matches reports whether s selects r. A nil row never matches.
func (s Selector) Matches(r *Row) bool {
	return r != nil &&
		(s.Kind == r.Key.Kind || s.Kind == AllKinds) &&
		(s.Namespace == "" || s.Namespace == r.Key.Namespace) &&
		(s.Index == "" || slices.Contains(r.Index, s.Index))
}

func matchesAny(sels []Selector, r *Row) bool {
	for _, s := range sels {
		if s.Matches(r) {
			return true
		}
	}
	return false
}

// ConflictError is returned for a transaction that is based on a stale version of an object.
type ConflictError struct {
	Key        Key
	Have, Want uint64 // versions; 0 means that the object does not exist
}

// Error describes the expected and the actual version.
func (e *ConflictError) Error() string {
	switch {
	case e.Want == 0:
		return fmt.Sprintf("%s already exists at version %d", e.Key, e.Have)
	case e.Have == 0:
		return fmt.Sprintf("%s no longer exists, expected version %d", e.Key, e.Want)
	default:
		return fmt.Sprintf("%s has changed: it is at version %d, expected %d", e.Key, e.Have, e.Want)
	}
}

// Store holds rows. Only one goroutine at a time may write (Apply, ApplyEntry, ApplyBatch,
// Restore). Any number may read, watch and follow concurrently.
type Store struct {
	mu         sync.RWMutex
	index      uint64 // last applied entry
	storeID    string // identifies the log that index refers to
	generation uint64 // incremented by a restore or a new store ID, which resets all streams
	tables     map[string]*table
	ring       ring
	watches    watches
	waits      []waiter
	guard      *guard // nil except in tests
}

// Option configures a new Store.
type Option func(*Store)

// RingBytes limits the memory held by the ring of recent changes. The default is 8 MiB. A follower
// that needs changes that were evicted from the ring gets a Reset.
func RingBytes(n int) Option {
	return func(s *Store) { s.ring.max = n }
}

// New returns an empty store.
func New(options ...Option) *Store {
	s := &Store{
		tables:  make(map[string]*table),
		ring:    newRing(8 << 20),
		watches: make(watches),
	}
	for _, option := range options {
		option(s)
	}
	return s
}

// Package store reads and writes the cluster's objects under the rules that hold for
// whoever does: what is admitted, who may have which address, what goes with what is
// deleted. It knows no protocol. Each API translates its requests to the verbs here, and
// their errors to its own; who may ask at all, and who leads, is settled before.
package store

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Log is the agreed state and the way to change it.
type Log interface {
	Store() *state.Store
	Commit(ctx context.Context, txn *logv1.Txn) (uint64, error)
	IsLeader() bool
}

// Config is what a Store needs.
type Config struct {
	Log    Log
	Sealer object.Sealer // of Secrets; nil: there can be none
	Format func() uint32 // newest that may be written, see object.Format; nil: any
	Now    func() time.Time
	UID    func() string
}

// A Store has the verbs. Those that write are for the leader.
type Store struct {
	cfg        Config
	serviceIPs serviceIPs
	counted    sync.Mutex // held by who makes objects that a quota counts
}

// New returns a Store.
func New(cfg Config) *Store { return &Store{cfg: cfg} }

// A Writer is who changes something.
type Writer struct {
	Name string // as objects remember it
	// Denied is why they may not do what takes an administrator; nil: they may.
	Denied error

	restoring bool // the object may predate the LimitRanges of its namespace
}

// A Result is what became of one object.
type Result struct {
	Key        state.Key
	UID        string // of what is deleted
	Action     string // manifest.Created and so on, or one of those here
	Version    uint64
	Generation int64
	Settles    bool     // the cluster takes a while to be as the object says
	Diff       string   // where it was asked for
	Conflicts  []string // likewise: what others have set and would be overwritten
	Warnings   []string // what may not be as the person means
	// Object is what a change of one object made of it, or would; its values are in clear.
	Object object.Object
}

// What became of an object that the request does not name.
const (
	Follows = "follows" // it reads a ConfigMap or Secret that was changed
	Pruned  = "pruned"  // no manifest names it any more
	Deleted = "deleted"
)

// conflictTries is how often a read-modify-write is tried again.
const conflictTries = 10

// Commit runs a read-modify-write until nothing has changed in between.
func (s *Store) Commit(ctx context.Context, plan func() (*logv1.Txn, error)) (uint64, error) {
	if !s.cfg.Log.IsLeader() {
		return 0, consensus.ErrNotLeader
	}
	alone := false
	for range conflictTries {
		txn, err := plan()
		if err != nil {
			return 0, err
		}
		guards, err := CheckCounts(s.state(), txn.GetOps())
		if err != nil {
			return 0, err
		}
		if len(guards) > 0 && !alone { // one after the other, as each changes the quota
			s.counted.Lock()
			defer s.counted.Unlock()
			alone = true
			continue
		}
		txn.Ops = append(txn.Ops, guards...)
		if len(txn.GetOps()) == 0 {
			return s.state().Index(), nil
		}
		index, err := s.cfg.Log.Commit(ctx, txn)
		var conflict *state.ConflictError
		if !errors.As(err, &conflict) {
			return index, err
		}
	}
	return 0, errorf(Conflict, "try again", "the objects keep changing; nothing was changed")
}

func (s *Store) state() *state.Store { return s.cfg.Log.Store() }

func settles(kind string) bool {
	k, _ := object.KindNamed(kind)
	return k.Awaits == object.Yes
}

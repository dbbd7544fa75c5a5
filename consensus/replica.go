package consensus

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/consensus/state"
)

// Source streams rows. It is implemented by *state.Store and by clients of other nodes.
type Source interface {
	Follow(ctx context.Context, since uint64, epoch string, selectors []state.Selector) iter.Seq2[state.Batch, error]
}

var _ Source = (*state.Store)(nil)

// LeaderSource marks a Source as the leader's store, which contains every committed write.
type LeaderSource struct{ Source }

// ReplicaConfig configures a Replica. Selectors and Source are required.
type ReplicaConfig struct {
	Path      string // file that persists the replica; "" disables persistence
	Selectors []state.Selector
	// Source returns a source to follow. It is called again whenever a stream ends, with a backoff
	// that grows from 50-100 ms to at most 5 s.
	Source func(ctx context.Context) (Source, error)

	Logger *slog.Logger // nil disables logging
	Store  *state.Store // must be empty; nil creates one
	// Writes, if not nil, is called before each write of the file. It returns a function, done,
	// that is called with the result of the write.
	Writes func() (done func(error))
}

const (
	minRetry = 100 * time.Millisecond
	maxRetry = 5 * time.Second
)

// replicaRing is the size of a replica's change buffer, in bytes. It can be small because all of a
// replica's followers are in the same process and rarely fall behind.
const replicaRing = 2 << 20

// Replica is a cache of selected objects on a node that need not hold the log. It may lag its
// source but never contains uncommitted writes, and its rows have the same versions as in the log.
// It persists across restarts.
type Replica struct {
	cfg   ReplicaConfig
	log   *slog.Logger
	store *state.Store
	file  *replicaFile // nil if not persisted

	resume bool // the contents match the current selectors

	mu           sync.Mutex
	live         bool          // a stream is open and caught up
	contact      time.Time     // when live last became false
	synced       chan struct{} // closed when live first becomes true
	leaderSynced bool          // the replica has been live with the leader as its source
	switched     chan struct{} // closed by the next Reconnect
}

// NewReplica returns a replica loaded from its file. A corrupt file is logged and ignored.
func NewReplica(cfg ReplicaConfig) *Replica {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Store == nil {
		cfg.Store = state.New(state.RingBytes(replicaRing))
	}
	r := &Replica{
		cfg:      cfg,
		log:      cfg.Logger.With("component", "replica"),
		store:    cfg.Store,
		switched: make(chan struct{}),
		synced:   make(chan struct{}),
	}
	if cfg.Path != "" {
		r.file = newReplicaFile(cfg.Path, cfg.Selectors)
		r.file.onWrite = cfg.Writes
		same, err := r.file.load(r.store)
		if err != nil {
			r.log.Warn("failed to load the local state cache; starting empty", "path", cfg.Path, "err", err)
		}
		r.resume = same
	}
	return r
}

// Store returns the replica's store, for reading and watching. If the replica has no file, the
// store is empty until Synced returns true. Until then, callers must not conclude from a missing
// row that an object does not exist.
func (r *Replica) Store() *state.Store { return r.store }

// Save returns once the current contents are on disk. Without it, they are saved within seconds.
func (r *Replica) Save() error {
	if r.file == nil {
		return nil
	}
	return r.file.save(r.store)
}

// Synced reports whether the replica has caught up with a source at least once since NewReplica.
func (r *Replica) Synced() bool {
	select {
	case <-r.synced:
		return true
	default:
		return false
	}
}

// SyncedWithLeader reports whether the replica has caught up with a leader at least once since
// NewReplica. That is a stronger guarantee than Synced: while there is no leader, the replica may
// follow a voter that has missed committed writes.
func (r *Replica) SyncedWithLeader() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leaderSynced
}

// SyncedC returns a channel that is closed when Synced becomes true.
func (r *Replica) SyncedC() <-chan struct{} { return r.synced }

// Contact returns the last time the replica was up to date with a source. It returns the current
// time while a stream is live, and the zero time if no stream has been live since NewReplica.
func (r *Replica) Contact() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.live {
		return time.Now()
	}
	return r.contact
}

// Reconnect makes the replica choose a source again immediately. Call it when the leader changes.
func (r *Replica) Reconnect() {
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.switched)
	r.switched = make(chan struct{})
}

func (r *Replica) nextSwitch() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.switched
}

// Run keeps the replica up to date and persisted until ctx is done, then returns nil.
func (r *Replica) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	if r.file != nil {
		wg.Go(func() { r.file.saveLoop(ctx, r.store, r.log) })
	}
	retry := minRetry
	for ctx.Err() == nil {
		switched := r.nextSwitch() // subscribe first, so that no Reconnect is missed
		received, err := r.follow(ctx, switched)
		if received {
			retry = minRetry
		}
		delay := retry/2 + rand.N(retry/2)
		r.log.DebugContext(ctx, "replication stream ended", "err", err, "pause", delay)
		select {
		case <-ctx.Done():
		case <-switched:
			retry = minRetry
		case <-time.After(delay):
			retry = min(2*retry, maxRetry)
		}
	}
	return nil
}

var errSwitched = errors.New("reconnect requested")

// follow streams from one source until the stream ends or switched is closed. It reports whether it
// received any batch.
func (r *Replica) follow(ctx context.Context, switched <-chan struct{}) (received bool, err error) {
	ctx, stop := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop(nil)
	wg.Go(func() {
		select {
		case <-switched:
			stop(errSwitched)
		case <-ctx.Done():
		}
	})

	source, err := r.cfg.Source(ctx)
	if err != nil {
		return false, fmt.Errorf("find a source: %w", err)
	}
	_, fromLeader := source.(LeaderSource)
	since := r.store.Index()
	if !r.resume {
		since = 0
	}
	defer r.setLive(false)
	for b, err := range state.Whole(source.Follow(ctx, since, r.store.StoreID(), slices.Clone(r.cfg.Selectors))) {
		if err != nil {
			return received, fmt.Errorf("follow: %w", err)
		}
		if r.store.ApplyBatch(b) && r.file != nil {
			r.file.changed()
		}
		r.resume = true
		received = true
		r.setLive(true)
		if fromLeader {
			r.setLeaderSynced()
		}
	}
	return received, errors.New("follow: stream ended")
}

func (r *Replica) setLeaderSynced() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leaderSynced = true
}

func (r *Replica) setLive(live bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.live && !live {
		r.contact = time.Now()
	}
	r.live = live
	if live && !r.Synced() {
		close(r.synced)
	}
}

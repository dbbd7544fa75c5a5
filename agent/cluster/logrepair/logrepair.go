// Package logrepair replaces a node's damaged Raft log with the help of the leader, and decides what
// the node may do until then. See "Damage" in consensus/DESIGN.md.
package logrepair

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Cluster calls the leader.
type Cluster interface {
	// Leader returns "" if there is no leader.
	Leader() string
	LeaderChanged() <-chan struct{}
	LeaveRaft(ctx context.Context, damage string) (index uint64, err error)
	ReportLogRepair(ctx context.Context, req *skeinv1.ReportLogRepairRequest) error
}

// Config holds the dependencies of a Repairer.
type Config struct {
	Dir     string                 // of the Raft stores
	Damage  *consensus.DamageError // nil if the stores are intact
	Cluster Cluster
	// Write runs a write, and repeats it after it has freed space on a full disk.
	Write  func(func() error) error
	Logger *slog.Logger
}

// A Repairer discards damaged stores once that is safe, and reports past repairs.
type Repairer struct{ cfg Config }

// New returns a Repairer. Call Run to start it.
func New(cfg Config) *Repairer { return &Repairer{cfg: cfg} }

// ErrReplaced makes the agent exit. The shim then starts a new agent, which opens the new stores.
// Containers keep running.
var ErrReplaced = errors.New("the damaged Raft log was replaced; restarting to rejoin the cluster")

const (
	callTimeout = 15 * time.Second
	minBackoff  = time.Second
	maxBackoff  = time.Minute
)

// Run returns ErrReplaced after it has discarded damaged stores. It returns nil when ctx is done, or
// when nothing is left to do.
func (r *Repairer) Run(ctx context.Context) error {
	if r.cfg.Damage == nil {
		r.report(ctx)
		return nil
	}

	log := r.cfg.Logger
	log.Error(`the Raft log is damaged; this node does not vote, and replaces the log once other voters have a leader; `+
		`if there are none, or they are lost, run "skeind recover"`, "dir", r.cfg.Dir, "damage", r.cfg.Damage.Findings)

	var index uint64
	left := r.retry(ctx, "ask the leader to remove this node from Raft", func(ctx context.Context) (err error) {
		index, err = r.cfg.Cluster.LeaveRaft(ctx, r.cfg.Damage.Summary())
		return err
	})
	if !left {
		return nil
	}

	var kept string
	discard := func() (err error) {
		kept, err = consensus.DiscardStores(r.cfg.Dir, r.cfg.Damage, index, log)
		return err
	}
	if !r.retry(ctx, "replace the log", func(context.Context) error { return r.cfg.Write(discard) }) {
		return nil
	}
	log.Warn("discarded the damaged Raft log after the leader removed this node from Raft", "kept", kept)
	return ErrReplaced
}

func (r *Repairer) report(ctx context.Context) {
	repairs, err := consensus.UnreportedRepairs(r.cfg.Dir)
	if err != nil {
		r.cfg.Logger.Warn("cannot list the repairs of the Raft log", "err", err)
	}

	for _, repair := range repairs {
		req := &skeinv1.ReportLogRepairRequest{Damage: repair.Damage, Kept: repair.Kept, Local: repair.Local}
		if !r.retry(ctx, "report the repair", func(ctx context.Context) error { return r.cfg.Cluster.ReportLogRepair(ctx, req) }) {
			return
		}
		if err := r.cfg.Write(repair.MarkReported); err != nil {
			r.cfg.Logger.Warn("cannot record that a repair of the Raft log was reported", "err", err)
		}
	}
}

// retry calls do while there is a leader, until it succeeds. It returns false if ctx is done first.
func (r *Repairer) retry(ctx context.Context, step string, do func(context.Context) error) bool {
	backoff := minBackoff
	for {
		leaderChanged := r.cfg.Cluster.LeaderChanged()
		var again <-chan time.Time
		if r.cfg.Cluster.Leader() != "" {
			callCtx, cancel := context.WithTimeout(ctx, callTimeout)
			err := do(callCtx)
			cancel()
			if err == nil {
				return true
			}

			if ctx.Err() == nil {
				r.cfg.Logger.Warn("a step of the Raft log's repair failed; retrying", "step", step, "err", err)
			}
			again = time.After(backoff)
			backoff = min(2*backoff, maxBackoff)
		}

		select {
		case <-ctx.Done():
			return false
		case <-leaderChanged:
		case <-again:
		}
	}
}

package consensus

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/skein-dev/skein/consensus/state"
)

const (
	// copyDelay lets a burst of changes end before the state is copied.
	copyDelay = time.Second
	// minCopyPause is the shortest time between two writes. A large state is written less often, so that
	// the copies take at most 1/copyCostFactor of the time and copyBytesPerSecond.
	minCopyPause       = 10 * time.Second
	copyCostFactor     = 100
	copyBytesPerSecond = 16 << 10
)

// A StateCopier maintains the state copy of a voter, from which Salvage can replace damaged Raft files.
// It does nothing while the state does not change.
type StateCopier struct {
	node       *Node
	path       string
	generation uint64
	// storedAtStart is the index of the last entry that the node had on disk before it ran.
	storedAtStart uint64
	wrote         bool
}

// NewStateCopier returns a StateCopier for a node that does not run yet. generation is the number of the
// cluster's recoveries.
func NewStateCopier(n *Node, path string, generation uint64) (*StateCopier, error) {
	last, err := n.cfg.Log.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("find the end of the log: %w", err)
	}
	snapshots, err := n.cfg.Snapshots.List()
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	for _, meta := range snapshots {
		last = max(last, meta.Index)
	}
	return &StateCopier{node: n, path: path, generation: generation, storedAtStart: last}, nil
}

// Run writes the copy once, which replaces a damaged one, and then after changes. It writes pending
// changes when ctx is done.
func (c *StateCopier) Run(ctx context.Context) error {
	watch := c.node.store.Changed(state.Selector{Kind: state.AllKinds})
	defer watch.Close()

	pending := true
	failing := false
	delay := copyDelay
	for {
		if !pending {
			select {
			case <-watch.C():
			case <-ctx.Done():
				return nil
			}
			delay = copyDelay
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}

		select {
		case <-watch.C(): // the copy includes that change
		default:
		}
		pause, err := c.sync()
		if err != nil && !failing {
			c.node.log.WarnContext(ctx, "failed to save the second copy of the cluster state", "path", c.path, "err", err)
		}
		failing = err != nil
		if ctx.Err() != nil {
			return nil
		}

		pending = pause > 0
		delay = pause
	}
}

// sync writes the copy if it is due. It returns when to call it again, or 0 if only a change requires that.
func (c *StateCopier) sync() (time.Duration, error) {
	members, _, _ := c.node.Members() // empty unless it is a member
	own := slices.IndexFunc(members, func(m Member) bool { return m.Name == c.node.cfg.Name })
	if own < 0 {
		return 0, nil
	}
	if !members[own].Voter || !c.node.CaughtUp() {
		return minCopyPause, nil
	}

	header := CopyHeader{
		StoreID: c.node.store.StoreID(), Generation: c.generation, Index: c.node.store.Index(),
		Term: c.node.Term(), Written: time.Now().UTC(), Members: members,
	}
	stored, err := ReadStateCopyHeader(c.path)
	readable := err == nil
	upToDate := c.wrote && readable && stored.Index == header.Index
	if upToDate || header.StoreID == "" {
		return 0, nil
	}

	if readable && c.wouldLose(stored, header) {
		aside := fmt.Sprintf("%s.%d-%d", c.path, stored.Generation, stored.Index)
		if err := os.Rename(c.path, aside); err != nil {
			return minCopyPause, err
		}
		c.node.log.Error("the second copy of the cluster state has changes that the Raft log lacks; keeping it",
			"path", aside, "written", stored.Written)
	}
	return c.write(header)
}

// wouldLose reports whether the stored copy has committed changes that the node's state lacks.
func (c *StateCopier) wouldLose(stored, current CopyHeader) bool {
	if stored.Generation != current.Generation {
		return stored.Generation > current.Generation
	}
	if stored.StoreID != current.StoreID || stored.Index > current.Index {
		return true
	}

	// A log that has lost its end may have grown past the copy since. Only another voter could have
	// returned the lost entries.
	members := slices.Concat(stored.Members, current.Members)
	hadOtherVoter := slices.ContainsFunc(members, func(m Member) bool { return m.Voter && m.Name != c.node.cfg.Name })
	return !c.wrote && !hadOtherVoter && stored.Index > c.storedAtStart
}

func (c *StateCopier) write(header CopyHeader) (pause time.Duration, _ error) {
	start := time.Now()
	rows := c.node.store.Snapshot()
	header.Index = rows.Index()

	if err := writeStateCopy(c.path, header, rows); err != nil {
		return copyPause(time.Since(start), 0), err
	}
	c.wrote = true

	info, err := os.Stat(c.path)
	if err != nil {
		return minCopyPause, err
	}
	return copyPause(time.Since(start), info.Size()), nil
}

func copyPause(took time.Duration, size int64) time.Duration {
	// A sync on a busy disk can take seconds, which says nothing about the cost of the copy.
	const maxCostPause = 5 * time.Minute
	return max(minCopyPause, min(copyCostFactor*took, maxCostPause), time.Duration(size/copyBytesPerSecond)*time.Second)
}

package agent

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/cluster/logrepair"
	"github.com/skein-dev/skein/consensus"
)

// raftLog is the condition of the Raft stores when the agent started.
type raftLog struct {
	damage   *consensus.DamageError // nil if they are intact
	fallback logrepair.Fallback
}

// damageText returns "" if the stores are intact.
func (l *raftLog) damageText() string {
	if l.damage == nil {
		return ""
	}
	return l.damage.Summary()
}

func (a *Agent) raftDir() string { return filepath.Join(a.cfg.DataDir, bootstrap.RaftDir) }

// openStores opens the Raft stores. If they are damaged, the agent runs without them, like a node
// that is no Raft member.
func (a *Agent) openStores() error {
	var err error
	evidence := bootstrap.LogEvidence(a.cfg.DataDir, a.id, a.id.Generation())
	a.stores, err = a.cfg.Host.Stores(a.raftDir(), evidence, a.log)
	if err == nil {
		return nil
	}
	if !errors.As(err, &a.raftLog.damage) {
		return fmt.Errorf("open Raft log: %w", err)
	}
	a.stores = consensus.EmptyStores()

	salvage, err := consensus.ReadSalvage(a.raftDir(), filepath.Join(a.cfg.DataDir, bootstrap.StateCopyFile), a.id.Generation().Number)
	if err != nil {
		a.log.Warn("cannot read the cluster state from the damaged Raft log", "err", err)
		salvage = new(consensus.Salvage)
	}
	a.raftLog.fallback = logrepair.NewFallback(a.cfg.Name, StoredReplica(a.cfg.DataDir), salvage.Copy, len(a.id.Peers()) > 0)
	return nil
}

// maintainLog replaces a damaged Raft log, and watches an intact one. The agent restarts if it
// returns an error.
func (a *Agent) maintainLog(ctx context.Context) error {
	repairer := logrepair.New(logrepair.Config{Dir: a.raftDir(), Damage: a.raftLog.damage, Cluster: a.cluster, Write: a.disk.Do, Logger: a.log})
	watch := func(ctx context.Context) error { return a.stores.Watch(ctx, a.raft) }
	return together(repairer.Run, watch)(ctx)
}

// mirrorsMayStart returns a channel that is closed when the local state is recent enough for
// mirrored volumes.
func (a *Agent) mirrorsMayStart() <-chan struct{} {
	if !a.raftLog.fallback.Mirrors {
		return a.replica.SyncedC()
	}
	now := make(chan struct{})
	close(now)
	return now
}

// abandonLog ensures that the damaged log is not used again, even if the damage disappears.
func (a *Agent) abandonLog() error {
	return a.disk.Do(func() error { return consensus.AbandonStores(a.raftDir()) })
}

// salvageDelay is how long a node with a damaged log waits for a voter before it uses the state
// that it has salvaged.
const salvageDelay = 3 * time.Second

// fillPodConfig provides the ConfigMaps and Secrets that a reboot has lost, unless a voter does.
func (a *Agent) fillPodConfig(ctx context.Context) error {
	fallback := a.raftLog.fallback
	if fallback.Salvaged == nil {
		return nil
	}
	if !fallback.Alone {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(salvageDelay):
		}
	}

	all, err := a.api.SalvagedSources(ctx, fallback.Salvaged)
	if err != nil {
		a.log.Warn("cannot read ConfigMaps and Secrets from the damaged Raft log", "err", err)
		return nil
	}
	a.node.PodConfig().Fill(fallback.Usable(all, a.replica.Store()))
	return nil
}

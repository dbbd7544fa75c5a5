package agent

import (
	"context"
	"path/filepath"

	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/observe/history"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/shim"
)

// newHistory creates this node's archive of logs and Events.
func (a *Agent) newHistory() *history.History {
	return history.New(history.Config{
		Name: a.cfg.Name, Dir: filepath.Join(a.cfg.DataDir, "history"), Retention: a.cfg.LogRetention, Share: a.cfg.LogDiskShare,
		Shim: shim.Dir(a.cfg.ShimDir), Store: a.raft.Store(), IsLeader: a.raft.IsLeader, Now: a.cfg.Host.Now, Logger: a.log,
		Alive: func() (names []string) {
			for _, m := range a.gossip.Members() {
				if m.State == gossip.StateAlive {
					names = append(names, m.Name)
				}
			}
			return names
		},
		Send: func(ctx context.Context, node string, req *skeinv1.AppendHistoryRequest) error {
			_, err := streaming.HistoryClient(a.peers.Transport(), node).AppendHistory(ctx, req)
			return err
		},
	})
}

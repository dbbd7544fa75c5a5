package cluster

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// idleGossip ignores changes of the leader, and implements nothing else.
type idleGossip struct{ Gossip }

func (idleGossip) LeaderChanged() {}

// The replica starts before watchLeader. If a leader is elected in between, the replica must still
// switch to it. Otherwise Pods with replicated volumes wait for a leader until the next election.
func TestReplicaFollowsLeaderElectedBeforeWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		start := func(run func(context.Context) error) {
			running.Go(func() {
				if err := run(ctx); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(5 * time.Second)
		}

		log := raft.NewInmemStore()
		_, transport := raft.NewInmemTransport("n1")
		node, err := consensus.Open(consensus.Config{
			Name: "n1", Log: log, Stable: log, Snapshots: raft.NewInmemSnapshotStore(), Transport: transport, Bootstrap: true,
		})
		if err != nil {
			t.Fatal(err)
		}

		replica := consensus.NewReplica(consensus.ReplicaConfig{
			Selectors: []state.Selector{{Kind: object.KindNode}},
			Source: func(context.Context) (consensus.Source, error) {
				if node.IsLeader() {
					return consensus.LeaderSource{Source: node.Store()}, nil
				}
				return state.New(), nil
			},
		})

		start(replica.Run)
		start(node.Run)
		if !node.IsLeader() || replica.SyncedWithLeader() {
			t.Fatalf("before the watch: IsLeader = %t, SyncedWithLeader = %t; want true, false", node.IsLeader(), replica.SyncedWithLeader())
		}

		c := &Cluster{name: "n1", log: slog.New(slog.DiscardHandler), view: newLeaderView()}
		c.Connect(Parts{Raft: node, Replica: replica, Gossip: idleGossip{}})
		start(c.watchLeader)
		if !replica.SyncedWithLeader() {
			t.Error("the replica does not follow the leader")
		}
	})
}

package consensus

import (
	"testing"

	"github.com/hashicorp/raft"
)

// isStaleMembership matches the library's error text. This test fails if that text changes.
func TestIsStaleMembership(t *testing.T) {
	_, transport := raft.NewInmemTransport("n1")
	cfg := raft.DefaultConfig()
	cfg.LocalID = "n1"
	cfg.LogLevel = "ERROR"
	store := raft.NewInmemStore()
	members := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1"}}}
	if err := raft.BootstrapCluster(cfg, store, store, raft.NewInmemSnapshotStore(), transport, members); err != nil {
		t.Fatal(err)
	}
	r, err := raft.NewRaft(cfg, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := r.Shutdown().Error(); err != nil {
			t.Error(err)
		}
	}()
	for !<-r.LeaderCh() {
	}
	if err := r.AddNonvoter("n2", "n2", 99, 0).Error(); !isStaleMembership(err) {
		t.Errorf("isStaleMembership(%v) = false, want true", err)
	}
	if isStaleMembership(raft.ErrNotLeader) {
		t.Error("isStaleMembership(ErrNotLeader) = true, want false")
	}
}

package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/consensus/state"
)

// powerStepTimeout limits one step, and not a whole workload, which is paused while its crash points are checked.
const powerStepTimeout = time.Minute

func powerCommit(n *Node, key, value string) error {
	ctx, cancel := context.WithTimeout(context.Background(), powerStepTimeout)
	defer cancel()
	_, err := n.Commit(ctx, put(key, value, -1))
	return err
}

// powerNode runs a single-node cluster on the stores in dir until use returns.
func powerNode(dir string, use func(*Node) error) error {
	stores, err := openStores(filepath.Join(dir, "raft"), powerSegment, Evidence{Name: "n1"}, nil)
	if err != nil {
		return err
	}
	if err := noOrphans(dir); err != nil {
		return errors.Join(err, stores.Close())
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return errors.Join(err, stores.Close())
	}
	node, err := Open(Config{
		Name: "n1", Log: stores.Log, Stable: stores.Stable, Snapshots: stores.Snapshots, Bootstrap: true,
		Transport: NewTransport(TransportConfig{Name: "n1", Listener: listener, Dial: newNetwork().dial}),
		// A single node can use short timeouts.
		HeartbeatTimeout: 20 * time.Millisecond, ElectionTimeout: 20 * time.Millisecond, LeaderLeaseTimeout: 20 * time.Millisecond,
		SnapshotInterval: 5 * time.Millisecond, SnapshotThreshold: 5, TrailingLogs: 2,
	})
	if err != nil {
		return errors.Join(err, listener.Close(), stores.Close())
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- node.Run(ctx) }()
	for changed := node.LeaderChanged(); !node.IsLeader(); changed = node.LeaderChanged() { // subscribe first, so that no change is missed
		select {
		case <-changed:
		case <-time.After(powerStepTimeout):
			cancel()
			return errors.Join(errors.New("no leader"), <-done, stores.Close())
		}
	}
	err = use(node)
	cancel()
	return errors.Join(err, <-done, stores.Close())
}

const powerCommits = 12

// nodeWork commits transactions and periodically writes a replica file.
func nodeWork(dir string, acks io.Writer) {
	file := newReplicaFile(filepath.Join(dir, "replica"), nil)
	err := powerNode(dir, func(n *Node) error {
		fmt.Fprintln(acks, "commit 0")
		for i := 1; i <= powerCommits; i++ {
			if err := powerCommit(n, fmt.Sprint("p", i%5), fmt.Sprint(i)); err != nil {
				return err
			}
			fmt.Fprintln(acks, "commit", i)
			if i%3 == 0 {
				if err := file.write(n.Store()); err != nil {
					return err
				}
				fmt.Fprintln(acks, "copy", i)
			}
		}
		return nil
	})
	if err != nil {
		panic(err)
	}
}

// checkNode starts a node from the recovered files. It must have every acknowledged write and
// accept new ones.
func checkNode(dir string, acks []string) error {
	var commits, copied int
	for _, line := range acks {
		_, _ = fmt.Sscanf(line, "commit %d", &commits)
		_, _ = fmt.Sscanf(line, "copy %d", &copied)
	}
	store := state.New()
	if _, err := newReplicaFile(filepath.Join(dir, "replica"), nil).load(store); err != nil {
		return fmt.Errorf("load replica file: %w", err)
	}
	if got := newestPod(store); got < copied || got > commits {
		return fmt.Errorf("replica file has commit %d, want %d to %d", got, copied, commits)
	}
	return powerNode(dir, func(n *Node) error {
		if got := newestPod(n.Store()); got < commits || got > commits+1 {
			return fmt.Errorf("latest commit is %d, but %d was acknowledged", got, commits)
		}
		return powerCommit(n, "after", "1")
	})
}

// newestPod returns the number of the latest commit in s, or -1 if an earlier commit is missing.
func newestPod(s *state.Store) int {
	newest := 0
	values := make(map[int]int)
	for i := range 5 {
		var value int
		if row, ok := s.Get(pod(fmt.Sprint("p", i))); ok {
			_, _ = fmt.Sscan(string(row.Body), &value) // 0 means no commit
		}
		values[i] = value
		newest = max(newest, value)
	}
	for i := max(1, newest-4); i <= newest; i++ {
		if values[i%5] != i {
			return -1
		}
	}
	return newest
}

func TestNodeSurvivesPowerLoss(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	powerCuts(t, "node", 1, checkNode)
}

// A power loss during bootstrap can leave the term without the first entry.
func TestInterruptedBootstrapIsRetried(t *testing.T) {
	dir := t.TempDir()
	stores, err := OpenStores(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(stores.Stable.SetUint64(stableTerm, 1), stores.Close()); err != nil {
		t.Fatal(err)
	}
	m := newNetwork().boot(t, "n1", dir, withBootstrap)
	awaitLeader(t, m)
	mustCommit(t, m, put("p", "1", 0))
}

func TestNoBootstrapAfterVote(t *testing.T) {
	stores, err := OpenStores(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stores.Close()
	if err := errors.Join(stores.Stable.SetUint64(stableTerm, 1), stores.Stable.SetUint64(voteTermKey, 1)); err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	transport := NewTransport(TransportConfig{Name: "n1", Listener: listener, Dial: newNetwork().dial})
	defer transport.Close()
	_, err = Open(Config{Name: "n1", Log: stores.Log, Stable: stores.Stable, Snapshots: stores.Snapshots, Transport: transport, Bootstrap: true})
	if err != nil {
		t.Fatal(err)
	}
	if last, err := stores.Log.LastIndex(); err != nil || last != 0 {
		t.Errorf("last index = %d, %v; want an empty log, because the node may belong to another cluster", last, err)
	}
}

func TestIncompleteSnapshotsAreRemoved(t *testing.T) {
	dir := t.TempDir()
	for _, path := range []string{"1-9-9.tmp", "1-8-8"} {
		if err := os.MkdirAll(filepath.Join(dir, "snapshots", path), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "snapshots", "1-9-9.tmp", "meta.json"), []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	stores, err := OpenStores(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stores.Close()
	remaining, err := os.ReadDir(filepath.Join(dir, "snapshots"))
	if err != nil || len(remaining) > 0 {
		t.Errorf("remaining snapshots = %v, %v; want none", remaining, err)
	}
}

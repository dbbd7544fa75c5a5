package leadertest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RaftCluster is three raft voters that write to disk and talk over loopback TCP, with a real
// leader. All other nodes exist only as objects. It is meant for benchmarks.
type RaftCluster struct {
	B      *testing.B
	Leader *consensus.Node
}

// NewRaftCluster starts a cluster with the given number of nodes, including the voters.
func NewRaftCluster(b *testing.B, nodes int) *RaftCluster {
	b.Helper()
	names := []string{"n1", "n2", "n3"}
	listeners := map[string]net.Listener{}
	for _, name := range names {
		l, err := new(net.ListenConfig).Listen(b.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			b.Fatal(err)
		}
		listeners[name] = l
	}
	dial := func(ctx context.Context, name string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", listeners[name].Addr().String())
	}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	v := &RaftCluster{B: b}
	for _, name := range names {
		n := startVoter(b, name, listeners[name], dial, name == "n1")
		running.Go(func() {
			if err := n.Run(ctx); err != nil {
				b.Error(err)
			}
		})
		if v.Leader == nil {
			v.Leader = n
		}
	}
	b.Cleanup(func() { stop(); running.Wait() })
	for changed := v.Leader.LeaderChanged(); !v.Leader.IsLeader(); changed = v.Leader.LeaderChanged() {
		select {
		case <-changed:
		case <-time.After(10 * time.Second):
			b.Fatal("no leader was elected")
		}
	}
	txn := &logv1.Txn{}
	for i := range nodes {
		name := fmt.Sprintf("node-%04d", i)
		if i < len(names) {
			name = names[i]
		}
		txn.Ops = append(txn.Ops, v.CreateOp(benchNode(name)))
	}
	v.Commit(txn)
	for _, name := range names[1:] {
		for {
			_, index, err := v.Leader.Members()
			if err != nil {
				b.Fatal(err)
			}
			if err = v.Leader.AddVoter(b.Context(), name, index); err == nil {
				break
			} else if !errors.Is(err, consensus.ErrMembersChanged) {
				b.Fatal(err)
			}
		}
	}
	return v
}

func startVoter(b *testing.B, name string, l net.Listener, dial func(context.Context, string) (net.Conn, error), bootstrap bool) *consensus.Node {
	b.Helper()
	log := slog.New(slog.DiscardHandler)
	dir, err := os.MkdirTemp(".", "bound-") // the temporary directory may be a tmpfs, where fsync is free
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = os.RemoveAll(dir) })
	stores, err := consensus.OpenStores(dir, log)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = stores.Close() })
	n, err := consensus.Open(consensus.Config{
		Name: name, Log: stores.Log, Stable: stores.Stable, Snapshots: stores.Snapshots, Bootstrap: bootstrap,
		Transport: consensus.NewTransport(consensus.TransportConfig{Name: name, Listener: l, Dial: dial, Logger: log}),
	})
	if err != nil {
		b.Fatal(err)
	}
	var uids atomic.Int64
	n.Lead(leader.New(leader.Config{
		Name: name, Consensus: n, Voting: n, Prober: healthyNodes{}, Preparer: healthyNodes{},
		UID:    func() string { return fmt.Sprint(name, "-", uids.Add(1)) },
		Random: rand.Uint64,
	}).Run)
	return n
}

// healthyNodes is a fake that reports every node as alive and prepares every node immediately.
type healthyNodes struct{}

func (healthyNodes) Prepare(context.Context, string) error { return nil }

func (healthyNodes) Probe(context.Context, string, string, uint64) (skeinv1.ProbeResult, error) {
	return skeinv1.ProbeResult_PROBE_RESULT_ALIVE, nil
}

func (healthyNodes) ProbeSelf(context.Context, string, uint64) skeinv1.ProbeResult {
	return skeinv1.ProbeResult_PROBE_RESULT_ALIVE
}

func benchNode(name string) *corev1.Node {
	resources := corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse("32"), corev1.ResourceMemory: resource.MustParse("128Gi"), corev1.ResourcePods: resource.MustParse("250"),
	}
	n := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("uid-" + name), Labels: map[string]string{}},
		Status: corev1.NodeStatus{
			Capacity: resources, Allocatable: resources,
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
		},
	}
	if strings.HasPrefix(name, "node-") {
		n.Labels[object.LabelVoter] = "never"
	}
	return n
}

// CreateOp returns the operation that creates obj.
func (v *RaftCluster) CreateOp(obj object.Object) *logv1.Op {
	op, err := object.Put(obj, 0)
	if err != nil {
		v.B.Fatal(err)
	}
	return op
}

// Commit commits a transaction, or fails the benchmark.
func (v *RaftCluster) Commit(txn *logv1.Txn) {
	if _, err := v.Leader.Commit(v.B.Context(), txn); err != nil {
		v.B.Fatal(err)
	}
}

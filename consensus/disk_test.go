package consensus

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// realNode is a node with real stores and TCP connections.
type realNode struct {
	*Node
	stores *Stores
	stop   func()
}

// network resolves node names to loopback addresses.
type network struct {
	mu    sync.Mutex
	addrs map[string]string
	calls map[string]int
}

func newNetwork() *network {
	return &network{addrs: make(map[string]string), calls: make(map[string]int)}
}

func (n *network) dial(ctx context.Context, name string) (net.Conn, error) {
	n.mu.Lock()
	addr := n.addrs[name]
	n.calls[name]++
	n.mu.Unlock()
	if addr == "" {
		return nil, errors.New("no such node")
	}
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// boot starts a node with its stores in dir.
func (n *network) boot(t testing.TB, name, dir string, prepare ...func(*Config, *[]Duty)) *realNode {
	t.Helper()
	stores, err := OpenStores(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n.mu.Lock()
	n.addrs[name] = listener.Addr().String()
	n.mu.Unlock()
	cfg := Config{
		Name: name, Log: stores.Log, Stable: stores.Stable, Snapshots: stores.Snapshots,
		Transport: NewTransport(TransportConfig{Name: name, Listener: listener, Dial: n.dial}),
	}
	var duties []Duty
	for _, p := range prepare {
		p(&cfg, &duties)
	}
	node, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- node.Run(ctx) }()
	m := &realNode{Node: node, stores: stores}
	m.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if err := stores.Close(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	})
	t.Cleanup(m.stop)
	return m
}

// awaitLeader waits, in real time, until one of the nodes is the leader.
func awaitLeader(t testing.TB, nodes ...*realNode) *realNode {
	t.Helper()
	deadline := time.After(30 * time.Second)
	for {
		changed := make(chan struct{}, len(nodes))
		ctx, cancel := context.WithCancel(t.Context())
		for _, m := range nodes {
			c := m.LeaderChanged()
			go func() {
				select {
				case <-c:
				case <-ctx.Done():
				}
				changed <- struct{}{}
			}()
		}
		for _, m := range nodes {
			if m.IsLeader() {
				cancel()
				return m
			}
		}
		select {
		case <-changed:
			cancel()
		case <-deadline:
			cancel()
			t.Fatal("no leader within 30 s")
		}
	}
}

func mustCommit(t testing.TB, m *realNode, txn *logv1.Txn) uint64 {
	t.Helper()
	index, err := m.Commit(t.Context(), txn)
	if err != nil {
		t.Fatal(err)
	}
	return index
}

func TestCommitsSurviveRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	nw := newNetwork()
	m := nw.boot(t, "n1", dir, withBootstrap)
	awaitLeader(t, m)
	var last uint64
	for i := range 50 {
		last = mustCommit(t, m, put(fmt.Sprint("p", i), "1", 0))
	}
	epoch := m.Store().StoreID()
	m.stop()

	m = nw.boot(t, "n1", dir, withBootstrap) // must not bootstrap again
	awaitLeader(t, m)
	if got := len(m.Store().List("Pod", "", "")); got != 50 || m.Store().Index() < last {
		t.Errorf("%d pods at index %d, want 50 at %d", got, m.Store().Index(), last)
	}
	if got := m.Store().StoreID(); got != epoch {
		t.Errorf("store ID = %q, want %q", got, epoch)
	}
	mustCommit(t, m, put("p0", "2", int64(must(row(m, "p0")).Version)))
}

func row(m *realNode, name string) (*state.Row, error) {
	r, ok := m.Store().Get(pod(name))
	if !ok {
		return nil, errors.New("no such pod")
	}
	return r, nil
}

func TestCommitsSurviveKill(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	nw := newNetwork()
	m := nw.boot(t, "n1", dir, withBootstrap, func(cfg *Config, _ *[]Duty) {
		cfg.SnapshotThreshold = 40
		cfg.TrailingLogs = 5
		cfg.SnapshotInterval = 20 * time.Millisecond
	})
	awaitLeader(t, m)
	// A copy of the directory is what a kill at that moment would leave, because the kernel keeps
	// everything that the process wrote.
	for round := range 5 {
		for i := range 60 {
			mustCommit(t, m, put(fmt.Sprint("p", i), fmt.Sprint(round), -1))
		}
		acknowledged := m.Store().Index()
		copyDir := filepath.Join(t.TempDir(), "copy")
		copyTree(t, dir, copyDir)
		survivor := newNetwork().boot(t, "n1", copyDir)
		awaitLeader(t, survivor)
		if got := survivor.Store().Index(); got < acknowledged {
			t.Errorf("round %d: recovered index = %d, want at least %d", round, got, acknowledged)
		}
		for i := range 60 {
			if got := body(survivor.Store(), fmt.Sprint("p", i)); got != fmt.Sprint(round) {
				t.Errorf("round %d: p%d = %s, want %d", round, i, got, round)
			}
		}
		survivor.stop()
	}
	if snaps, err := m.stores.Snapshots.List(); err != nil || len(snaps) == 0 {
		t.Errorf("no snapshot after 300 entries (%v), so the test does not cover snapshots", err)
	}
}

// copyTree makes a consistent copy of a directory. A running node changes it by taking snapshots
// and compacting, so copyTree reads it until two passes agree.
func copyTree(t testing.TB, from, to string) {
	t.Helper()
	var last map[string]string
	for {
		files, err := readTree(from)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
		if files != nil && maps.Equal(files, last) {
			break
		}
		last = files
	}
	for name, data := range last {
		path := filepath.Join(to, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(data), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

// readTree returns the contents of the files under dir, keyed by relative path.
func readTree(dir string) (map[string]string, error) {
	files := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		files[path[len(dir):]] = string(data)
		return err
	})
	if err != nil {
		return nil, err
	}
	return files, nil
}

func TestEmptyStoresDiskUsage(t *testing.T) {
	dir := t.TempDir()
	stores, err := OpenStores(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stores.Close()
	var total int64
	err = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			info, err := d.Info()
			if err != nil {
				return err
			}
			total += info.Size()
		}
		return err
	})
	if err != nil || total > 8<<20 {
		t.Errorf("empty stores use %d bytes (%v), want at most 8 MiB", total, err)
	}
}

func TestReopenStores(t *testing.T) {
	dir := t.TempDir()
	for i := range uint64(3) {
		stores, err := OpenStores(dir, nil)
		if err != nil {
			t.Fatal(err)
		}
		if last, err := stores.Log.LastIndex(); err != nil || last != i {
			t.Errorf("open %d: LastIndex() = %d, %v, want %d", i+1, last, err, i)
		}
		big := make([]byte, 2*segmentSize) // larger than a segment
		if err := stores.Log.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: big}); err != nil {
			t.Error(err)
		}
		if err := stores.Close(); err != nil {
			t.Error(err)
		}
	}
}

// onLeader calls do on the leader, and retries on the next leader if leadership is lost. These
// nodes run in real time, so a pause of the test process can cause an election.
func onLeader(t *testing.T, nodes []*realNode, do func(*realNode) error) *realNode {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; {
		leader := awaitLeader(t, nodes...)
		err := do(leader)
		if err == nil {
			return leader
		}
		if !errors.Is(err, ErrNotLeader) && !errors.Is(err, ErrUncertain) || time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

func TestThreeNodesOverTCP(t *testing.T) {
	t.Parallel()
	nw := newNetwork()
	all := []*realNode{nw.boot(t, "n1", t.TempDir(), withBootstrap), nw.boot(t, "n2", t.TempDir()), nw.boot(t, "n3", t.TempDir())}
	for _, name := range []string{"n2", "n3"} {
		onLeader(t, all, func(m *realNode) error { return m.AddVoter(t.Context(), name, 0) })
	}
	commit := func(nodes []*realNode, value string) {
		var index uint64
		onLeader(t, nodes, func(m *realNode) (err error) {
			index, err = m.Commit(t.Context(), put("a", value, -1))
			return err
		})
		for _, m := range nodes {
			if err := m.Store().Wait(t.Context(), index); err != nil {
				t.Fatal(err)
			}
		}
	}
	commit(all, "1")
	leader := onLeader(t, all, func(m *realNode) error { return m.Confirm(t.Context()) })
	leader.stop()
	commit(slices.DeleteFunc(all, func(m *realNode) bool { return m == leader }), "2")
}

func TestTransportRejectsUnauthorizedPeer(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	checked := make(chan struct{}, 1)
	transport := NewTransport(TransportConfig{
		Name: "n1", Listener: listener,
		Dial:  func(context.Context, string) (net.Conn, error) { return nil, errors.New("nobody") },
		Allow: func(net.Conn) bool { checked <- struct{}{}; return false },
	})
	defer transport.Close()
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	<-checked
	if n, err := conn.Read(make([]byte, 1)); err == nil {
		t.Errorf("unauthorized peer received %d bytes", n)
	}
}

func TestTransportCloseClosesConnections(t *testing.T) {
	nw := newNetwork()
	m1 := nw.boot(t, "n1", t.TempDir(), withBootstrap)
	m2 := nw.boot(t, "n2", t.TempDir())
	awaitLeader(t, m1)
	if err := m1.AddNonvoter(t.Context(), "n2", 0); err != nil {
		t.Fatal(err)
	}
	if err := m2.Store().Wait(t.Context(), mustCommit(t, m1, put("a", "1", 0))); err != nil {
		t.Fatal(err)
	}
	conn, err := nw.dial(t.Context(), "n2")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	m2.stop()
	if _, err := conn.Read(make([]byte, 1)); err == nil {
		t.Error("accepted connection is still open after the transport was closed")
	}
}

// Package leadertest runs the leader's controllers against simulated nodes in virtual time.
//
// A typical test calls [Run], writes objects as the API would, advances the clock, and checks
// what the controllers wrote. All objects are in the default namespace. An "app" is the value of
// the label "app", which the workload helpers set to the workload's name.
//
// Set LEADER_LOG=1 to print the leader's log.
package leadertest

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// World is a cluster without Raft, a network or a kernel. It consists of a store that applies
// transactions immediately, simulated nodes, and a real leader.
type World struct {
	T     testing.TB
	Ctx   context.Context // the test's context
	Store *state.Store
	Self  string // the node on which the leader runs

	cfg     leader.Config
	leader  atomic.Pointer[leader.Leader]
	term    uint64
	stopped chan struct{} // closed when the current term has ended

	reserved consensus.Reservations
	latency  atomic.Int64 // see SetCommitLatency

	// logMu is held while a transaction is applied and observed. It is taken before mu.
	logMu     sync.Mutex
	index     uint64
	txns      []*logv1.Txn
	observers []func(*logv1.Txn)
	stop      context.CancelFunc // ends the current term
	stopAfter int                // number of transactions until stop is called; 0 means never

	mu       sync.Mutex
	nodes    map[string]*fakeNode
	members  []consensus.Member
	version  uint64 // version of members
	prepared []string
	noQuorum bool
	uids     int
	random   *rand.Rand
}

// Run marks t as parallel and runs test in a synctest bubble, in a World with the named nodes. The
// first node leads. Call it at most once per test or subtest.
func Run(t *testing.T, names []string, test func(*World)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := New(t, names[0])
		for _, name := range names {
			w.Join(name)
		}
		w.StartLeader()
		defer w.Close()
		w.Settle()
		test(w)
	})
}

// New returns a World without nodes, whose leader runs on node self and is not started yet.
func New(t testing.TB, self string) *World {
	t.Helper()
	w := &World{
		T: t, Store: state.New(), Self: self, nodes: map[string]*fakeNode{},
		random: rand.New(rand.NewPCG(1, 2)), Ctx: t.Context(),
		members: []consensus.Member{{Name: self, Voter: true}}, version: 1,
	}
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("LEADER_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, nil))
	}
	w.cfg = leader.Config{
		Name: self, Consensus: fakeRaft{w}, Voting: fakeRaft{w}, Prober: prober{w}, Preparer: fakeRaft{w}, Sealer: Sealer{}, Logger: log,
		Observers: func() func(string) []string { return w.observersOf },
		UID: func() string {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.uids++
			return fmt.Sprintf("uid-%d", w.uids)
		},
		Random: func() uint64 {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.random.Uint64()
		},
	}
	w.leader.Store(leader.New(w.cfg))
	w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default", UID: "ns-default"}})
	return w
}

// Leader returns the leader, whether or not a term is running.
func (w *World) Leader() *leader.Leader { return w.leader.Load() }

// Configure replaces the leader with one that has a changed configuration. The nodes' streams move
// to the new leader. It must not be called while a term is running.
func (w *World) Configure(change func(*leader.Config)) {
	change(&w.cfg)
	w.Self = w.cfg.Name
	l := leader.New(w.cfg)
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, m := range w.nodes {
		for range m.streams {
			l.StreamOpened(name)
		}
	}
	w.leader.Store(l)
}

// TermConfig returns the configuration of a term, for running a single controller without a leader.
func (w *World) TermConfig() controller.Config {
	return controller.Config{
		Name: w.cfg.Name, Consensus: w.cfg.Consensus, Now: time.Now,
		UID: w.cfg.UID, Sealer: w.cfg.Sealer, Random: w.cfg.Random,
	}
}

// StartLeader starts a new term.
func (w *World) StartLeader() {
	ctx, stop := context.WithCancel(w.Ctx)
	w.logMu.Lock()
	w.stop = stop
	w.stopAfter = 0
	w.logMu.Unlock()
	w.stopped = make(chan struct{})
	w.term++
	go func() {
		defer close(w.stopped)
		if err := w.Leader().Run(ctx, w.term); err != nil {
			w.T.Errorf("term %d ended with %v", w.term, err)
		}
	}()
}

// StopLeader ends the current term and waits until all controllers have returned.
func (w *World) StopLeader() {
	w.stop()
	<-w.stopped
}

// StopLeaderAfter cancels the current term when n more transactions have been committed. The
// returned function reports whether that has happened. Call StopLeader before the next term.
func (w *World) StopLeaderAfter(n int) (stopped func() bool) {
	w.logMu.Lock()
	defer w.logMu.Unlock()
	w.stopAfter = n
	return func() bool {
		w.logMu.Lock()
		defer w.logMu.Unlock()
		return w.stopAfter == 0
	}
}

// Close stops the leader and all nodes.
func (w *World) Close() {
	w.StopLeader()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range w.nodes {
		m.stop()
	}
}

// Settle advances the clock by two seconds, which is enough for everything except grace periods.
func (w *World) Settle() {
	time.Sleep(2 * time.Second)
	synctest.Wait()
}

// Commit applies a transaction as the Raft log would.
func (w *World) Commit(ctx context.Context, txn *logv1.Txn) (uint64, error) {
	if err := w.reserved.Await(ctx, txn); err != nil {
		return 0, err
	}
	if d := w.latency.Load(); d > 0 {
		time.Sleep(time.Duration(d * int64(len(txn.GetOps()))))
	}
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	w.logMu.Lock()
	defer w.logMu.Unlock()
	if size := proto.Size(txn); size > consensus.MaxTxnBytes {
		return 0, fmt.Errorf("%w: %d bytes", consensus.ErrInvalid, size)
	}
	txn = proto.CloneOf(txn)
	w.index++
	if err := w.Store.Apply(w.index, proto.CloneOf(txn)); err != nil {
		return 0, err
	}
	w.txns = append(w.txns, txn)
	for _, observe := range w.observers {
		observe(txn)
	}
	if w.stopAfter > 0 {
		w.stopAfter--
		if w.stopAfter == 0 {
			w.stop()
		}
	}
	return w.index, nil
}

// Reserve delays other callers' writes to keys, as the Raft log would.
func (w *World) Reserve(ctx context.Context, keys []state.Key) (exempt context.Context, release func()) {
	return w.reserved.Reserve(ctx, keys)
}

// SetCommitLatency makes every later commit take d per operation, so that a large transaction loses
// the race against small ones.
func (w *World) SetCommitLatency(d time.Duration) { w.latency.Store(int64(d)) }

// Watch adds an observer that is called after every transaction, before the next can commit.
// Watch(nil) removes all observers.
func (w *World) Watch(observe func(*logv1.Txn)) {
	w.logMu.Lock()
	defer w.logMu.Unlock()
	if observe == nil {
		w.observers = nil
		return
	}
	w.observers = append(w.observers, observe)
}

// Transactions returns all committed transactions, in order.
func (w *World) Transactions() []*logv1.Txn {
	w.logMu.Lock()
	defer w.logMu.Unlock()
	return slices.Clone(w.txns)
}

// Put creates or overwrites an object.
func (w *World) Put(obj object.Object) {
	w.T.Helper()
	op, err := object.Put(obj, object.AnyVersion)
	if err != nil {
		w.T.Fatal(err)
	}
	if _, err := w.Commit(w.Ctx, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		w.T.Fatal(err)
	}
}

// Delete removes a row from the store, without a grace period.
func (w *World) Delete(key state.Key) {
	w.T.Helper()
	if _, err := w.Commit(w.Ctx, &logv1.Txn{Ops: []*logv1.Op{object.Delete(key, object.AnyVersion)}}); err != nil {
		w.T.Fatal(err)
	}
}

// Decode decodes a row, or fails the test.
func Decode[T any](w *World, row *state.Row) *T {
	w.T.Helper()
	out, err := object.Decode[T](row)
	if err != nil {
		w.T.Fatal(err)
	}
	return out
}

// Events counts the Events about the named object, by reason.
func (w *World) Events(name string) map[string]int32 {
	w.T.Helper()
	got := map[string]int32{}
	for _, row := range w.Store.List(object.KindEvent, "", "") {
		if e := Decode[corev1.Event](w, row); e.InvolvedObject.Name == name {
			got[e.Reason] += e.Count
		}
	}
	return got
}

// Count returns the number of objects of a kind in the default namespace.
func (w *World) Count(kind string) int { return len(w.Store.List(kind, "default", "")) }

// ThreeNodes names the nodes of the usual test cluster.
var ThreeNodes = []string{"n1", "n2", "n3"}

// Sleep advances the clock by d and waits until all goroutines are blocked.
func (w *World) Sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// Advance advances the clock by d and then calls Settle.
func (w *World) Advance(d time.Duration) {
	time.Sleep(d)
	w.Settle()
}

// MustGet returns the row of key, or fails the test.
func MustGet(w *World, key state.Key) *state.Row {
	w.T.Helper()
	row, ok := w.Store.Get(key)
	if !ok {
		w.T.Fatalf("%s does not exist", key)
	}
	return row
}

// Found takes the results of Store.Get and returns the row. It panics if the row was not found.
func Found(row *state.Row, ok bool) *state.Row {
	if !ok {
		panic("object does not exist")
	}
	return row
}

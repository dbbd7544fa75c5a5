package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/dev/testtier"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestThreeNodesReplicate(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, n2, n3 := c.startThree()
		index := c.commit(n1, put("a", "1", 0))
		c.waitApplied(index, n1, n2, n3)
		for _, n := range c.nodes {
			if got := body(n.Store(), "a"); got != "1" {
				t.Errorf("%s: a = %q, want 1", n.name, got)
			}
			if n.Leader() != "n1" {
				t.Errorf("%s: leader = %q, want n1", n.name, n.Leader())
			}
			if n.Store().StoreID() == "" || n.Store().StoreID() != n1.Store().StoreID() {
				t.Errorf("%s: store ID = %q, want the leader's %q", n.name, n.Store().StoreID(), n1.Store().StoreID())
			}
		}
		_, err := n1.Commit(t.Context(), put("a", "2", 0))
		mustConflict(t, err)
		c.commit(n1, put("a", "2", int64(index)))
		if _, err := n2.Commit(t.Context(), put("a", "3", -1)); !errors.Is(err, ErrNotLeader) {
			t.Errorf("write on a follower = %v, want ErrNotLeader", err)
		}
	})
}

func TestNewLeaderHasAcknowledgedWrites(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, _, _ := c.startThree()
		c.commit(n1, put("a", "1", 0))
		changed := c.nodes["n2"].LeaderChanged()
		lost := time.Now()
		c.cut(n1)
		next := c.leader(n1)
		if took := time.Since(lost); took > 3*time.Second {
			t.Errorf("election took %v, want at most 3s", took)
		}
		if got := body(next.Store(), "a"); got != "1" {
			t.Errorf("new leader %s: a = %q, want 1", next.name, got)
		}
		<-changed
		c.commit(next, put("a", "2", -1))
		c.within(time.Second, "the isolated leader to step down", func() bool { return !n1.IsLeader() && n1.Leader() == "" })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := n1.Commit(ctx, put("a", "9", -1)); !errors.Is(err, ErrNotLeader) {
			t.Errorf("Commit on an isolated node = %v, want ErrNotLeader", err)
		}
		c.join(n1)
		c.within(5*time.Second, "the old leader to follow the new one", func() bool { return body(n1.Store(), "a") == "2" && n1.Leader() == next.name })
	})
}

func TestCommitWithoutQuorumIsUncertain(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, _, _ := c.startThree()
		c.cut(n1)
		if _, err := n1.Commit(t.Context(), put("a", "1", 0)); !errors.Is(err, ErrUncertain) {
			t.Errorf("Commit without a quorum = %v, want ErrUncertain", err)
		}
		if err := n1.Confirm(t.Context()); !errors.Is(err, ErrNotLeader) {
			t.Errorf("Confirm = %v, want ErrNotLeader", err)
		}
	})
}

func TestConfirmRequiresQuorum(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, n2, _ := c.startThree()
		index := c.commit(n1, put("a", "1", 0))
		if err := n1.Confirm(t.Context()); err != nil {
			t.Error(err)
		}
		if got, err := n1.ReadIndex(t.Context()); err != nil || got < index {
			t.Errorf("ReadIndex = %d, %v; want at least %d", got, err, index)
		}
		if err := n2.Confirm(t.Context()); !errors.Is(err, ErrNotLeader) {
			t.Errorf("Confirm on a follower = %v, want ErrNotLeader", err)
		}
		c.cut(n1)
		// n1 still considers itself the leader, but cannot reach a quorum.
		if _, err := n1.ReadIndex(t.Context()); err == nil {
			t.Error("ReadIndex succeeded on an isolated leader")
		}
	})
}

func TestConcurrentCommitsAreBatched(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n := c.start("n1", newDisk(), withBootstrap)
		c.leader()
		before := n.Store().Index()
		n.disk.hang()
		var writers sync.WaitGroup
		conflicts := 0
		var mu sync.Mutex
		for i := range 500 {
			writers.Go(func() {
				// Every fifth writer creates the same Pod as another writer.
				name := fmt.Sprint("p", i)
				if i%5 == 4 {
					name = fmt.Sprint("p", i-1)
				}
				_, err := n.Commit(t.Context(), put(name, fmt.Sprint(i), 0))
				if conflict := new(state.ConflictError); errors.As(err, &conflict) {
					mu.Lock()
					conflicts++
					mu.Unlock()
				} else if err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		n.disk.heal()
		writers.Wait()
		if conflicts != 100 {
			t.Errorf("%d conflicts, want 100", conflicts)
		}
		if got := len(n.Store().List("Pod", "", "")); got != 400 {
			t.Errorf("%d pods, want 400", got)
		}
		// The number of entries varies, because a batch ends at the first duplicate key.
		if used := n.Store().Index() - before; used > 300 {
			t.Errorf("500 transactions took %d entries, want at most 300", used)
		}
	})
}

func TestEntryWritesRowAtMostOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n := c.start("n1", newDisk(), withBootstrap)
		c.leader()
		var writers sync.WaitGroup
		versions := make(chan uint64, 100)
		for i := range 100 {
			writers.Go(func() { versions <- c.commit(n, put("a", fmt.Sprint(i), -1)) })
		}
		writers.Wait()
		seen := make(map[uint64]bool)
		for range 100 {
			if v := <-versions; seen[v] {
				t.Errorf("two writes of one row have version %d", v)
			} else {
				seen[v] = true
			}
		}
	})
}

func TestCommitRejectsInvalidTxn(t *testing.T) {
	key := pod("a").Proto()
	tests := map[string]*logv1.Op{
		"no change":           {Key: key},
		"delete set to false": {Key: key, Change: &logv1.Op_Delete{}},
		"no key":              {Change: &logv1.Op_Delete{Delete: true}},
		"no name":             {Key: &logv1.Key{Kind: "Pod"}, Change: &logv1.Op_Delete{Delete: true}},
		"wildcard kind":       {Key: &logv1.Key{Kind: "*", Name: "a"}, Change: &logv1.Op_Delete{Delete: true}},
		"too large":           put("a", strings.Repeat("x", MaxTxnBytes), -1).GetOps()[0],
	}
	inBubble(t, func(t *testing.T, c *cluster) {
		n := c.start("n1", newDisk(), withBootstrap)
		c.leader()
		for name, op := range tests {
			if _, err := n.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}}); !errors.Is(err, ErrInvalid) {
				t.Errorf("%s: Commit() = %v, want ErrInvalid", name, err)
			}
		}
	})
}

func TestCommitHonorsContext(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n := c.start("n1", newDisk(), withBootstrap)
		c.leader()
		n.disk.hang()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := n.Commit(ctx, put("a", "1", 0)); !errors.Is(err, ErrUncertain) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Commit() = %v, want ErrUncertain and DeadlineExceeded", err)
		}
		n.disk.heal()
		c.within(time.Second, "the write to be applied anyway", func() bool { return body(n.Store(), "a") == "1" })
	})
}

func TestMembershipChanges(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1 := c.start("n1", newDisk(), withBootstrap)
		n2 := c.start("n2", newDisk())
		c.leader()
		if _, _, err := n2.Members(); !errors.Is(err, ErrNoCluster) {
			t.Errorf("Members on a new node = %v, want ErrNoCluster", err)
		}
		_, before, _ := n1.Members()
		if err := n1.AddNonvoter(t.Context(), "n2", before); err != nil {
			t.Fatal(err)
		}
		members, index, err := n1.Members()
		if diff := cmp.Diff([]Member{{"n1", true}, {"n2", false}}, members); diff != "" || err != nil {
			t.Errorf("members (-want +got):\n%s %v", diff, err)
		}
		if err := n1.AddVoter(t.Context(), "n2", before); !errors.Is(err, ErrMembersChanged) {
			t.Errorf("AddVoter with a stale index = %v, want ErrMembersChanged", err)
		}
		c.within(time.Second, "n2 to catch up", func() bool {
			p, ok := n1.Progress("n2")
			return ok && p.Behind == 0 && time.Since(p.LastContact) < 200*time.Millisecond
		})
		if err := n1.AddVoter(t.Context(), "n2", index); err != nil {
			t.Fatal(err)
		}
		if err := n2.AddVoter(t.Context(), "n1", 0); !errors.Is(err, ErrNotLeader) {
			t.Errorf("write on a follower = %v, want ErrNotLeader", err)
		}
		_, index, _ = n1.Members()
		c.within(time.Second, "n2 to see its promotion", func() bool {
			members, at, err := n2.Members()
			return err == nil && at == index && len(members) == 2 && members[1].Voter
		})
		if err := n1.Demote(t.Context(), "n2", index); err != nil {
			t.Fatal(err)
		}
		if err := n1.Remove(t.Context(), "n2", 0); err != nil {
			t.Fatal(err)
		}
		members, _, _ = n1.Members()
		if diff := cmp.Diff([]Member{{"n1", true}}, members); diff != "" {
			t.Errorf("members (-want +got):\n%s", diff)
		}
		c.commit(n1, put("a", "1", 0)) // n1 alone is a quorum again
	})
}

func TestMembersRestoredFromSnapshot(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, n2, n3 := c.startThree(func(cfg *Config, _ *[]Duty) {
			cfg.SnapshotThreshold = 5
			cfg.TrailingLogs = 1
			cfg.SnapshotInterval = time.Second
		})
		for i := range 20 {
			c.commit(n1, put("a", fmt.Sprint(i), -1))
		}
		time.Sleep(10 * time.Second)
		index := c.commit(n1, put("a", "last", -1))
		c.waitApplied(index, n2, n3)
		_, at, _ := n1.Members()
		if first, _ := n3.disk.FirstIndex(); first <= at {
			t.Fatalf("n3's log starts at %d, want entry %d to be compacted", first, at)
		}
		n3.stop()
		<-n3.done
		n3 = c.start("n3", n3.disk)
		c.waitApplied(index, n3)
		if got := body(n3.Store(), "a"); got != "last" {
			t.Errorf(`a = %q after the restart, want "last"`, got)
		}
		if members, gotIndex, err := n3.Members(); err != nil || gotIndex != at || len(members) != 3 {
			t.Errorf("after the restart members are %v at %d (%v), want three at %d", members, gotIndex, err, at)
		}
		// A new member receives the snapshot.
		n4 := c.start("n4", newDisk())
		if err := n1.AddNonvoter(t.Context(), "n4", 0); err != nil {
			t.Fatal(err)
		}
		c.waitApplied(index, n4)
		if n4.Store().StoreID() != n1.Store().StoreID() {
			t.Errorf("new member has the wrong store ID %q", n4.Store().StoreID())
		}
	})
}

// logRecorder is a slog.Handler that records messages at info level and above.
type logRecorder struct {
	slog.Handler
	mu      *sync.Mutex
	records *[]string
}

func newLogRecorder() logRecorder {
	return logRecorder{slog.DiscardHandler, new(sync.Mutex), new([]string)}
}

func (l logRecorder) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo
}
func (l logRecorder) WithAttrs([]slog.Attr) slog.Handler { return l }
func (l logRecorder) WithGroup(string) slog.Handler      { return l }

func (l logRecorder) Handle(_ context.Context, r slog.Record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	*l.records = append(*l.records, r.Level.String()+" "+r.Message)
	return nil
}

func (l logRecorder) lines() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]string(nil), *l.records...)
}

func TestUnconfiguredNodeLogsNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		log := newLogRecorder()
		n := c.start("n1", newDisk(), func(cfg *Config, _ *[]Duty) { cfg.Logger = slog.New(log) })
		time.Sleep(time.Hour)
		if lines := log.lines(); len(lines) > 0 {
			t.Errorf("unexpected log messages: %q", lines)
		}
		if n.Leader() != "" || n.Term() != 0 {
			t.Errorf("Leader() = %q, Term() = %d, want no leader and term 0", n.Leader(), n.Term())
		}
	})
}

func TestUnreachablePeerLoggingIsRateLimited(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, c *cluster) {
		log := newLogRecorder()
		n1, n2, n3 := c.startThree(func(cfg *Config, _ *[]Duty) {
			if cfg.Name == "n1" {
				cfg.Logger = slog.New(log)
			}
		})
		c.waitApplied(c.commit(n1, put("a", "1", 0)), n2, n3)
		before := len(log.lines())
		c.cut(n3)
		time.Sleep(10 * time.Minute)
		if lines := log.lines()[before:]; len(lines) > 40 {
			t.Errorf("logged %d lines in ten minutes, want at most 40; first lines: %q", len(lines), lines[:10])
		}
	})
}

// countingDisk counts writes.
type countingDisk struct {
	*disk
	mu sync.Mutex
	n  int
}

func (w *countingDisk) record() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.n++
}

func (w *countingDisk) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.n
}

func (w *countingDisk) StoreLogs(logs []*raft.Log) error { w.record(); return w.disk.StoreLogs(logs) }

func (w *countingDisk) Set(key, value []byte) error { w.record(); return w.disk.Set(key, value) }

func (w *countingDisk) SetUint64(key []byte, v uint64) error {
	w.record()
	return w.disk.SetUint64(key, v)
}

func TestIdleClusterDoesNotWrite(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, c *cluster) {
		var disks []*countingDisk
		n1, n2, n3 := c.startThree(func(cfg *Config, _ *[]Duty) {
			w := &countingDisk{disk: cfg.Log.(*disk)}
			cfg.Log = w
			cfg.Stable = w
			disks = append(disks, w)
		})
		c.waitApplied(c.commit(n1, put("a", "1", 0)), n2, n3)
		time.Sleep(time.Second)
		before := make([]int, len(disks))
		for i, w := range disks {
			before[i] = w.count()
		}
		idle := testtier.Size(time.Minute, 30*time.Minute, 30*time.Minute)
		time.Sleep(idle)
		if _, err := n1.ReadIndex(t.Context()); err != nil {
			t.Error(err)
		}
		for i, w := range disks {
			if n := w.count() - before[i]; n > 0 {
				t.Errorf("disk %d was written %d times while idle for %v", i, n, idle)
			}
		}
	})
}

// A restarted node has an empty store, and a heartbeat does not carry the commit index.
func TestCaughtUpRequiresMoreThanHeartbeat(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, n2, n3 := c.startThree()
		index := c.commit(n1, put("a", "1", -1))
		c.waitApplied(index, n2, n3)
		if !n1.CaughtUp() {
			t.Error("CaughtUp = false on the leader")
		}
		c.within(time.Second, "a follower to catch up", n3.CaughtUp)
		epoch := n3.Store().StoreID()
		n3.stop()
		<-n3.done
		term := n1.raft.Load().CurrentTerm()
		for _, n := range []*testNode{n1, n2} {
			n.stop()
			<-n.done
		}
		n3 = c.start("n3", n3.disk)
		c.cut(n3)
		_, other := raft.NewInmemTransport("n1")
		other.Connect("n3", n3.net)
		heartbeat := &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n1"), Addr: []byte("n1")}, Term: term,
		}
		if err := other.AppendEntries("n3", "n3", heartbeat, &raft.AppendEntriesResponse{}); err != nil {
			t.Fatal(err)
		}
		c.within(time.Second, "n3 to learn the leader", func() bool { return n3.Leader() == "n1" })
		if n3.CaughtUp() {
			t.Error("CaughtUp = true with an empty store after only a heartbeat")
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		for b, err := range n3.Store().Follow(ctx, index, epoch, []state.Selector{{Kind: "Pod"}}) {
			if err == nil {
				t.Errorf("empty store sent a batch to a follower at index %d: %+v", index, b)
			}
		}
		c.start("n1", n1.disk)
		c.start("n2", n2.disk)
		c.waitApplied(index, n3)
		c.within(5*time.Second, "n3 to catch up", n3.CaughtUp)
		if got := body(n3.Store(), "a"); got != "1" {
			t.Errorf("a is %q, want 1", got)
		}
	})
}

// Raft passes entries to the store asynchronously, so an entry that raft reports as applied may not
// be in the store yet. A node that trusted raft's report would treat Pods that are not in its store
// yet as deleted.
func TestHasApplied(t *testing.T) {
	logs := raft.NewInmemStore()
	for index, kind := range map[uint64]raft.LogType{
		4: raft.LogCommand, 5: raft.LogCommand, 6: raft.LogNoop, 7: raft.LogConfiguration, 8: raft.LogBarrier, 9: raft.LogCommand,
	} {
		if err := logs.StoreLog(&raft.Log{Index: index, Type: kind}); err != nil {
			t.Fatal(err)
		}
	}
	for _, test := range []struct {
		at, index uint64
		want      bool
	}{
		{at: 4, index: 4, want: true},
		{at: 4, index: 5},
		{at: 4, index: 8},
		{at: 5, index: 8, want: true}, // entries 6 to 8 are not commands
		{at: 5, index: 9},
		{at: 9, index: 8, want: true},
		{at: 0, index: 3, want: true}, // compacted into a snapshot
	} {
		store := state.New()
		if test.at > 0 {
			store.ApplyEntry(test.at, &logv1.Entry{})
		}
		if got := hasApplied(store, logs, test.index); got != test.want {
			t.Errorf("store at %d: hasApplied(%d) = %v, want %v", test.at, test.index, got, test.want)
		}
	}
}

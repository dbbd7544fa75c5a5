package consensus

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// fakeSource is a Source that can be disconnected and that records its calls.
type fakeSource struct {
	mu     sync.Mutex
	store  *state.Store // nil if no source is available
	calls  int
	sinces []uint64
	cut    context.CancelFunc
}

func (w *fakeSource) source(context.Context) (Source, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls++
	if w.store == nil {
		return nil, errors.New("no source available")
	}
	return w, nil
}

func (w *fakeSource) Follow(ctx context.Context, since uint64, epoch string, selectors []state.Selector) iter.Seq2[state.Batch, error] {
	ctx, cut := context.WithCancel(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut = cut
	w.sinces = append(w.sinces, since)
	return w.store.Follow(ctx, since, epoch, selectors)
}

// setStore makes s the source of new streams.
func (w *fakeSource) setStore(s *state.Store) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.store = s
}

func (w *fakeSource) numCalls() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.calls
}

func (w *fakeSource) lastSince() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sinces[len(w.sinces)-1]
}

func (w *fakeSource) firstSince() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.sinces[0]
}

// replicate runs a replica of n1's Pods. It returns the replica and a function that stops it.
func replicate(t *testing.T, path string, w *fakeSource) (*Replica, func()) {
	r := NewReplica(ReplicaConfig{
		Path:      path,
		Selectors: []state.Selector{{Kind: "Pod", Index: "node=n1"}},
		Source:    w.source,
		Store:     state.New(state.Checked(func(problem string) { t.Error(problem) })),
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	var once sync.Once
	stop := func() {
		once.Do(func() {
			cancel()
			if err := <-done; err != nil {
				t.Errorf("Run returned %v", err)
			}
		})
	}
	t.Cleanup(stop)
	return r, stop
}

func newSource(t *testing.T) *state.Store {
	s := state.New(state.Checked(func(problem string) { t.Error(problem) }))
	s.ApplyEntry(1, &logv1.Entry{Epoch: "e1"})
	return s
}

func write(t *testing.T, s *state.Store, name, body, node string) {
	t.Helper()
	if err := s.Apply(s.Index()+1, put(name, body, -1, "node="+node)); err != nil {
		t.Fatal(err)
	}
}

func TestReplicaSelectors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSource(t)
		write(t, s, "a", "1", "n1")
		write(t, s, "b", "1", "n2")
		r, _ := replicate(t, "", &fakeSource{store: s})
		<-r.SyncedC()
		if got := body(r.Store(), "a") + " " + body(r.Store(), "b"); got != "1 (none)" {
			t.Errorf("got %s, want only a", got)
		}
		watch := r.Store().Changed(state.Selector{Kind: "Pod"})
		defer watch.Close()
		write(t, s, "a", "2", "n1")
		<-watch.C()
		row, _ := r.Store().Get(pod("a"))
		if string(row.Body) != "2" || row.Version != s.Index() {
			t.Errorf(`a = %q at version %d, want "2" at version %d`, row.Body, row.Version, s.Index())
		}
		write(t, s, "a", "3", "n2")
		synctest.Wait()
		if got := body(r.Store(), "a"); got != "(none)" {
			t.Errorf("a = %s after it moved to another node, want none", got)
		}
	})
}

func TestReplicaResumesWithNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newSource(t), newSource(t)
		for _, s := range []*state.Store{first, second} {
			write(t, s, "a", "1", "n1")
		}
		w := &fakeSource{store: first}
		r, _ := replicate(t, "", w)
		<-r.SyncedC()
		w.setStore(second)
		write(t, second, "a", "2", "n1")
		start := time.Now()
		r.Reconnect()
		synctest.Wait()
		if got := body(r.Store(), "a"); got != "2" || time.Since(start) > 0 {
			t.Errorf("a = %s after %v, want 2 immediately", got, time.Since(start))
		}
		if got := w.lastSince(); got != 2 {
			t.Errorf("resumed from %d, want 2", got)
		}
		// A broken stream is reopened promptly.
		w.cut()
		synctest.Wait()
		write(t, second, "a", "3", "n1")
		time.Sleep(2 * minRetry)
		if got := body(r.Store(), "a"); got != "3" {
			t.Errorf("a = %s after the stream broke, want 3", got)
		}
	})
}

func TestReplicaResetsOnNewStoreID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := newSource(t)
		for i := range 10 {
			write(t, old, fmt.Sprint("old", i), "1", "n1")
		}
		w := &fakeSource{store: old}
		r, _ := replicate(t, "", w)
		<-r.SyncedC()
		reformed := state.New()
		reformed.ApplyEntry(1, &logv1.Entry{Epoch: "e2"})
		write(t, reformed, "a", "1", "n1")
		w.setStore(reformed)
		r.Reconnect()
		synctest.Wait()
		if rows := r.Store().List("Pod", "", ""); len(rows) != 1 || rows[0].Key.Name != "a" {
			t.Errorf("got %d rows, want only a from the new store", len(rows))
		}
		if r.Store().Index() != reformed.Index() || r.Store().StoreID() != "e2" {
			t.Errorf("replica is at index %d with store ID %q, want those of the new store", r.Store().Index(), r.Store().StoreID())
		}
	})
}

func TestReplicaBacksOffWithoutSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &fakeSource{}
		r, _ := replicate(t, "", w)
		time.Sleep(10 * time.Minute)
		if n := w.numCalls(); n > 400 || n < 100 {
			t.Errorf("%d attempts in ten minutes, want one every 2.5 to 5 s", n)
		}
		if r.Synced() || !r.Contact().IsZero() {
			t.Error("replica reports contact without a source")
		}
		s := newSource(t)
		write(t, s, "a", "1", "n1")
		w.setStore(s)
		r.Reconnect()
		synctest.Wait()
		if !r.Synced() || body(r.Store(), "a") != "1" {
			t.Error("Reconnect did not reconnect immediately")
		}
		time.Sleep(time.Minute)
		if r.Contact() != time.Now() {
			t.Error("Contact is not the current time while the stream is open")
		}
		w.setStore(nil)
		w.cut()
		synctest.Wait()
		lost := time.Now()
		time.Sleep(time.Minute)
		if got := r.Contact(); got != lost {
			t.Errorf("Contact = %v, want %v, when the stream was lost", got, lost)
		}
	})
}

func TestReplicaPersists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "replica")
		s := newSource(t)
		write(t, s, "a", "1", "n1")
		r, stop := replicate(t, path, &fakeSource{store: s})
		<-r.SyncedC()
		write(t, s, "a", "2", "n1")
		synctest.Wait()
		stop()

		w := &fakeSource{}
		r, stop = replicate(t, path, w)
		if got := body(r.Store(), "a"); got != "2" || r.Synced() {
			t.Errorf("without a source: a = %s, Synced() = %v; want 2, false", got, r.Synced())
		}
		write(t, s, "b", "1", "n1")
		w.setStore(s)
		r.Reconnect()
		synctest.Wait()
		if got := w.firstSince(); got != s.Index()-1 || body(r.Store(), "b") != "1" {
			t.Errorf("resumed from %d, want %d; b = %s, want 1", got, s.Index()-1, body(r.Store(), "b"))
		}
		stop()

		// With different selectors, the replica cannot resume from the old index, but it still
		// loads the rows.
		other := NewReplica(ReplicaConfig{Path: path, Selectors: []state.Selector{{Kind: "Pod"}}, Source: w.source})
		if other.resume || body(other.Store(), "b") != "1" {
			t.Errorf("with other selectors: resume = %v, b = %s; want false, 1", other.resume, body(other.Store(), "b"))
		}
	})
}

func TestReplicaWriteRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "replica")
		s := newSource(t)
		r, _ := replicate(t, path, &fakeSource{store: s})
		<-r.SyncedC()
		writes := 0
		var last os.FileInfo
		poll := func() {
			synctest.Wait()
			info, err := os.Stat(path)
			if err == nil && (last == nil || !os.SameFile(info, last)) {
				writes++
				last = info
			}
		}
		poll()
		writes = 0
		for i := range 100 { // 10 s of changes
			write(t, s, "a", fmt.Sprint(i), "n1")
			time.Sleep(100 * time.Millisecond)
			poll()
		}
		if writes < 5 || writes > 12 {
			t.Errorf("%d writes in 10 s of changes, want one per second", writes)
		}
		time.Sleep(5 * time.Second)
		poll()
		writes = 0
		for range 100 {
			write(t, s, "b", "1", "n2") // not selected
			time.Sleep(time.Minute)
			poll()
		}
		if writes != 0 {
			t.Errorf("got %d writes while nothing changed, want 0", writes)
		}
	})
}

func TestReplicaIgnoresCorruptFile(t *testing.T) {
	s := newSource(t)
	write(t, s, "a", "1", "n1")
	f := newReplicaFile(filepath.Join(t.TempDir(), "replica"), nil)
	if err := f.write(s); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(f.path)
	if err != nil {
		t.Fatal(err)
	}
	for name, damaged := range map[string][]byte{
		"empty":        {},
		"truncated":    data[:len(data)/2],
		"wrong header": append([]byte("something else 1 00000000\n"), data...),
		"flipped":      append(append([]byte{}, data[:len(data)-3]...), data[len(data)-3]^1, 0, 0),
	} {
		t.Run(name, func(t *testing.T) {
			if err := os.WriteFile(f.path, damaged, 0o600); err != nil {
				t.Fatal(err)
			}
			r := NewReplica(ReplicaConfig{Path: f.path})
			if r.resume || r.Store().Index() != 0 || len(r.Store().List("Pod", "", "")) != 0 {
				t.Errorf("loaded data from a corrupt file: index %d", r.Store().Index())
			}
		})
	}
}

func TestReplicaFollowsFailover(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		n1, _, _ := c.startThree()
		r := NewReplica(ReplicaConfig{
			Selectors: []state.Selector{{Kind: "Pod"}},
			Source: func(context.Context) (Source, error) {
				for _, n := range c.nodes {
					if n.IsLeader() {
						return n.Store(), nil
					}
				}
				return nil, errors.New("no leader")
			},
		})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- r.Run(ctx) }()
		c.commit(n1, put("a", "1", -1))
		<-r.SyncedC()
		c.cut(n1)
		next := c.leader(n1)
		r.Reconnect()
		c.commit(next, put("a", "2", -1))
		c.within(time.Second, "the replica to catch up", func() bool { return body(r.Store(), "a") == "2" })
		cancel()
		<-done
	})
}

func TestReplicaSyncedWithLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &fakeSource{store: state.New()}
		useLeader := false
		r := NewReplica(ReplicaConfig{Selectors: []state.Selector{{Kind: state.AllKinds}}, Source: func(ctx context.Context) (Source, error) {
			source, err := w.source(ctx)
			if useLeader {
				source = LeaderSource{source}
			}
			return source, err
		}})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- r.Run(ctx) }()
		synctest.Wait()
		if !r.Synced() || r.SyncedWithLeader() {
			t.Errorf("following a voter: Synced = %t, SyncedWithLeader = %t; want true, false", r.Synced(), r.SyncedWithLeader())
		}
		useLeader = true
		r.Reconnect()
		time.Sleep(time.Second)
		if !r.SyncedWithLeader() {
			t.Error("following the leader: SyncedWithLeader = false, want true")
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestLargeReplicaIsWrittenLessOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "replica")
		s := newSource(t)
		for i := range 1000 {
			write(t, s, fmt.Sprint(i), "", "n1")
		}
		r, _ := replicate(t, path, &fakeSource{store: s})
		<-r.SyncedC()
		synctest.Wait()
		first, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		write(t, s, "a", "", "n1")
		for _, wantSame := range []bool{true, false} {
			time.Sleep(maxRowInterval * 2 / 3)
			if now, err := os.Stat(path); err != nil || os.SameFile(first, now) != wantSame {
				t.Errorf("file unchanged = %t, want %t (%v)", !wantSame, wantSame, err)
			}
		}
	})
}

func TestReplicaSavesOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "replica")
		s := newSource(t)
		write(t, s, "a", "1", "n1")
		r, _ := replicate(t, path, &fakeSource{store: s})
		synctest.Wait()
		write(t, s, "a", "2", "n1")
		synctest.Wait()

		if err := r.Save(); err != nil {
			t.Fatal(err)
		}
		if got := body(NewReplica(ReplicaConfig{Path: path}).Store(), "a"); got != "2" {
			t.Errorf("the file has a = %s, want 2", got)
		}
	})
}

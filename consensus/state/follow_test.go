package state

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// batchSummary is a Batch in a form that tests can compare.
type batchSummary struct {
	Index         uint64
	Reset, More   bool
	Puts, Deletes []string
}

func summarize(b Batch) batchSummary {
	t := batchSummary{Index: b.Index, Reset: b.Reset, More: b.More}
	if len(b.Puts) > 0 {
		t.Puts = keys(b.Puts)
	}
	for _, key := range b.Deletes {
		t.Deletes = append(t.Deletes, key.String())
	}
	return t
}

// listen follows s in the background. The returned function returns the batches received since its
// last call. listen must be called in a synctest bubble.
func listen(t *testing.T, s *Store, since uint64, epoch string, selectors ...Selector) func() []batchSummary {
	ctx, stop := context.WithCancel(t.Context())
	var received []batchSummary
	done := make(chan struct{})
	go func() {
		defer close(done)
		for b, err := range s.Follow(ctx, since, epoch, selectors) {
			if err != nil {
				return
			}
			received = append(received, summarize(b))
		}
	}()
	t.Cleanup(func() { stop(); <-done })
	return func() []batchSummary {
		synctest.Wait()
		h := received
		received = nil
		return h
	}
}

func expect(t *testing.T, what string, got []batchSummary, want ...batchSummary) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func TestFollowSelectorTransitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := checked(t)
		_ = s.Apply(1, txn(put(pod("a"), "", "node=n1"), put(pod("b"), "", "node=n2")))
		received := listen(t, s, 0, "", Selector{Kind: "Pod", Index: "node=n1"})
		expect(t, "snapshot", received(), batchSummary{Index: 1, Reset: true, Puts: []string{"Pod default/a"}})

		_ = s.Apply(2, txn(put(pod("b"), "", "node=n1")))
		expect(t, "row starts to match", received(), batchSummary{Index: 2, Puts: []string{"Pod default/b"}})
		_ = s.Apply(3, txn(put(pod("a"), "", "node=n2")))
		expect(t, "row stops matching", received(), batchSummary{Index: 3, Deletes: []string{"Pod default/a"}})
		_ = s.Apply(4, txn(put(pod("a"), "2", "node=n2")))
		expect(t, "unrelated row", received())
		_ = s.Apply(5, txn(del(pod("b"))))
		expect(t, "row deleted", received(), batchSummary{Index: 5, Deletes: []string{"Pod default/b"}})
	})
}

func TestFollowResumesOrResets(t *testing.T) {
	entries := func(t *testing.T) *Store {
		s := checked(t)
		s.ApplyEntry(1, &logv1.Entry{Epoch: "e", Txns: []*logv1.Txn{txn(put(pod("a"), "1"))}})
		_ = s.Apply(2, txn(put(pod("b"), "1")))
		_ = s.Apply(3, txn(put(pod("a"), "2")))
		_ = s.Apply(4, txn(del(pod("b"))))
		return s
	}
	tests := map[string]struct {
		since uint64
		epoch string
		want  batchSummary
	}{
		"nothing missed":                     {4, "e", batchSummary{Index: 4}},
		"some missed":                        {2, "e", batchSummary{Index: 4, Puts: []string{"Pod default/a"}, Deletes: []string{"Pod default/b"}}},
		"row created and deleted in between": {1, "e", batchSummary{Index: 4, Puts: []string{"Pod default/a"}}},
		"new follower":                       {0, "", batchSummary{Index: 4, Reset: true, Puts: []string{"Pod default/a"}}},
		"different store ID":                 {4, "other", batchSummary{Index: 4, Reset: true, Puts: []string{"Pod default/a"}}},
		"no store ID":                        {4, "", batchSummary{Index: 4, Reset: true, Puts: []string{"Pod default/a"}}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				received := listen(t, entries(t), tt.since, tt.epoch, Selector{Kind: "Pod"})
				expect(t, "first step", received(), tt.want)
			})
		})
	}
}

func TestFollowWaitsForLaggingStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := checked(t)
		_ = s.Apply(1, txn(put(pod("a"), "1")))
		received := listen(t, s, 3, "", Selector{Kind: "Pod"})
		expect(t, "at index 1", received())
		_ = s.Apply(2, txn(put(pod("b"), "1")))
		expect(t, "at index 2", received())
		_ = s.Apply(3, txn(put(pod("c"), "1")))
		expect(t, "at index 3", received(), batchSummary{Index: 3})
		_ = s.Apply(4, txn(put(pod("d"), "1")))
		expect(t, "at index 4", received(), batchSummary{Index: 4, Puts: []string{"Pod default/d"}})
	})
}

func TestFollowResetsAfterRingOverflow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := checked(t, RingBytes(4<<10))
		for i := range uint64(100) {
			_ = s.Apply(i+1, txn(put(pod("a"), strings.Repeat("x", 100))))
		}
		received := listen(t, s, 3, "", Selector{Kind: "Pod"})
		expect(t, "far behind", received(), batchSummary{Index: 100, Reset: true, Puts: []string{"Pod default/a"}})
		received = listen(t, s, 95, "", Selector{Kind: "Pod"})
		expect(t, "slightly behind", received(), batchSummary{Index: 100, Puts: []string{"Pod default/a"}})
	})
}

func TestFollowAdvancesPastUnrelatedChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := checked(t, RingBytes(4<<10))
		received := listen(t, s, 0, "", Selector{Kind: "Node"})
		received()
		var last uint64
		for i := range uint64(200) {
			_ = s.Apply(i+1, txn(put(pod("a"), strings.Repeat("x", 100))))
			for _, b := range received() {
				if b.Reset || len(b.Puts) > 0 {
					t.Fatalf("got %+v, want empty steps", b)
				}
				last = b.Index
			}
		}
		if last < 180 {
			t.Errorf("last index sent = %d of 200; resuming from there would need a reset", last)
		}
	})
}

func TestRestoreAndNewStoreIDResetStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := checked(t)
		_ = s.Apply(1, txn(put(pod("a"), "1")))
		saved := dump(t, s)
		_ = s.Apply(2, txn(put(pod("b"), "1")))
		received := listen(t, s, 0, "", Selector{Kind: "Pod"})
		watch := s.Changed(Selector{Kind: "Job"})
		defer watch.Close()
		received()
		if err := s.Restore(bytes.NewReader(saved)); err != nil {
			t.Fatal(err)
		}
		expect(t, "after restore", received(), batchSummary{Index: 1, Reset: true, Puts: []string{"Pod default/a"}})
		select {
		case <-watch.C():
		default:
			t.Error("watch was not signaled by a restore")
		}
		s.ApplyEntry(2, &logv1.Entry{Epoch: "new"})
		expect(t, "after a new store ID", received(), batchSummary{Index: 2, Reset: true, Puts: []string{"Pod default/a"}})
	})
}

func TestFollowSplitsSnapshots(t *testing.T) {
	s := checked(t)
	body := strings.Repeat("x", 100<<10)
	for i := range uint64(10) {
		_ = s.Apply(i+1, txn(put(pod(fmt.Sprint("p", i)), body)))
	}
	_ = s.Apply(11, txn(put(pod("big"), strings.Repeat("x", 1<<20))))
	rows := 0
	parts := 0
	for b, err := range s.Follow(t.Context(), 0, "", []Selector{{Kind: "Pod"}}) {
		if err != nil {
			t.Fatal(err)
		}
		size := 0
		for _, row := range b.Puts {
			size += len(row.Body)
		}
		if size > partBytes && len(b.Puts) > 1 {
			t.Errorf("part has %d bytes, want at most %d", size, partBytes)
		}
		if b.Reset != (parts == 0) {
			t.Errorf("part %d has Reset = %v, want it set only on the first part", parts, b.Reset)
		}
		parts++
		rows += len(b.Puts)
		if !b.More {
			break
		}
	}
	if rows != 11 || parts < 5 {
		t.Errorf("%d rows in %d parts, want 11 in at least 5", rows, parts)
	}
	replica := New()
	catchUp(t, replica, s, Selector{Kind: "Pod"})
	if !bytes.Equal(dump(t, replica), dump(t, s)) {
		t.Error("store built from the parts differs from the source")
	}
}

func TestFollowReturnsContextCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cause := errors.New("test cause")
		ctx, cancel := context.WithCancelCause(t.Context())
		s := New()
		end := make(chan error, 1)
		done := make(chan struct{})
		go func() {
			defer close(done)
			for _, err := range s.Follow(ctx, 0, "", []Selector{{Kind: "Pod"}}) {
				if err != nil {
					end <- err
				}
			}
		}()
		synctest.Wait()
		cancel(cause)
		if err := <-end; !errors.Is(err, cause) {
			t.Errorf("stream ended with %v, want %v", err, cause)
		}
		<-done
		if len(s.watches) != 0 {
			t.Errorf("%d kinds are still watched, want 0", len(s.watches))
		}
	})
}

func TestWatchSelectors(t *testing.T) {
	tests := map[string]struct {
		sels []Selector
		txn  *logv1.Txn
		want bool
	}{
		"kind":                        {[]Selector{{Kind: "Pod"}}, txn(put(pod("b"), "")), true},
		"other kind":                  {[]Selector{{Kind: "Node"}}, txn(put(pod("b"), "")), false},
		"wildcard kind":               {[]Selector{{Kind: AllKinds}}, txn(put(pod("b"), "")), true},
		"namespace":                   {[]Selector{{Kind: "Pod", Namespace: "default"}}, txn(put(pod("b"), "")), true},
		"other namespace":             {[]Selector{{Kind: "Pod", Namespace: "other"}}, txn(put(pod("b"), "")), false},
		"index":                       {[]Selector{{Kind: "Pod", Index: "node=n2"}}, txn(put(pod("b"), "", "node=n2")), true},
		"other index":                 {[]Selector{{Kind: "Pod", Index: "node=n2"}}, txn(put(pod("b"), "", "node=n1")), false},
		"old index of an updated row": {[]Selector{{Kind: "Pod", Index: "node=n1"}}, txn(put(pod("a"), "", "node=n2")), true},
		"index of a deleted row":      {[]Selector{{Kind: "Pod", Index: "node=n1"}}, txn(del(pod("a"))), true},
		"index in a namespace":        {[]Selector{{Kind: "Pod", Namespace: "default", Index: "node=n1"}}, txn(del(pod("a"))), true},
		"index in another namespace":  {[]Selector{{Kind: "Pod", Namespace: "other", Index: "node=n1"}}, txn(del(pod("a"))), false},
		"second selector":             {[]Selector{{Kind: "Node"}, {Kind: "Pod"}}, txn(del(pod("a"))), true},
		"nothing deleted":             {[]Selector{{Kind: "Pod"}}, txn(del(pod("b"))), false},
		"rejected transaction":        {[]Selector{{Kind: "Pod"}}, txn(at(9, put(pod("a"), ""))), false},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			s := checked(t)
			_ = s.Apply(1, txn(put(pod("a"), "", "node=n1")))
			w := s.Changed(tt.sels...)
			_ = s.Apply(2, tt.txn)
			if got := len(w.C()) == 1; got != tt.want {
				t.Errorf("woken: %v, want %v", got, tt.want)
			}

			w.Close()
			if len(s.watches) != 0 {
				t.Errorf("%d kinds are still watched, want 0", len(s.watches))
			}
		})
	}
}

func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New()
		reached := make(chan error, 3)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { reached <- s.Wait(t.Context(), 2) }()
		go func() { reached <- s.Wait(ctx, 9) }()
		_ = s.Apply(1, txn())
		synctest.Wait()
		if len(reached) != 0 {
			t.Fatal("Wait returned before its index was applied")
		}
		_ = s.Apply(2, txn())
		if err := <-reached; err != nil {
			t.Error(err)
		}
		s.ApplyEntry(3, &logv1.Entry{Epoch: "new"}) // must not end the other wait
		synctest.Wait()
		if len(reached) != 0 {
			t.Fatal("Wait returned before its index was applied")
		}
		cancel()
		if err := <-reached; !errors.Is(err, context.Canceled) {
			t.Errorf("Wait = %v, want context.Canceled", err)
		}
		if len(s.waits) != 0 {
			t.Errorf("%d waiters remain, want 0", len(s.waits))
		}
	})
}

// A follower that lost its position may be reset by a source with a lower index. Streams that read
// from that follower's store must then be reset too.
func TestApplyBatchWithLowerIndexResetsFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := checked(t)
		s.ApplyBatch(Batch{Index: 10, StoreID: "e", Reset: true, Puts: []*Row{{Key: pod("a"), Version: 10}}})
		received := listen(t, s, 0, "", Selector{Kind: "Pod"})
		expect(t, "before", received(), batchSummary{Index: 10, Reset: true, Puts: []string{"Pod default/a"}})
		s.ApplyBatch(Batch{Index: 5, StoreID: "e", Reset: true, Puts: []*Row{{Key: pod("b"), Version: 5}}})
		expect(t, "after", received(), batchSummary{Index: 5, Reset: true, Puts: []string{"Pod default/b"}})
	})
}

func TestFollowLate(t *testing.T) {
	s := checked(t)
	apply := func(index uint64, key Key) {
		t.Helper()
		if err := s.Apply(index, txn(put(key, "{}"))); err != nil {
			t.Fatal(err)
		}
	}
	node := func(name string) Key { return Key{Kind: "Node", Name: name} }
	apply(1, pod("a"))
	called := make(chan struct{}, 8)
	due := make(chan time.Time)
	late := func() <-chan time.Time {
		called <- struct{}{}
		return due
	}
	batches := make(chan Batch)
	go func() {
		for b, err := range s.FollowLate(t.Context(), 0, "", []Selector{{Kind: "Pod"}, {Kind: "Node", Late: true}}, late) {
			if err != nil {
				return
			}
			batches <- b
		}
	}()
	<-batches // the snapshot
	apply(2, node("n1"))
	<-called
	select {
	case b := <-batches:
		t.Fatalf("late change was sent immediately: %v", b)
	default:
	}
	apply(3, pod("b"))
	if b := <-batches; b.Index != 3 || len(b.Puts) != 2 {
		t.Errorf("with the next change: index %d and %d rows, want 3 and 2", b.Index, len(b.Puts))
	}
	apply(4, node("n2"))
	<-called
	due <- time.Time{}
	if b := <-batches; b.Index != 4 || len(b.Puts) != 1 {
		t.Errorf("after the delay: index %d and %d rows, want 4 and 1", b.Index, len(b.Puts))
	}
}

func TestLateChangesSignalOncePerRead(t *testing.T) {
	s := checked(t)
	w := s.watch([]Selector{{Kind: "Node", Late: true}}, true)
	defer w.Close()
	signals := func(index uint64) bool {
		t.Helper()
		if err := s.Apply(index, txn(put(Key{Kind: "Node", Name: fmt.Sprint("n", index)}, "{}"))); err != nil {
			t.Fatal(err)
		}
		select {
		case <-w.late:
			return true
		default:
			return false
		}
	}

	if !signals(1) {
		t.Error("the first change was not signaled")
	}
	if signals(2) {
		t.Error("a change was signaled while an earlier one was unread")
	}
	w.take()
	if !signals(3) {
		t.Error("the first change after a read was not signaled")
	}
}

func TestLapIsLateForLateSelectors(t *testing.T) {
	s := checked(t)
	late := s.watch([]Selector{{Kind: "Service"}, {Kind: "Node", Late: true}}, true)
	defer late.Close()
	regular := s.watch([]Selector{{Kind: "Node"}}, true)
	defer regular.Close()
	if err := s.Apply(1, txn(put(pod("a"), "{}"))); err != nil {
		t.Fatal(err)
	}

	s.Forget(2)
	if len(late.c) != 0 || len(late.late) != 1 {
		t.Errorf("with a Late selector: got %d regular and %d late signals, want 0 and 1", len(late.c), len(late.late))
	}
	if len(regular.c) != 1 {
		t.Error("a watch without a Late selector was not signaled")
	}
}

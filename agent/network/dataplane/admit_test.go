package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"runtime"
	"sync"
	"syscall"
	"testing"

	"github.com/skein-dev/skein/agent/network/dataplane/dataplanetest"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func TestAdmitBatchesTableUpdates(t *testing.T) {
	w := newFixture(t)
	<-w.dp.ready
	const n = 50
	runBatch := func(fn func(i int) error) int {
		w.dp.mu.Lock() // simulate an update in progress
		before := w.table.Changes()
		var wg sync.WaitGroup
		for i := range n {
			wg.Go(func() {
				if err := fn(i); err != nil {
					t.Error(err)
				}
			})
		}
		for waiting := 0; waiting < n; runtime.Gosched() {
			w.dp.pending.mu.Lock()
			waiting = len(w.dp.pending.list)
			w.dp.pending.mu.Unlock()
		}
		w.dp.mu.Unlock()
		wg.Wait()
		return w.table.Changes() - before
	}
	changes := runBatch(func(i int) error {
		return w.dp.Admit(t.Context(), pod(fmt.Sprint(i), nil), netip.AddrFrom4([4]byte{10, 64, 0, byte(i + 1)}))
	})
	if localPods := len(w.table.Config().LocalPods); localPods != n || changes != 1 {
		t.Errorf("got %d table updates and %d local Pods, want 1 update and %d Pods", changes, localPods, n)
	}
	changes = runBatch(func(i int) error { return w.dp.Dismiss(t.Context(), fmt.Sprint(i)) })
	if localPods := len(w.table.Config().LocalPods); localPods != 0 || changes != 1 {
		t.Errorf("got %d table updates and %d local Pods, want 1 update and no Pods", changes, localPods)
	}
}

// A brokenTable rejects changes while broken is set.
type brokenTable struct {
	dataplanetest.Table
	broken bool
}

func (b *brokenTable) Apply(ctx context.Context, change loadbalancer.Change) error {
	if b.broken {
		return syscall.ENOBUFS
	}
	return b.Table.Apply(ctx, change)
}

func TestAdmitRollsBackOnTableError(t *testing.T) {
	table := &brokenTable{}
	replica := &fixture{store: state.New()}
	dp := New(Config{Node: "n1", Replica: replica, Names: &dataplanetest.Names{}, Table: table, Logger: slog.New(slog.DiscardHandler)})
	dp.initialized = true
	close(dp.ready)
	admit := func() error { return dp.Admit(t.Context(), pod("a", nil), netip.MustParseAddr("10.64.0.1")) }
	dismiss := func() error { return dp.Dismiss(t.Context(), "a") }
	for _, step := range []struct {
		do        func() error
		localPods int // local Pods after the step
	}{{admit, 1}, {dismiss, 0}} {
		table.broken = true
		if err := step.do(); !errors.Is(err, syscall.ENOBUFS) {
			t.Errorf("got error %v, want ENOBUFS", err)
		}
		table.broken = false
		if err := step.do(); err != nil || len(table.Config().LocalPods) != step.localPods {
			t.Errorf("retry: got Pods %v and error %v, want %d Pods", table.Config().LocalPods, err, step.localPods)
		}
	}
}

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

	"github.com/skein-dev/skein/agent/dataplane/dataplanetest"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func TestManyPodsTakeOneChangeOfTheTable(t *testing.T) {
	w := newWorld(t)
	<-w.traffic.ready
	const n = 50
	all := func(each func(i int) error) int {
		w.traffic.mu.Lock() // as a change that is under way does
		before := w.table.Changes()
		var going sync.WaitGroup
		for i := range n {
			going.Go(func() {
				if err := each(i); err != nil {
					t.Error(err)
				}
			})
		}
		for waiting := 0; waiting < n; runtime.Gosched() {
			w.traffic.waiting.mu.Lock()
			waiting = len(w.traffic.waiting.list)
			w.traffic.waiting.mu.Unlock()
		}
		w.traffic.mu.Unlock()
		going.Wait()
		return w.table.Changes() - before
	}
	changes := all(func(i int) error {
		return w.traffic.Admit(t.Context(), pod(fmt.Sprint(i), nil), netip.AddrFrom4([4]byte{10, 64, 0, byte(i + 1)}))
	})
	if here := len(w.table.Config().Here); here != n || changes != 1 {
		t.Errorf("after %d changes %d Pods are here, want %d after one", changes, here, n)
	}
	changes = all(func(i int) error { return w.traffic.Dismiss(t.Context(), fmt.Sprint(i)) })
	if here := len(w.table.Config().Here); here != 0 || changes != 1 {
		t.Errorf("after %d changes %d Pods are here, want none after one", changes, here)
	}
}

// A brokenTable refuses changes while it is told to.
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

func TestAPodIsOnTheNetworkOnlyOnceTheTableSaysSo(t *testing.T) {
	table := &brokenTable{}
	traffic := New(Config{Node: "n1", Names: &dataplanetest.Names{}, Table: table, Logger: slog.New(slog.DiscardHandler)})
	traffic.begun = true
	close(traffic.ready)
	admit := func() error { return traffic.Admit(t.Context(), pod("a", nil), netip.MustParseAddr("10.64.0.1")) }
	dismiss := func() error { return traffic.Dismiss(t.Context(), "a") }
	for _, step := range []struct {
		do   func() error
		here int // afterwards
	}{{admit, 1}, {dismiss, 0}} {
		table.broken = true
		if err := step.do(); !errors.Is(err, syscall.ENOBUFS) {
			t.Errorf("the kernel refuses, and the answer is %v", err)
		}
		table.broken = false
		if err := step.do(); err != nil || len(table.Config().Here) != step.here {
			t.Errorf("the second try leaves %v there, %v: want %d", table.Config().Here, err, step.here)
		}
	}
}

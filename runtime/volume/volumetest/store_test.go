package volumetest

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// testNode is one node in a test.
type testNode struct {
	*Replicator
	t *testing.T
}

func newTestNode(t *testing.T) *testNode {
	return &testNode{&Replicator{Store: NewStore(time.Now, nil), Alive: func() error { return nil }}, t}
}

// mount mounts the volume at the given generation in a Pod.
func (s *testNode) mount(pod string, generation int64, fresh bool) error {
	_, err := s.Persistent(s.t.Context(), pod, "main.0", 0, volume.Persistent{ID: "v", Generation: generation, New: fresh}, "")
	return err
}

// write makes a Pod write the numbers up to until.
func (s *testNode) write(pod string, until int64) {
	for n := int64(0); n < until; {
		s.Write(pod, func(_ string, _ int64, current Data) int64 {
			n = current.Last() + 1
			return n
		})
	}
}

// copyTo replicates the volume to another node.
func (s *testNode) copyTo(other *testNode, generation int64) error {
	sendEnd, recvEnd := net.Pipe()
	done := make(chan error, 1)
	go func() {
		_, err := other.Receive(s.t.Context(), recvEnd, replication.Target{ID: "v", Generation: generation})
		_ = recvEnd.Close()
		done <- err
	}()
	_, err := s.Send(s.t.Context(), []io.ReadWriteCloser{sendEnd}, replication.Group{Members: []replication.Member{{ID: "v", Generation: generation}}, Freeze: func(ctx context.Context, work func(context.Context) error) error { return work(ctx) }})
	if got := <-done; (got == nil) != (err == nil) {
		s.t.Errorf("sender got %v, but receiver got %v", err, got)
	}
	return err
}

func (s *testNode) wantData(want ...Range) {
	s.t.Helper()
	if got, _ := s.Has("v"); !slices.Equal(got, want) {
		s.t.Errorf("data = %v, want %v", got, want)
	}
}

func TestFailoverRejectsEarlierOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newTestNode(t), newTestNode(t)
		if err := a.mount("one", 1, false); !errors.Is(err, volume.ErrNoData) {
			t.Errorf("mount of a missing volume = %v, want ErrNoData", err)
		}
		if err := a.mount("one", 1, true); err != nil {
			t.Fatal(err)
		}
		a.write("one", 5)
		if err := a.copyTo(b, 1); err != nil {
			t.Fatal(err)
		}
		a.write("one", 8)
		if err := b.mount("two", 2, true); err != nil {
			t.Fatal(err)
		}
		b.wantData(Range{1, 5})
		if err := a.copyTo(b, 1); !errors.Is(err, replication.ErrOwned) {
			t.Errorf("transfer from the earlier owner = %v, want ErrOwned", err)
		}
		if err := a.Yield(t.Context(), "v", 2); err == nil {
			t.Error("Yield succeeded while the volume was mounted")
		}
		a.Reboot()
		if err := a.Yield(t.Context(), "v", 2); err != nil {
			t.Fatal(err)
		}
		a.wantData()
		if quarantined, _ := a.ListQuarantined(); len(quarantined) != 1 || quarantined[0].Generation != 1 {
			t.Errorf("quarantined = %+v, want generation 1", quarantined)
		}
		if err := b.copyTo(a, 2); err != nil {
			t.Fatal(err)
		}
		if err := a.mount("three", 2, true); !errors.Is(err, volume.ErrNoData) {
			t.Errorf("mount of a replica without promotion = %v, want ErrNoData", err)
		}
	})
}

func TestMovedVolumeBecomesReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newTestNode(t), newTestNode(t)
		if err := a.mount("one", 1, true); err != nil {
			t.Fatal(err)
		}
		a.write("one", 3)
		if err := a.Release("one", "main.0"); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(a.copyTo(b, 1), a.Moved("v", 1, time.Now()), b.mount("two", 2, false), a.Yield(t.Context(), "v", 2)); err != nil {
			t.Fatal(err)
		}
		b.write("two", 4)
		if copies, _ := a.Replicas(); len(copies) != 1 || copies[0].Generation != 1 {
			t.Errorf("replicas = %+v, want generation 1", copies)
		}
		if err := a.mount("three", 3, false); err != nil {
			t.Fatal(err)
		}
		a.wantData(Range{1, 3})
	})
}

func TestDataIsPrefixOf(t *testing.T) {
	d := Data{}.With(1).With(2).With(5)
	if d.String() != "[1-2 5-5]" || d.Len() != 3 || d.Last() != 5 {
		t.Errorf("%v: Len = %d, Last = %d; want 3 and 5", d, d.Len(), d.Last())
	}
	for _, c := range []struct {
		first Data
		want  bool
	}{{nil, true}, {Data{{1, 2}}, true}, {d, true}, {Data{{1, 3}}, false}, {Data{{1, 1}, {5, 5}}, false}, {d.With(6), false}} {
		if got := c.first.IsPrefixOf(d); got != c.want {
			t.Errorf("%v.IsPrefixOf(%v) = %t, want %t", c.first, d, got, c.want)
		}
	}
}

func TestFailoverToFormerOwnerBeforeYield(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newTestNode(t)
		if err := a.mount("one", 1, true); err != nil {
			t.Fatal(err)
		}
		a.write("one", 3)
		if err := errors.Join(a.Release("one", "main.0"), a.Moved("v", 1, time.Now()), a.mount("three", 3, false)); err != nil {
			t.Fatal(err)
		}
		a.wantData(Range{1, 3})
	})
}

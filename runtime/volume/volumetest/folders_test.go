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

// A side is one machine of a test.
type side struct {
	*Replicator
	t *testing.T
}

func newSide(t *testing.T) *side {
	return &side{&Replicator{Folders: NewFolders(time.Now, nil), Alive: func() error { return nil }}, t}
}

// mount has a Pod use the volume of a generation.
func (s *side) mount(pod string, generation int64, fresh bool) error { //nolint:revive // a fact of the volume
	_, err := s.Persistent(s.t.Context(), pod, "main.0", 0, volume.Persistent{ID: "v", Generation: generation, New: fresh}, "")
	return err
}

// write has a Pod write the numbers up to one.
func (s *side) write(pod string, until int64) {
	for n := int64(0); n < until; {
		s.Write(pod, func(_ string, _ int64, had Data) int64 {
			n = had.Last() + 1
			return n
		})
	}
}

// copyTo sends the volume to another machine.
func (s *side) copyTo(other *side, generation int64) error {
	here, there := net.Pipe()
	done := make(chan error, 1)
	go func() {
		_, err := other.Receive(s.t.Context(), there, replication.Target{ID: "v", Generation: generation})
		_ = there.Close()
		done <- err
	}()
	_, err := s.Send(s.t.Context(), []io.ReadWriteCloser{here}, replication.Group{Members: []replication.Member{{ID: "v", Generation: generation}}, Freeze: func(ctx context.Context, work func(context.Context) error) error { return work(ctx) }})
	if got := <-done; (got == nil) != (err == nil) {
		s.t.Errorf("who sends says %v, who receives %v", err, got)
	}
	return err
}

func (s *side) has(want ...Range) {
	s.t.Helper()
	if got, _ := s.Has("v"); !slices.Equal(got, want) {
		s.t.Errorf("it has %v, want %v", got, want)
	}
}

func TestAVolumeGoesOnFromItsCopyAndNeverBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newSide(t), newSide(t)
		if err := a.mount("one", 1, false); !errors.Is(err, volume.ErrNoData) {
			t.Errorf("mounting what is not there: %v", err)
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
		b.has(Range{1, 5})
		if err := a.copyTo(b, 1); !errors.Is(err, replication.ErrOwned) {
			t.Errorf("the earlier owner sends: %v", err)
		}
		if err := a.Yield(t.Context(), "v", 2); err == nil {
			t.Error("a volume gives way while a container has it")
		}
		a.Reboot()
		if err := a.Yield(t.Context(), "v", 2); err != nil {
			t.Fatal(err)
		}
		a.has()
		if left, _ := a.Asides(); len(left) != 1 || left[0].Generation != 1 {
			t.Errorf("set aside: %+v", left)
		}
		if err := b.copyTo(a, 2); err != nil {
			t.Fatal(err)
		}
		if err := a.mount("three", 2, true); !errors.Is(err, volume.ErrNoData) {
			t.Errorf("mounting a copy as if it were the volume: %v", err)
		}
	})
}

func TestWhatHasMovedIsACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newSide(t), newSide(t)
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
		if copies, _ := a.Copies(); len(copies) != 1 || copies[0].Generation != 1 {
			t.Errorf("copies: %+v", copies)
		}
		if err := a.mount("three", 3, false); err != nil {
			t.Fatal(err)
		}
		a.has(Range{1, 3})
	})
}

func TestDataTellsWhatBeginsAlike(t *testing.T) {
	d := Data{}.With(1).With(2).With(5)
	if d.String() != "[1-2 5-5]" || d.Len() != 3 || d.Last() != 5 {
		t.Errorf("%v has %d, up to %d", d, d.Len(), d.Last())
	}
	for _, c := range []struct {
		first Data
		want  bool
	}{{nil, true}, {Data{{1, 2}}, true}, {d, true}, {Data{{1, 3}}, false}, {Data{{1, 1}, {5, 5}}, false}, {d.With(6), false}} {
		if got := c.first.Begins(d); got != c.want {
			t.Errorf("%v begins %v: %t", c.first, d, got)
		}
	}
}

package replication

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/skein-dev/skein/internal/testtier"
)

// A garden is a volume that changes at random, and all the moments that it had.
type garden struct {
	*gardener
	store   *Store
	moments []picture
}

func newGarden(t testing.TB, seed uint64) *garden {
	t.Helper()
	a := volumeWith(t, "v1", 1, nil)
	g := &garden{store: a, gardener: &gardener{t: t, dir: a.volume("v1", dataDir), rand: rand.New(rand.NewPCG(seed, 0))}}
	g.grow(40)
	return g
}

func (g *garden) grow(n int) {
	for range n {
		g.change()
	}
	g.moments = append(g.moments, look(g.t, g.dir))
}

// source changes the volume during the copy as well.
func (g *garden) source() single {
	return single{
		ID: "v1", Generation: 1,
		Progress: func(Progress) { g.grow(1) },
		Freeze: func(ctx context.Context, work func(context.Context) error) error {
			g.grow(3)
			defer g.grow(3)
			return work(ctx)
		},
	}
}

// has looks for the moment of the volume that a copy has.
func (g *garden) has(when string, dir string, since int) int {
	g.t.Helper()
	got := look(g.t, dir)
	for i := len(g.moments) - 1; i >= since; i-- {
		if g.moments[i].differs(got) == "" {
			return i
		}
	}
	g.t.Fatalf("%s: it is no moment of the volume since %d; beside the last one:\n%s", when, since, g.moments[len(g.moments)-1].differs(got))
	return 0
}

func TestACopyIsOneMomentOfAVolumeThatChangesMeanwhile(t *testing.T) {
	t.Parallel()
	for seed := range testtier.Size[uint64](1, 8, 32) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			g := newGarden(t, seed)
			b := Open(memoryDir(t))
			last := 0
			for n := range 6 {
				if _, err := b.copyOne(t.Context(), g.store, g.source()); err != nil {
					t.Fatal(err)
				}
				last = g.has(fmt.Sprintf("copy %d", n), b.copy("v1", dataDir), last)
				g.grow(g.rand.IntN(10))
			}
		})
	}
}

var errCrash = errors.New("crash")

// crashing copies, and has the receiver end without another word before its nth step. It
// returns false if there are not so many.
func (g *garden) crashing(b *Store, nth int) (crashed bool) {
	g.t.Helper()
	here, there := pipe()
	received := make(chan error, 1)
	b.step = func(string) {
		if nth--; nth < 0 {
			panic(errCrash)
		}
	}
	go func() {
		defer there.Close()
		defer func() {
			if r := recover(); r != nil {
				received <- errCrash
			}
		}()
		_, err := b.Receive(g.t.Context(), there, Target{ID: "v1", Generation: 1})
		received <- err
	}()
	_, sent := g.store.sendOne(g.t.Context(), here, g.source())
	err := <-received
	if errors.Is(err, errCrash) {
		return true
	}
	if err != nil || sent != nil {
		g.t.Fatal(err, sent)
	}
	return false
}

func TestACopyOutlivesACrashAtEachStep(t *testing.T) {
	t.Parallel()
	for seed := range testtier.Size[uint64](1, 4, 16) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			g := newGarden(t, seed)
			dir := memoryDir(t)
			last, whole := 0, false
			for nth := 0; ; nth += 1 + g.rand.IntN(1+nth/4) {
				crashed := g.crashing(Open(dir), nth)
				b := Open(dir) // as after a start of the agent
				c, err := b.finish(t.Context(), "v1")
				if err != nil {
					t.Fatal(err)
				}
				if c.Number > 0 {
					last, whole = g.has(fmt.Sprintf("a crash before step %d", nth), b.copy("v1", dataDir), last), true
				} else if whole {
					t.Fatalf("a crash before step %d: no copy is whole any more", nth)
				}
				if !crashed && c.Number > 2 {
					break
				}
				g.grow(g.rand.IntN(6))
			}
			if _, err := os.Stat(Open(dir).copy("v1", redoFile)); !os.IsNotExist(err) {
				t.Errorf("the redo is left: %v", err)
			}
		})
	}
}

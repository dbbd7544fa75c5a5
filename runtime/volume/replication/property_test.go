package replication

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

// randomVolume is a volume that changes randomly. It records each of its states.
type randomVolume struct {
	*mutator
	store  *Store
	states []treeState
}

func newRandomVolume(t testing.TB, seed uint64) *randomVolume {
	t.Helper()
	a := volumeWith(t, "v1", 1, nil)
	g := &randomVolume{store: a, mutator: &mutator{t: t, dir: a.volumePath("v1", dataDir), rand: rand.New(rand.NewPCG(seed, 0))}}
	g.mutate(40)
	return g
}

func (g *randomVolume) mutate(n int) {
	for range n {
		g.change()
	}
	g.states = append(g.states, describeTree(g.t, g.dir))
}

// source returns a group that keeps changing the volume during the transfer.
func (g *randomVolume) source() single {
	return single{
		ID: "v1", Generation: 1,
		Progress: func(Progress) { g.mutate(1) },
		Freeze: func(ctx context.Context, work func(context.Context) error) error {
			g.mutate(3)
			defer g.mutate(3)
			return work(ctx)
		},
	}
}

// findState returns the index of the latest recorded state, starting at since, that dir matches. It
// fails the test if there is none.
func (g *randomVolume) findState(when string, dir string, since int) int {
	g.t.Helper()
	got := describeTree(g.t, dir)
	for i := len(g.states) - 1; i >= since; i-- {
		if g.states[i].diff(got) == "" {
			return i
		}
	}
	g.t.Fatalf("%s: replica matches no state of the volume since %d; diff to the latest:\n%s", when, since, g.states[len(g.states)-1].diff(got))
	return 0
}

func TestReplicaOfChangingVolumeIsConsistent(t *testing.T) {
	t.Parallel()
	for seed := range testtier.Size[uint64](1, 8, 32) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			g := newRandomVolume(t, seed)
			b := Open(memoryDir(t))
			last := 0
			for n := range 6 {
				if _, err := b.copyOne(t.Context(), g.store, g.source()); err != nil {
					t.Fatal(err)
				}
				last = g.findState(fmt.Sprintf("copy %d", n), b.replicaPath("v1", dataDir), last)
				g.mutate(g.rand.IntN(10))
			}
		})
	}
}

var errCrash = errors.New("crash")

// replicateAndCrash replicates the volume and makes the receiver crash before its nth step. It
// returns false if the transfer has fewer steps.
func (g *randomVolume) replicateAndCrash(b *Store, nth int) (crashed bool) {
	g.t.Helper()
	sendEnd, recvEnd := pipe()
	received := make(chan error, 1)
	b.step = func(string) {
		nth--
		if nth < 0 {
			panic(errCrash)
		}
	}
	go func() {
		defer recvEnd.Close()
		defer func() {
			if r := recover(); r != nil {
				received <- errCrash
			}
		}()
		_, err := b.Receive(g.t.Context(), recvEnd, Target{ID: "v1", Generation: 1})
		received <- err
	}()
	_, sendErr := g.store.sendOne(g.t.Context(), sendEnd, g.source())
	err := <-received
	if errors.Is(err, errCrash) {
		return true
	}
	if err != nil || sendErr != nil {
		g.t.Fatal(err, sendErr)
	}
	return false
}

func TestReplicaSurvivesCrashAtEachStep(t *testing.T) {
	t.Parallel()
	for seed := range testtier.Size[uint64](1, 4, 16) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			g := newRandomVolume(t, seed)
			dir := memoryDir(t)
			last := 0
			complete := false
			for nth := 0; ; nth += 1 + g.rand.IntN(1+nth/4) {
				crashed := g.replicateAndCrash(Open(dir), nth)
				b := Open(dir) // as after an agent restart
				c, err := b.finish(t.Context(), "v1")
				if err != nil {
					t.Fatal(err)
				}
				if c.Number > 0 {
					last = g.findState(fmt.Sprintf("crash before step %d", nth), b.replicaPath("v1", dataDir), last)
					complete = true
				} else if complete {
					t.Fatalf("crash before step %d: the complete replica was lost", nth)
				}
				if !crashed && c.Number > 2 {
					break
				}
				g.mutate(g.rand.IntN(6))
			}
			if _, err := os.Stat(Open(dir).replicaPath("v1", redoFile)); !os.IsNotExist(err) {
				t.Errorf("redo file was not removed: %v", err)
			}
		})
	}
}

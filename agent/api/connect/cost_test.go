package connect_test

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/dev/testtier"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// deleteByPrefix deletes the objects of a kind whose names start with prefix.
func deleteByPrefix(w *apitest.World, kind, prefix string) {
	txn := &logv1.Txn{}
	for _, row := range w.Consensus.Store().List(kind, "", "") {
		if strings.HasPrefix(row.Key.Name, prefix) {
			txn.Ops = append(txn.Ops, object.Delete(row.Key, row.Version))
		}
	}
	if _, err := w.Consensus.Commit(w.T.Context(), txn); err != nil {
		w.T.Fatal(err)
	}
}

// hasFixedName reports whether a cluster or a namespace can have only one object of a kind.
func hasFixedName(kind string) bool {
	return slices.Contains([]string{object.KindRouter, object.KindProjectPlacement, object.KindProjectNetwork, object.KindDockerNetwork}, kind)
}

// The test uses the number of allocations as a measure of how many objects were read, because it
// does not depend on the host's load. Allocations are counted for the whole process, so this test
// must not be parallel.
func TestWriteCostIsIndependentOfObjectCount(t *testing.T) {
	existing := testtier.Size(300, 300, 1000)
	apitest.ForWritableKinds(func(kind string) {
		if hasFixedName(kind) || testing.Short() && kind != object.KindService {
			return
		}
		if kind == object.KindCustomResourceDefinition { // each change builds a new set of all definitions
			return
		}
		w := apitest.Start(t)
		cost := func() uint64 {
			w.ApplyMany(t, kind, "warm", 2, 1)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			w.ApplyMany(t, kind, "new", 20, 1)
			runtime.ReadMemStats(&after)
			deleteByPrefix(w, kind, "new")
			deleteByPrefix(w, kind, "warm")
			return after.Mallocs - before.Mallocs
		}
		empty := cost()
		w.ApplyMany(t, kind, "old", existing, 500)
		if full := cost(); full > 2*empty {
			t.Errorf("applying 20 objects of kind %s takes %d allocations in an empty store and %d with %d "+
				"others; want at most twice as many", kind, empty, full, existing)
		}
	})
}

// Each iteration applies 100 objects one by one to a store that already holds many of that kind.
func BenchmarkApplyWithExisting(b *testing.B) {
	apitest.ForWritableKinds(func(kind string) {
		if hasFixedName(kind) {
			return
		}
		for _, existing := range []int{0, 5000} {
			b.Run(fmt.Sprint(kind, "/", existing), func(b *testing.B) {
				w := apitest.Start(b)
				w.ApplyMany(b, kind, "old", existing, 500)
				for b.Loop() {
					w.ApplyMany(b, kind, "new", 100, 1)
					b.StopTimer()
					deleteByPrefix(w, kind, "new")
					b.StartTimer()
				}
			})
		}
	})
}

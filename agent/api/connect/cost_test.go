package connect_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// forget deletes the objects whose names begin so.
func forget(w *apitest.World, kind, prefix string) {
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

// Allocations show how many objects were read, whatever the load of the host. They are counted
// for the whole process, so this test must not be parallel.
func TestToWriteAnObjectCostsTheSameHoweverManyThereAre(t *testing.T) {
	apitest.ForWritableKinds(func(kind string) {
		if testing.Short() && kind != object.KindService {
			return
		}
		w := apitest.Start(t)
		cost := func() uint64 {
			w.ApplyMany(t, kind, "warm", 2, 1)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			w.ApplyMany(t, kind, "new", 20, 1)
			runtime.ReadMemStats(&after)
			forget(w, kind, "new")
			return after.Mallocs - before.Mallocs
		}
		alone := cost()
		w.ApplyMany(t, kind, "old", 1000, 500)
		if beside := cost(); beside > 2*alone {
			t.Errorf("20 objects of kind %s take %d allocations, and beside 1000 others %d", kind, alone, beside)
		}
	})
}

// Each round applies 100 objects one by one, beside so many of the kind.
func BenchmarkApplyBeside(b *testing.B) {
	apitest.ForWritableKinds(func(kind string) {
		for _, there := range []int{0, 5000} {
			b.Run(fmt.Sprint(kind, "/", there), func(b *testing.B) {
				w := apitest.Start(b)
				w.ApplyMany(b, kind, "old", there, 500)
				for b.Loop() {
					w.ApplyMany(b, kind, "new", 100, 1)
					b.StopTimer()
					forget(w, kind, "new")
					b.StartTimer()
				}
			})
		}
	})
}

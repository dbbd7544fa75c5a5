package namespaces_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

func TestNamespacesAreCreatedOnce(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.Settle()
		versions := map[state.Key]uint64{}
		for _, name := range core.KubernetesNamespaces {
			row, ok := w.Store.Get(state.Key{Kind: object.KindNamespace, Name: name})
			if !ok {
				t.Fatalf("namespace %s does not exist", name)
			}
			versions[row.Key] = row.Version
		}
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		for key, version := range versions {
			if row, ok := w.Store.Get(key); !ok || row.Version != version {
				t.Errorf("%s was written again", key)
			}
		}
	})
}

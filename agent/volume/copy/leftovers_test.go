package copy

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

func TestOnlyPrimaryRemovesDirectoryOfMirroredVolume(t *testing.T) {
	withFixture(t, func(w *fixture) {
		on := func(node string) storage.NodeMirror {
			return storage.NodeMirror{Record: mirrorstate.New(1, 1<<30, mirrorstate.Member{Image: "a", Node: node})}
		}
		w.kept = []replication.Replica{{ID: "converting"}, {ID: "elsewhere"}, {ID: "imported"}}
		w.assign(map[string]storage.NodeVolume{"converting": {Generation: 1}})
		synctest.Wait()

		w.copier.markLeftovers(map[string]storage.NodeMirror{"converting": on("n1"), "elsewhere": on("n2"), "imported": on("n1")})
		w.advance(10 * time.Second)
		if diff := cmp.Diff([]string{"imported"}, w.removed); diff != "" {
			t.Errorf("removed replicas (-want +got):\n%s", diff)
		}
	})
}

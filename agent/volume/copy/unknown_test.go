package copy

import (
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

func TestReplicaOfUnknownVolumeStaysOnFullDisk(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.copier.cfg.Keeps = func(id string) bool { return id == "unknown" }
		w.kept = []replication.Replica{{ID: "unknown"}, {ID: "moved"}}
		w.disk = 0.9
		w.assign(map[string]storage.NodeVolume{})

		w.advance(48 * time.Hour)
		if slices.Contains(w.removed, "unknown") || !slices.Contains(w.removed, "moved") {
			t.Errorf("removed %v, want only the replica of the known volume", w.removed)
		}
	})
}

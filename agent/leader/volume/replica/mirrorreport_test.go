package replica_test

import (
	"slices"
	"testing"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestUnchangedReportGetsCurrentCleanup(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, _, mirror string) {
		id := m.snapshot("a")
		local := *m.copyOn(mirror, "data")
		report := storage.MirrorReport{Copies: []storage.MirrorCopy{local, *m.copyOn(mirror, "wal")}}

		// The node repeats its report, as it does if it has lost the response.
		expectDeletions := func(want ...string) {
			t.Helper()
			for range 3 {
				cleanup, err := m.Leader().ReportMirrors(mirror, report)
				if got := cleanup.Snapshots[local.Volume]; err != nil || !slices.Equal(got, want) {
					t.Fatalf("the node should delete %q (%v), want %q", got, err, want)
				}
			}
		}

		expectDeletions()
		if _, err := m.Leader().DeleteSnapshot(m.Ctx, leadertest.ClaimKey("data"), "a"); err != nil {
			t.Fatal(err)
		}
		expectDeletions(id)
	})
}

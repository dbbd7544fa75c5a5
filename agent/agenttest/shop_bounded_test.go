package agenttest

import (
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

// Once the history is full, more releases must add nothing to the store, the volumes or the directories' snapshots.
func TestReleasesLeaveBoundedState(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	const fullHistory = 12
	total := testtier.Size(0, fullHistory+2, 1000)
	measure := testtier.Size(nil, (*shop).lastingFootprint, (*shop).footprintAfterExpiry)

	inShopWith(t, 1, hostAndMirror, func(s *shop) {
		s.releaseEverything(fullHistory)
		before := measure(s)
		for range total - fullHistory {
			s.releaseEverything(1)
			time.Sleep(30 * time.Second)
		}
		after := measure(s)

		for _, kind := range slices.Sorted(maps.Keys(after)) {
			was := before[kind]
			is := after[kind]
			t.Logf("%s: from %+v to %+v", kind, was, is)
			if is.count > was.count || is.bytes > was.bytes*11/10 { // numbers get longer
				t.Errorf("%s grew from %+v after %d releases to %+v after %d", kind, was, fullHistory, is, total)
			}
		}
	})
}

// releaseEverything applies releases that each change the image, a variable and all files.
func (s *shop) releaseEverything(count int) {
	for ; count > 0 && !s.violated(); count-- {
		s.moveTag("")
		s.source.Color = s.unique()
		for _, name := range slices.Sorted(maps.Keys(s.source.Files)) {
			s.editFile(name, "")
		}
		s.apply(s.owner, noMishap, "--pull")
	}
}

type usage struct{ count, bytes int }

// lastingFootprint leaves out what is kept for up to an hour: Events, replaced variables, records of
// deleted snapshots, and uploaded files.
func (s *shop) lastingFootprint() map[string]usage {
	out := s.footprint()
	for _, kind := range []string{"Event", "Secret", "VolumeState", "file versions"} {
		delete(out, kind)
	}
	return out
}

// footprintAfterExpiry covers everything, but needs two hours of virtual time.
func (s *shop) footprintAfterExpiry() map[string]usage {
	const expiry = 65 * time.Minute
	time.Sleep(expiry)
	s.releaseEverything(1) // deletes the variables and files that have expired
	time.Sleep(expiry)
	return s.footprint()
}

// footprint returns the size of each kind in the store, and the numbers of snapshots and files.
func (s *shop) footprint() map[string]usage {
	time.Sleep(30 * time.Second) // for garbage collection

	out := map[string]usage{}
	for _, row := range s.stores.latest().List(state.AllKinds, "", "") {
		sum := out[row.Key.Kind]
		out[row.Key.Kind] = usage{sum.count + 1, sum.bytes + len(row.Body)}
	}

	versions, err := readTree(filepath.Join(s.machines[0].dir, "files"))
	if err != nil {
		s.fail("%v", err)
	}
	out["file versions"] = usage{count: len(versions)}
	s.eachStore(func(d *directoryStore) { out["directory snapshots"] = usage{count: len(d.snapshots) + len(d.holds)} })

	s.mirrors.mu.Lock()
	defer s.mirrors.mu.Unlock()
	snapshots := 0
	for _, v := range s.mirrors.volumes {
		for _, local := range v.copies {
			snapshots += len(local.snapshots)
		}
	}
	out["snapshots"] = usage{count: snapshots}
	return out
}

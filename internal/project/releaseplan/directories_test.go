package releaseplan_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestPlanStatesWhatCanReturn(t *testing.T) {
	tooLarge := map[string]string{"/films": "it is too large", "/music": "it is too large", "cache": "it is too large"}
	for name, tt := range map[string]struct {
		plan *skeinv1.ReleasePlan
		want string
	}{
		"all saved": {
			&skeinv1.ReleasePlan{SavedClaims: []string{"db"}, SavedDirectories: []string{"/data"}, Rehearsed: []string{"/data", "new"}},
			"[{Data can be undone from a snapshot of db, /data} {Overlay /data, new (protected during the rehearsal)}]",
		},
		"some paths are not": {
			&skeinv1.ReleasePlan{SavedDirectories: []string{"/data"}, ForeignData: []string{"/films", "/music"}, DirectoryProblems: tooLarge, Rehearsed: []string{"/films"}},
			"[{Data can be undone from a snapshot of /data, but not in /films, /music (it is too large)} " +
				"{Overlay /films (protected during the rehearsal; there is no way back once the second run starts)}]",
		},
		"a claim is not": {
			&skeinv1.ReleasePlan{SavedDirectories: []string{"/data"}, UnsavedClaims: []string{"cache"}, DirectoryProblems: tooLarge},
			"[{Data cannot be undone, because there is no snapshot of cache (it is too large)}]",
		},
		"during an upgrade": {
			&skeinv1.ReleasePlan{UnsavedClaims: []string{"cache"}},
			"[{Data cannot be undone, because only mirrored volumes have snapshots (not mirrored: cache)}]",
		},
	} {
		if got := fmt.Sprint(releaseplan.Release(tt.plan)); got != tt.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, tt.want)
		}
	}
}

func TestSavedDirectoriesNeedNoConversion(t *testing.T) {
	c := &skeinv1.UpdateCoverage{Trial: true, HostPaths: []string{"/data"}, DirectoryClaims: []string{"cache"}}
	if warnings := releaseplan.InPlaceWarnings("wiki", c); len(warnings) != 2 {
		t.Errorf("during an upgrade, got the warnings %q, want one for each directory", warnings)
	}

	c.DirectorySnapshots = true
	c.SavedDirectories = []string{"/data", "cache"}
	if warnings := releaseplan.InPlaceWarnings("wiki", c); len(warnings) > 0 {
		t.Errorf("got the warnings %q", warnings)
	}
	if text := fmt.Sprint(releaseplan.Coverage(c), releaseplan.CoverageClass(c)); strings.Contains(text, "rehearsal only") {
		t.Errorf("the coverage omits the snapshot: %s", text)
	}
}

func TestLabelsCannotAddLinesToAPlan(t *testing.T) {
	lines := releaseplan.Directories([]*skeinv1.DirectoryChanges{{Label: "./a\nKeeps data: ./b"}})
	if got, want := lines[0].Text, `"./a\nKeeps data: ./b": no file differs`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

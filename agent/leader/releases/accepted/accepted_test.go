package accepted

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
)

// historyOf numbers the releases, and gives each its number as the digest of app:1.
func historyOf(releases ...release.Release) *release.History {
	h := &release.History{}
	for _, r := range releases {
		added := h.Add(r)
		added.Images = []release.Image{{Service: "web", Reference: "app:1", Digest: fmt.Sprint(added.Number)}}
	}
	return h
}

var (
	good    = release.Release{Origin: release.ByApply, Outcome: release.Succeeded}
	bad     = release.Release{Origin: release.ByApply, Outcome: release.RolledBack, Services: []release.Service{{Name: "web", State: release.ServiceRolledBack}}}
	running = release.Release{Origin: release.ByApply, Outcome: release.InProgress}
)

func TestDigestsAndBase(t *testing.T) {
	ordinary := historyOf(good, running)
	ordinary.Run = &release.Run{Number: 2}
	onTrial := historyOf(good, running)
	onTrial.Run = ordinary.Run
	onTrial.Trial = &release.Trial{Previous: 1, Number: 2}
	stuck := historyOf(good, release.Release{Outcome: release.Failed, Services: []release.Service{{Name: "web", Once: true}}})
	stuck.Trial = &release.Trial{Previous: 1, Number: 2, Stuck: "no"}
	reverted := historyOf(good, bad, release.Release{Origin: release.ByUndo})
	reverted.Trial = stuck.Trial

	digestsByBase := map[string]string{}
	for name, tt := range map[string]struct {
		h    *release.History
		want string
	}{
		"before":          {historyOf(good), "1"},
		"on trial":        {onTrial, "1"},
		"stuck":           {stuck, "2"},
		"stuck, reverted": {reverted, "1"},
		"without a trial": {ordinary, "2"},
		"succeeded":       {historyOf(good, good), "2"},
		"rolled back":     {historyOf(good, bad), "1"},
	} {
		if got := Digests(tt.h, "app:1"); !slices.Equal(got, []string{tt.want}) {
			t.Errorf("%s: got the digests %q, want %s", name, got, tt.want)
		}
		if other, seen := digestsByBase[Base(tt.h)]; seen && other != tt.want {
			t.Errorf("%s: the base %s also has digest %s", name, Base(tt.h), other)
		}
		digestsByBase[Base(tt.h)] = tt.want
	}
}

func TestPartial(t *testing.T) {
	found := release.Release{Origin: release.Found, Outcome: release.Succeeded}
	badUpdate := release.Release{Origin: release.ByUpdate, Outcome: release.RolledBack}
	undoTo := func(number int64) release.Release {
		return release.Release{Origin: release.ByUndo, Outcome: release.Succeeded, ReturnsTo: number}
	}

	for name, tt := range map[string]struct {
		h    *release.History
		want int64
	}{
		"restored":             {historyOf(found), 0},
		"failed":               {historyOf(good, bad), 2},
		"then changed by hand": {historyOf(good, bad, found), 2},
		"then fixed":           {historyOf(good, bad, good), 0},
		"then undone":          {historyOf(good, bad, undoTo(1)), 0},
		"then a failed trial":  {historyOf(good, bad, bad, undoTo(2)), 2},
		"a failed update":      {historyOf(good, badUpdate), 0},
	} {
		if got := cmp.Or(Partial(tt.h), &release.Release{}).Number; got != tt.want {
			t.Errorf("%s: got release %d, want %d", name, got, tt.want)
		}
	}
}

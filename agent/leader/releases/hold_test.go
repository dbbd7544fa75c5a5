package releases

import (
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestOlderFileOfHeldProjectIsRecognized(t *testing.T) {
	web := func(reference string) []release.Image { return []release.Image{{Service: "web", Reference: reference}} }
	for _, tt := range []struct {
		name                   string
		lastRan                []string
		live, desired          []release.Image
		wantOlder, wantDoubted bool
	}{
		{name: "the newest file", lastRan: []string{"app:2"}, live: web("app:1"), desired: web("app:2")},
		{name: "the file of the recovered state", lastRan: []string{"app:2"}, live: web("app:1"), desired: web("app:1"), wantOlder: true},
		{name: "a third version", lastRan: []string{"app:2"}, live: web("app:1"), desired: web("app:3"), wantDoubted: true},
		{name: "a project that the state lacks", lastRan: []string{"app:2"}, desired: web("app:1"), wantDoubted: true},
		{name: "the lost release was undone", lastRan: []string{"app:1", "app:2"}, live: web("app:1"), desired: web("app:1")},
		{name: "another program", lastRan: []string{"db:2"}, live: web("app:1"), desired: web("app:1")},
	} {
		t.Run(tt.name, func(t *testing.T) {
			hold := &release.Hold{Digests: map[string]string{}}
			for _, reference := range tt.lastRan {
				hold.Digests[reference] = "sha256:1"
			}

			older, doubted := compareWithLastRan(hold, tt.live, tt.desired)
			if (len(older) > 0) != tt.wantOlder || (len(doubted) > 0) != tt.wantDoubted {
				t.Errorf("got the older images %q and the doubted ones %q", older, doubted)
			}
		})
	}
}

package cronjob_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func TestIntervalsCountFromCreationAcrossLeaders(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		starts := recordStarts(w)
		created := time.Now().Truncate(time.Second)
		runEvery(w, "tick", "@every 90s", "web:v1")
		runEvery(w, "never", "0 0 31 2 *", "web:v1")
		w.Sleep(2 * time.Minute)
		w.StopLeader()
		w.StartLeader()
		w.Sleep(3 * time.Minute)
		var got []time.Duration
		for _, at := range slices.SortedFunc(maps.Values(starts), time.Time.Compare) {
			got = append(got, at.Sub(created).Round(time.Second))
		}
		if diff := cmp.Diff([]time.Duration{90 * time.Second, 180 * time.Second, 270 * time.Second}, got); diff != "" {
			t.Errorf("starts (-want +got):\n%s", diff)
		}
	})
}

package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestSearchSlowsDownWhileVotersDisagree(t *testing.T) {
	for name, tc := range map[string]struct {
		leaders []string // found by each round
		want    time.Duration
	}{
		"one leader":  {[]string{"n1", "n1", "n1", "n1", "n1"}, 0},
		"an election": {[]string{"n1", "n1", "", "n2", "n2", "n2"}, 0},
		"two leaders": {[]string{"n1", "n2", "n1", "n2", "n1", "n2"}, 3 * minLeaderPoll},
		"agreement":   {[]string{"n1", "n2", "n1", "n1", "n1", "n1"}, minLeaderPoll},
	} {
		synctest.Test(t, func(t *testing.T) {
			search := leaderSearch{turn: make(chan struct{}, 1)}
			start := time.Now()

			for _, leader := range tc.leaders {
				round := func(context.Context) (string, string, error) { return leader, "n3", nil }
				if got, _, err := search.share(t.Context(), round); got != leader || err != nil {
					t.Errorf("%s: found %q, %v; want %q", name, got, err, leader)
				}
			}

			if got := time.Since(start); got != tc.want {
				t.Errorf("%s: the rounds took %s, want %s", name, got, tc.want)
			}
		})
	}
}

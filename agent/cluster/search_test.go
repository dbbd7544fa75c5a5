package cluster

import (
	"context"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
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

func TestResponseLeavesNodeToAsk(t *testing.T) {
	for name, tc := range map[string]struct {
		leader       string
		voters, want []string
	}{
		"a voter that has not read its log": {voters: []string{"n1"}},
		"a voter during an election":        {voters: []string{"n2", "n3"}, want: []string{"n2", "n3"}},
		"a former voter with a leader":      {leader: "n3", voters: []string{"n3"}, want: []string{"n3"}},
	} {
		resp := &skeinv1.LeaderResponse{Leader: tc.leader}
		for _, voter := range tc.voters {
			resp.Voters = append(resp.Voters, &skeinv1.Peer{Name: voter, Addr: "10.0.0.1:7373"})
		}

		got := slices.Sorted(maps.Keys(namedVoters("n2", resp)))
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: got the voters %v, want %v", name, got, tc.want)
		}
	}
}

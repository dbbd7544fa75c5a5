package agent

import (
	"errors"
	"log/slog"
	"testing"
)

func TestTheMostPodsOfANodeAreWithinBounds(t *testing.T) {
	const refused = -1
	for given, want := range map[int64]int64{0: DefaultPodLimit, 1: 1, maxPodLimit: maxPodLimit, maxPodLimit + 1: refused, -5: refused} {
		c := Config{Name: "n1", PodLimit: given, Logger: slog.New(slog.DiscardHandler)}
		err := c.check()
		if want == refused && !errors.As(err, new(*UsageError)) || want != refused && (err != nil || c.PodLimit != want) {
			t.Errorf("--max-pods %d: a limit of %d, %v", given, c.PodLimit, err)
		}
	}
}

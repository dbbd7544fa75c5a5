package agent

import (
	"errors"
	"log/slog"
	"testing"
)

func TestPodLimitBounds(t *testing.T) {
	const invalid = -1
	for given, want := range map[int64]int64{0: DefaultPodLimit, 1: 1, maxPodLimit: maxPodLimit, maxPodLimit + 1: invalid, -5: invalid} {
		c := Config{Name: "n1", PodLimit: given, Logger: slog.New(slog.DiscardHandler)}
		err := c.check()
		if want == invalid && !errors.As(err, new(*UsageError)) || want != invalid && (err != nil || c.PodLimit != want) {
			t.Errorf("--max-pods %d: got limit %d and error %v, want limit %d (-1 means a UsageError)", given, c.PodLimit, err, want)
		}
	}
}

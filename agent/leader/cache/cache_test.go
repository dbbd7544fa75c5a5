package cache

import (
	"log/slog"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object"
)

// A new leader serves calls that commit while its cache is starting, so Follow must not add kinds.
func TestKindsAreKnownBeforeFollow(t *testing.T) {
	c := New(slog.New(slog.DiscardHandler), time.Now)
	c.Subscribe(Watches{OnRow: []RowWatch{{Kind: object.KindJob}}})

	for kind, want := range map[string]bool{
		object.KindPod:   true,
		object.KindNode:  true,
		object.KindJob:   true,
		object.KindToken: false,
	} {
		if got := c.Follows(kind); got != want {
			t.Errorf("Follows(%s) = %t, want %t", kind, got, want)
		}
	}
}

package selftest

import (
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/core"
)

func TestFallbackPersistsUntilModeIsSet(t *testing.T) {
	t.Parallel()
	marker := filepath.Join(t.TempDir(), "marker")
	events := 0
	restart := func(configured, want core.PodNetworkMode) *Status {
		t.Helper()
		s, err := NewStatus(StatusConfig{
			Mode: configured, Marker: marker, Event: func(_, _, _ string) { events++ }, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := s.Mode(); got != want {
			t.Fatalf("configured as %s: mode = %s, want %s", configured, got, want)
		}
		return s
	}
	restart(core.PodNetworkAuto, core.PodNetworkAuto).FallBack("n2")
	restart(core.PodNetworkAuto, core.PodNetworkFallback).FallBack("n2")
	restart(core.PodNetworkDirect, core.PodNetworkDirect).FallBack("n2")
	restart(core.PodNetworkAuto, core.PodNetworkAuto)
	if events != 1 {
		t.Errorf("got %d Events, want 1", events)
	}
}

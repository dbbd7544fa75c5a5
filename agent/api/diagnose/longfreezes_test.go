package diagnose_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

func TestStatusRecommendsMirroringNearFreezeLimit(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		node, volume string
		took         time.Duration
		want         string
	}{
		"short":           {"n2", "pvc-logs", time.Second, ""},
		"near the limit":  {"n2", "pvc-logs", 2100 * time.Millisecond, "were frozen for 2.1s to read it, and the limit is 3s"},
		"at the limit":    {"n2", "pvc-logs", storage.MaxFreeze, "could not be read within the 3s"},
		"mirrored by now": {"n2", "pvc-data", storage.MaxFreeze, ""},
		"moved since":     {"n1", "pvc-logs", storage.MaxFreeze, ""},
		"deleted since":   {"n2", "pvc-gone", storage.MaxFreeze, ""},
	} {
		s := newMirrorScene()
		s.second = true
		s.directory = true
		w := s.store(t)
		w.Backend.Cfg.DiskUsage = func(node string) (storage.DiskUsage, bool) {
			if node != tt.node {
				return storage.DiskUsage{}, false
			}
			return storage.DiskUsage{Freezes: map[string]time.Duration{tt.volume: tt.took}}, true
		}

		var got string
		for _, warning := range overviewOf(t, w).Warnings {
			if strings.Contains(warning, "changes quickly") {
				got += warning
			}
		}
		recommends := strings.Contains(got, `run "skein volume mirror logs -n default"`)
		if !strings.Contains(got, tt.want) || recommends != (tt.want != "") || tt.want == "" && got != "" {
			t.Errorf("%s: got the warning %q, want %q", name, got, tt.want)
		}
	}
}

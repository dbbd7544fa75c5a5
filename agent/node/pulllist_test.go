package node

import (
	"testing"
	"time"
)

func TestImagePullSummary(t *testing.T) {
	tests := map[string]struct {
		pull ImagePull
		want string
	}{
		"downloaded": {
			ImagePull{Image: "nginx:1.27", Took: 3200 * time.Millisecond, Fetched: 60_000_000, Size: 67_300_000, From: []string{"n1", "registry.example"}},
			`pulled image "nginx:1.27" in 3.2s: downloaded 60.0 of 67.3 MB from n1, registry.example`,
		},
		"cached": {ImagePull{Image: "web", Took: 15 * time.Millisecond, Size: 5}, `pulled image "web" in 15ms: all layers were already present`},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if got := tt.pull.Summary(); got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}

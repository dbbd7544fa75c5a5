package outage

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/compose"
)

func TestWasInterrupted(t *testing.T) {
	t.Parallel()
	running := func(names string) (pods []corev1.Pod) {
		for name := range strings.FieldsSeq(names) {
			app, _, _ := strings.Cut(name, "-")
			text := fmt.Sprintf(`{"metadata":{"name":%q,"labels":{"app":%q}},"status":{"containerStatuses":[{"name":%[2]q,"state":{"running":{}}}]}}`, name, app)
			var pod corev1.Pod
			if err := json.Unmarshal([]byte(text), &pod); err != nil {
				t.Fatal(err)
			}
			pods = append(pods, pod)
		}
		return pods
	}

	for name, tt := range map[string]struct {
		before, after string
		atOnce        int
		want          bool
	}{
		"replaced":        {"web-1 db-1", "web-2 db-1", 1, true},
		"all at once":     {"web-1 web-2", "web-3 web-4", 0, true},
		"one at a time":   {"web-1 web-2", "web-3 web-4", 1, false},
		"created":         {"", "web-1", 0, false},
		"scaled up":       {"web-1", "web-1 web-2", 0, false},
		"scaled to zero":  {"web-1", "", 0, false},
		"another service": {"web-1 db-1", "web-1 db-2", 0, false},
	} {
		if got := wasInterrupted(compose.Outage{App: "web", AtOnce: tt.atOnce}, running(tt.before), running(tt.after)); got != tt.want {
			t.Errorf("%s: wasInterrupted = %t, want %t", name, got, tt.want)
		}
	}
}

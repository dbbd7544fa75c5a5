package metrics

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestKubeletOmitsContainerMetrics(t *testing.T) {
	s, a := newServer(t)
	pod := webPod(1)
	a.put(pod)
	s.cfg.Samples = samples(pod)
	for _, tt := range []struct {
		initialFormat uint32
		target        string
		want          bool
	}{
		{formatKubelet, "/metrics", false},
		{formatKubelet, "/metrics?containers=true", true},
		{0, "/metrics", true},
		{0, "/metrics?containers=false", false},
	} {
		w := httptest.NewRecorder()
		s.Kubelet(func() uint32 { return tt.initialFormat }).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, tt.target, http.NoBody))
		if got := strings.Contains(w.Body.String(), "\ncontainer_"); got != tt.want || !strings.Contains(w.Body.String(), "\nskein_") {
			t.Errorf("%+v: has container metrics = %t, or lacks the agent's metrics", tt, got)
		}
	}
}

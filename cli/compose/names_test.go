package compose

import "testing"

func TestWorkloadOfService(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"web": "web", "web-ports": "web-ports", "web-published": "web", "web-published-ports": "web", "web-ephemeral": "web",
		"svc-2fauth": "2fauth", "svc-2fauth-published": "2fauth", "svc-web": "svc-web",
	} {
		if got := workloadOfService(name); got != want {
			t.Errorf("workloadOfService(%q) = %q, want %q", name, got, want)
		}
	}
}

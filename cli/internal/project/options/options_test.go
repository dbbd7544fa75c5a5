package options

import (
	"testing"
)

func TestSuggestedApplyKeepsEnvFromCluster(t *testing.T) {
	t.Parallel()
	for fromCluster, want := range map[bool]string{false: "skein apply --prune", true: "skein apply --env-from-cluster --prune"} {
		opt := Options{EnvFromCluster: fromCluster}
		if got := opt.ApplyCommand("--prune"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestApplyCommandKeepsPreview(t *testing.T) {
	opt := Options{Files: []string{"."}, ProjectName: "pr-12", Preview: Preview{Source: "shop", TTL: "3d", AllowEgressSet: true}}
	const want = "skein apply -f . -p pr-12 --data-from shop --ttl 3d --allow-egress=false --build"
	if got := opt.ApplyCommand("--build"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

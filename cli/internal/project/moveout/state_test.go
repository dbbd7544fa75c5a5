package moveout

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

func TestChangeSinceThePlan(t *testing.T) {
	t.Parallel()
	newState := func() *state {
		return &state{claims: []claim{{name: "data"}}, services: []service{{name: "web", image: "web:1", digest: "sha256:d1", replicas: 1}}}
	}
	for name, tt := range map[string]struct {
		change func(*state)
		want   string
	}{
		"scaled":            {func(s *state) { s.services[0].replicas = 2 }, ""},
		"Pod is replaced":   {func(s *state) { s.services[0].digest = "" }, ""},
		"updated":           {func(s *state) { s.services[0].digest = "sha256:d2" }, "its services have changed"},
		"down":              {func(s *state) { s.services = nil }, "its services have changed"},
		"a claim gets data": {func(s *state) { s.claims = append(s.claims, claim{name: "dumps"}) }, "its volumes have changed"},
	} {
		now := newState()
		tt.change(now)
		if got := now.changeSince(newState()); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestUnwrittenClaims(t *testing.T) {
	t.Parallel()
	s := &state{claims: []claim{{name: "data"}, {name: "old"}}}
	s.record.Volumes = []dockerproject.Volume{{Claim: "data"}}

	if got := s.unwrittenClaims(); !slices.Equal(got, []string{"old"}) {
		t.Errorf("got %q", got)
	}
}

func TestSleepingServiceStartsInDocker(t *testing.T) {
	t.Parallel()
	for annotations, want := range map[string]int{`{}`: 0, `{"skein.dev/asleep": "true"}`: 1} {
		var w workload
		document := `{"metadata": {"annotations": ` + annotations + `}, "spec": {"replicas": 0, "template": {"spec": {"containers": [{"name": "web"}]}}}}`
		if err := json.Unmarshal([]byte(document), &w); err != nil {
			t.Fatal(err)
		}

		var s state
		s.addWorkload("deployments", &w, nil)
		if got := s.services[0].replicas; got != want {
			t.Errorf("with the annotations %s, Docker starts %d replicas, want %d", annotations, got, want)
		}
		if s.services[0].unready {
			t.Errorf("with the annotations %s, the service is exempt from the check in Docker", annotations)
		}
	}
}

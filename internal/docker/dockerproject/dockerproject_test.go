package dockerproject

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestUnknownPhaseLetsNeitherSideRun(t *testing.T) {
	t.Parallel()
	if owner := Phase("Later").Owner(); owner != OwnerNone {
		t.Errorf("owner = %v", owner)
	}
}

func TestAddGroupsStopsIntoSeries(t *testing.T) {
	t.Parallel()
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	report := func(after time.Duration) *Status {
		return &Status{Stops: []Stop{{Container: "db", At: start.Add(after)}}}
	}

	var s Status
	s.Add(report(0))
	s.Add(report(0))
	if len(s.Stops) != 1 {
		t.Errorf("a repeated report gave %d stops", len(s.Stops))
	}

	for hour := range 48 {
		s.Add(report(time.Duration(hour) * time.Hour))
	}
	if len(s.Stops) != maxStops || !s.SeriesBegan.Equal(start) {
		t.Errorf("an hourly job gave %d stops since %v", len(s.Stops), s.SeriesBegan)
	}

	later := report(100 * time.Hour)
	s.Add(later)
	if diff := cmp.Diff(Status{Stops: later.Stops, SeriesBegan: later.Stops[0].At}, s); diff != "" {
		t.Error(diff)
	}
}

func TestRestartPolicyOf(t *testing.T) {
	t.Parallel()
	p := Project{Spec: Spec{Containers: []Container{{ID: "old", Name: "db-1", Service: "db", Restart: RestartPolicy{Name: "always"}}}}}
	p.Status.Add(&Status{Disabled: []Container{{ID: "new", Name: "db-1", Service: "db", Restart: RestartPolicy{Name: "unless-stopped"}}}})

	for id, want := range map[string]string{"old": "always", "new": "unless-stopped", "unreported": "always"} {
		if got, _ := p.RestartPolicyOf(id, "db"); got.Name != want {
			t.Errorf("container %s: got %q, want %q", id, got.Name, want)
		}
	}
	if _, known := p.RestartPolicyOf("other", "web"); known {
		t.Error("another service has a policy")
	}
}

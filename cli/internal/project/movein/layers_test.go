package movein

import (
	"context"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// These steps check their preconditions in every test of the mover, also after each interruption.

func (s *fakeServer) ImportLayers(_ context.Context, g *plan.Group, final bool) error {
	for _, project := range g.Projects {
		p := s.projects[project.Name]
		if p.record.SkeinRan {
			s.t.Errorf("the layers of %s are replaced after skein has had them; calls: %v", project.Name, s.calls)
		}
		if final && p.record.Phase != dockerproject.InImporting {
			s.t.Errorf("the last copy of the layers of %s is made in phase %s", project.Name, p.record.Phase)
		}
	}
	return nil
}

func (s *fakeServer) SaveOriginals(_ context.Context, records []*dockerproject.Project) error {
	for _, r := range records {
		if !s.projects[r.Name].runsInSkein() {
			s.t.Errorf("the containers of %s may be removed, although it does not run in skein", r.Name)
		}
	}
	return nil
}

func (s *fakeServer) MakeInert(_ context.Context, records []*dockerproject.Project) {
	for _, r := range records {
		if phase := s.projects[r.Name].record.Phase; phase != dockerproject.Moved {
			s.t.Errorf("the containers of %s are removed in phase %s, which can fall back to them", r.Name, phase)
		}
	}
}

package preflight

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// stoppedServices returns the replica count to restore for each Deployment that was scaled to 0
// although the file specifies replicas. Like "docker compose up", apply starts stopped services.
func stoppedServices(project *compose.Manifest, existing []live.Workload) map[string]any {
	desired := map[string]any{}
	for _, object := range project.Objects {
		name, _ := output.Field(object.Fields, "metadata", "name").(string)
		if object.Fields["kind"] == "Deployment" {
			desired[name] = output.Field(object.Fields, "spec", "replicas")
		}
		if desired[name] == nil && needsDocker(project, object.Service) {
			delete(desired, name)
		}
	}
	stopped := map[string]any{}
	for _, current := range existing {
		want, ok := desired[current.Name]
		if !ok || current.Replicas == nil || *current.Replicas != 0 || want != nil && fmt.Sprint(want) == "0" {
			continue
		}
		if want == nil {
			want = 1
		}
		stopped[current.Name] = want
	}
	return stopped
}

// needsDocker reports whether a service of a project in place cannot work without a Docker engine, like
// Watchtower. A move from Docker leaves it stopped, and starting it could fail each apply of the file.
func needsDocker(project *compose.Manifest, service string) bool {
	lacksEngine := func(user compose.SocketUser) bool { return user.Service == service && user.Needs != "" }
	return project.Placement != nil && slices.ContainsFunc(project.SocketUsers, lacksEngine)
}

// withReplicas returns a project's manifest with the replica counts of some Deployments overridden.
// A nil count leaves the current number unchanged.
func withReplicas(m *manifest.Manifest, counts map[string]any) (*manifest.Manifest, error) {
	for _, object := range m.Project.Objects {
		name, _ := output.Field(object.Fields, "metadata", "name").(string)
		count, ok := counts[name]
		spec, _ := object.Fields["spec"].(map[string]any)
		switch {
		case !ok || spec == nil || object.Fields["kind"] != "Deployment":
		case count == nil:
			delete(spec, "replicas")
		default:
			spec["replicas"] = count
		}
	}
	return manifest.FromProject(m.Project)
}

// NoteStarted prints the stopped services that apply starts again.
func NoteStarted(s *cmdutil.Session, stopped map[string]any) {
	fmt.Fprintf(s.Stderr, "note: starting services that were scaled to 0: %s\n", textutil.Sanitize(strings.Join(slices.Sorted(maps.Keys(stopped)), ", ")))
}

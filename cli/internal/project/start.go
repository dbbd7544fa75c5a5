package project

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// stoppedServices returns the replica count to restore for each Deployment that was scaled to 0
// although the file specifies replicas. Like "docker compose up", apply starts stopped services.
func stoppedServices(project *compose.Manifest, existing []workload) map[string]any {
	desired := map[string]any{}
	for _, object := range project.Objects {
		name, _ := output.Field(object.Fields, "metadata", "name").(string)
		if object.Fields["kind"] == "Deployment" {
			desired[name] = output.Field(object.Fields, "spec", "replicas")
		}
	}
	stopped := map[string]any{}
	for _, current := range existing {
		want, ok := desired[current.name]
		if !ok || current.replicas == nil || *current.replicas != 0 || want != nil && fmt.Sprint(want) == "0" {
			continue
		}
		if want == nil {
			want = 1
		}
		stopped[current.name] = want
	}
	return stopped
}

// CheckScale validates the values of --scale after the converter has applied them.
func CheckScale(m *manifest.Manifest, values []string) error {
	if len(values) > 0 && m.Project == nil {
		return clierr.Usage("set spec.replicas in the manifest", "--scale requires a Compose file")
	}
	for _, text := range values {
		parsed := resource.ParseReplicaCounts([]string{text})
		if len(parsed) == 0 || parsed[0].Replicas < 0 {
			return clierr.Usage("", "--scale %q: expected SERVICE=N", text)
		}
		name := compose.Namespace(parsed[0].Name) // service names are normalized like project names
		if !slices.ContainsFunc(m.Documents, func(d compose.Document) bool { return d.Object == "deployment/"+name }) {
			return clierr.Usage("", "--scale %s: no scalable service has that name", text)
		}
	}
	return nil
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
	documents, err := m.Project.Documents()
	if err != nil {
		return nil, err
	}
	return buildManifest(m.Project, documents), nil
}

// noteStarted prints the stopped services that apply starts again.
func noteStarted(s *cmdutil.Session, stopped map[string]any) {
	fmt.Fprintf(s.Stderr, "note: starting services that were scaled to 0: %s\n", textutil.Sanitize(strings.Join(slices.Sorted(maps.Keys(stopped)), ", ")))
}

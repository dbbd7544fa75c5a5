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

// stoppedServices are the services of a project that were scaled to 0 though its file does not say
// so, by the names of their Deployments, and how many replicas start them again. As "docker compose
// up" does, "apply" starts what was stopped.
func stoppedServices(project *compose.Manifest, there []workload) map[string]any {
	asked := map[string]any{}
	for _, one := range project.Objects {
		if name, _ := output.Field(one.Fields, "metadata", "name").(string); one.Fields["kind"] == "Deployment" {
			asked[name] = output.Field(one.Fields, "spec", "replicas")
		}
	}
	stopped := map[string]any{}
	for _, have := range there {
		want, ours := asked[have.name]
		if !ours || have.replicas == nil || *have.replicas != 0 || want != nil && fmt.Sprint(want) == "0" {
			continue
		}
		if want == nil {
			want = 1
		}
		stopped[have.name] = want
	}
	return stopped
}

// CheckScale validates the values of --scale, which the converter has applied.
func CheckScale(m *manifest.Manifest, values []string) error {
	if len(values) > 0 && m.Project == nil {
		return clierr.Usage("write spec.replicas into the manifest", "--scale is for Compose files")
	}
	for _, text := range values {
		one := resource.ParseReplicaCounts([]string{text})
		if len(one) == 0 || one[0].Replicas < 0 {
			return clierr.Usage("", "--scale %q: want SERVICE=N", text)
		}
		name := compose.Namespace(one[0].Name) // workloads are named by the same rule
		if !slices.ContainsFunc(m.Documents, func(d compose.Document) bool { return d.Object == "deployment/"+name }) {
			return clierr.Usage("", "--scale %s: no service of that name has replicas", text)
		}
	}
	return nil
}

// withReplicas is the manifest of a project in which some Deployments have other numbers of replicas;
// nil: as many as there are.
func withReplicas(m *manifest.Manifest, numbers map[string]any) (*manifest.Manifest, error) {
	for _, one := range m.Project.Objects {
		name, _ := output.Field(one.Fields, "metadata", "name").(string)
		number, ours := numbers[name]
		spec, _ := one.Fields["spec"].(map[string]any)
		switch {
		case !ours || spec == nil || one.Fields["kind"] != "Deployment":
		case number == nil:
			delete(spec, "replicas")
		default:
			spec["replicas"] = number
		}
	}
	documents, err := m.Project.Documents()
	if err != nil {
		return nil, err
	}
	return joined(m.Project, documents), nil
}

// tellStarted says which services were stopped, and run again.
func tellStarted(s *cmdutil.Session, stopped map[string]any) {
	fmt.Fprintf(s.Stderr, "note: starts again what was scaled to 0: %s\n", textutil.Sanitize(strings.Join(slices.Sorted(maps.Keys(stopped)), ", ")))
}

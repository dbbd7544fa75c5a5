package project

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A workload is a service of a project as it is in the cluster, before the file is applied.
type workload struct {
	name     string
	replicas *int
	text     string // the whole object
}

// servicesNow are those of a project that have Pods.
func servicesNow(t *client.Cluster, c *cli.Context) ([]workload, error) {
	var all []workload
	for _, kind := range []string{"deployments", "daemonsets"} {
		answer, err := t.Get(c.Context, &skeinv1.GetRequest{Kind: kind, Namespace: t.Namespace, LabelSelector: Selector(t.Namespace), Format: skeinv1.Format_FORMAT_JSON})
		if err != nil {
			return nil, err
		}
		list, err := output.SplitList(answer.GetDocument())
		if err != nil {
			return nil, err
		}
		for _, raw := range list {
			var have struct {
				Metadata struct {
					Name string `json:"name"`
				} `json:"metadata"`
				Spec struct {
					Replicas *int `json:"replicas"`
				} `json:"spec"`
			}
			if err := json.Unmarshal(raw, &have); err != nil {
				return nil, fmt.Errorf("read the answer: %w", err)
			}
			all = append(all, workload{name: have.Metadata.Name, replicas: have.Spec.Replicas, text: string(raw)})
		}
	}
	return all, nil
}

// orphans are the services that run although the file does not have them any more.
func orphans(project *compose.Manifest, there []workload) []string {
	var names []string
	for _, one := range there {
		if !project.Knows(one.name) {
			names = append(names, one.name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// A formerSet is what apply has once made of the services of a file, and what this no longer asks for.
type formerSet struct {
	ports []*skeinv1.ObjectRef // and all else that has to go before the change
	files []*skeinv1.ObjectRef // that the Pods have until it is made
}

// formerOf finds them among the objects that a check would have deleted. What a person has made beside
// the file stays, and so does what an orphan uses, unless that is pruned, too.
func formerOf(project *compose.Manifest, checked []*skeinv1.Applied, there []workload, prunes bool) formerSet { //nolint:revive // as the flag says
	var out formerSet
	uses := func(name string, ours bool) bool { //nolint:revive // whose they are
		return slices.ContainsFunc(there, func(one workload) bool {
			return project.Has(one.name) == ours && strings.Contains(one.text, `"`+name+`"`)
		})
	}
	for _, applied := range checked {
		ref := applied.GetObject()
		switch kind := ref.GetKind(); {
		case applied.GetAction() != "pruned":
		case project.Made(kind, ref.GetName()), prunes && kind == "service":
			out.ports = append(out.ports, ref)
		case (kind == "configmap" || kind == "secret") && uses(ref.GetName(), true) && !uses(ref.GetName(), false):
			out.files = append(out.files, ref)
		}
	}
	return out
}

// previewFormer tells what "apply" would delete of the services that the file has.
func previewFormer(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	gone, err := PreviewOrphans(c, cluster, m, request)
	for _, applied := range gone {
		fmt.Fprintf(s.Stdout, "%s deleted (dry run)\n", textutil.Sanitize(resource.FormatRef(applied.GetObject())))
	}
	return err
}

// PreviewOrphans tries a change, and returns what "apply" would delete of the services that the file has.
func PreviewOrphans(c *cli.Context, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) ([]*skeinv1.Applied, error) {
	running, err := servicesNow(cluster, c)
	if err != nil {
		return nil, err
	}
	check := newApplyRequest(m, request)
	check.PruneSelector = m.Project.Former(orphans(m.Project, running))
	answer, err := cluster.Apply(c.Context, check)
	if err != nil {
		return nil, m.Locate(err)
	}
	former := formerOf(m.Project, answer.GetApplied(), running, false)
	refs := slices.Concat(former.ports, former.files)
	return slices.DeleteFunc(answer.GetApplied(), func(applied *skeinv1.Applied) bool {
		return !slices.Contains(refs, applied.GetObject())
	}), nil
}

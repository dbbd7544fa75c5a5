package releases

import (
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
)

// coverProject adds the services that a request neither lists nor removes to its trial: those of other
// profiles, and orphans. They share the project's data, so they must work with the new version too.
func (d *draft) coverProject(h *history.Copy) error {
	others := slices.DeleteFunc(d.Live.Workloads(), func(w object.Object) bool {
		listed := d.Desired.WorkloadOf(plan.ServiceOf(w)) != nil
		return listed || plan.HasChange(d.Deletes, plan.RefOf(w)) || plan.HasEnded(w)
	})
	if len(others) == 0 {
		return nil
	}

	graph := plan.RecordedGraph(h.Head(), others)
	for _, w := range others {
		name := plan.ServiceOf(w)
		if err := d.checkSharedTags(name); err != nil {
			return err
		}

		d.Desired = append(d.Desired, w)
		d.Unlisted = append(d.Unlisted, name)
		d.Dependencies[name] = graph[name]
	}
	d.run = plan.Compile(d.Input)
	return nil
}

// checkSharedTags refuses a trial that would leave a service on an image from which it moves another.
func (d *draft) checkSharedTags(service string) error {
	for _, image := range slices.Sorted(maps.Values(d.Seen[service].Images)) {
		tag, digest := splitImage(image)
		leaves := func(change release.ImageChange) bool {
			from, _ := splitImage(change.From)
			_, to := splitImage(change.To)
			return from == tag && to != digest
		}

		if moved := d.run.Select(func(s *release.Step) bool { return slices.ContainsFunc(s.Images, leaves) }); len(moved) > 0 {
			return history.Refuse("add --profile with the profile of "+service+", or --prune if it is no longer in the file",
				"services %s and %s share the image %s, but this trial would update only %[1]s", moved[0].Service, service, tag)
		}
	}
	return nil
}

func splitImage(image string) (familiar, digest string) {
	reference, digest, _ := strings.Cut(image, "@")
	return podspec.FamiliarImage(reference), digest
}

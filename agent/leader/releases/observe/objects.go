package observe

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

var (
	WorkloadKinds = []string{object.KindDeployment, object.KindDaemonSet, object.KindJob, object.KindCronJob}
	// ProjectKinds are the kinds of a Compose project, in the order in which an undo writes them. It
	// never writes or deletes a claim as a whole.
	ProjectKinds = slices.Concat([]string{
		object.KindPersistentVolumeClaim, object.KindSecret, object.KindConfigMap, object.KindNetworkPolicy, object.KindService, object.KindIngress,
	}, WorkloadKinds)
)

// ProjectObjects returns the objects of some kinds that applying a Compose file has created.
func (c *Cluster) ProjectObjects(namespace string, kinds []string) (plan.Objects, error) {
	inProject := func(labels map[string]string) bool { return labels[release.LabelProject] == namespace }

	var list plan.Objects
	for _, kind := range kinds {
		for _, row := range c.term.Store.List(kind, namespace, object.LabelIndex(release.LabelProject, namespace)) {
			if row.Key.Kind == object.KindSecret && c.term.Sealer == nil {
				return nil, store.ErrNoSealer
			}
			opened, err := object.OpenRow(row, c.term.Sealer)
			if err != nil {
				return nil, err
			}
			obj, err := object.DecodeAny(opened)
			if err != nil {
				return nil, err
			}
			if manifest.Prunable(obj, inProject) {
				list = append(list, obj)
			}
		}
	}
	return list, nil
}

// Input returns the planner's input with the live project.
func (c *Cluster) Input(namespace string) (plan.Input, error) {
	live, err := c.ProjectObjects(namespace, ProjectKinds)
	if err != nil {
		return plan.Input{}, err
	}

	in := plan.Input{Live: live, Seen: map[string]plan.Status{}}
	o := c.NewObserver(namespace)
	for _, w := range live.Workloads() {
		step := &release.Step{Service: plan.ServiceOf(w), Workload: plan.RefOf(w)}
		in.Seen[step.Service], err = o.Status(step)
		if err != nil {
			return plan.Input{}, err
		}
	}
	return in, nil
}

// ClaimsOf returns the claims that a project has or mounts.
func (c *Cluster) ClaimsOf(live plan.Objects) []string {
	claims := object.MountsOf(c.term.Store, live...).Claims
	for _, obj := range live {
		if object.KindOf(obj).Name == object.KindPersistentVolumeClaim {
			claims[obj.GetName()] = true
		}
	}
	return slices.Sorted(maps.Keys(claims))
}

// VolumeOf returns the volume of a claim, or nil.
func (c *Cluster) VolumeOf(namespace, name string) (*corev1.PersistentVolume, error) {
	row, ok := c.term.Store.Get(ClaimKey(namespace, name))
	if !ok {
		return nil, nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return nil, err
	}
	row, ok = c.term.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !ok {
		return nil, nil
	}
	return object.Decode[corev1.PersistentVolume](row)
}

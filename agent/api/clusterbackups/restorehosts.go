package clusterbackups

import (
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The client writes host paths through HostRestoreService. The phases of a restore describe the projects to
// it, and stop the Pods that use those paths.

// describeProjects adds the namespaces and the host paths of the objects to the response.
func (r *restore) describeProjects() {
	plan := r.out.GetHosts()
	for _, ns := range all[*corev1.Namespace](r.objects) {
		plan.Namespaces = append(plan.Namespaces, ns.Name)
	}
	plan.Directories = map[string]string{}
	for _, p := range all[*placement.ProjectPlacement](r.objects) {
		plan.Directories[p.Namespace] = p.Spec.Directory
	}

	for _, obj := range r.objects {
		template, ok := object.PodTemplateOf(obj)
		if !ok || !object.KindOf(obj).Manifest || !isRestorable(obj) {
			continue
		}
		if release.IsService(obj.GetNamespace(), template.Meta) {
			plan.Projects = append(plan.Projects, obj.GetNamespace())
		}
		for _, name := range hostVolumes(template.Spec) {
			plan.Mounts = append(plan.Mounts, &skeinv1.HostPathMount{Workload: backend.RefOf(object.KeyOf(obj)), Path: name})
		}
	}
	slices.Sort(plan.Projects)
	plan.Projects = slices.Compact(plan.Projects)
}

func hostVolumes(spec *corev1.PodSpec) (paths []string) {
	for _, v := range spec.Volumes {
		if v.HostPath != nil {
			paths = append(paths, path.Clean(v.HostPath.Path))
		}
	}
	return paths
}

// usesSwitchedPath reports whether obj is a workload that mounts files which the restore replaces.
func (r *restore) usesSwitchedPath(obj object.Object) bool {
	template, ok := object.PodTemplateOf(obj)
	if !ok {
		return false
	}

	for _, mounted := range hostVolumes(template.Spec) {
		overlaps := func(name string) bool { return inplace.Within(mounted, name) || inplace.Within(name, mounted) }
		if mounted != "/" && slices.ContainsFunc(r.req.GetHosts().GetSwitchedPaths(), overlaps) {
			return true
		}
	}
	return false
}

// hostPathUsers returns the Pods that the nodes have listed for the switched paths, if they still exist.
func (r *restore) hostPathUsers() (pods []*corev1.Pod, _ error) {
	for _, listed := range r.req.GetHosts().GetStop() {
		row, exists := r.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: listed.GetNamespace(), Name: listed.GetName()})
		if !exists || row.UID != listed.GetUid() {
			continue
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		pods = append(pods, pod)
	}
	return pods, nil
}

// checkHostPathUsers refuses to delete a Pod that nothing would replace, or that is on trial.
func (r *restore) checkHostPathUsers() error {
	pods, err := r.hostPathUsers()
	for _, pod := range pods {
		if err := r.CheckOpen(pod); err != nil {
			return err
		}
		if len(pod.OwnerReferences) == 0 && pod.DeletionTimestamp == nil {
			return refuse("delete the Pod, or wait until it has finished", "%s mounts a host path of the backup, and has no controller; no data was replaced", describe(pod))
		}
	}
	return err
}

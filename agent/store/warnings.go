package store

import (
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/agent/store/internal/workloads"
	"github.com/skein-dev/skein/consensus/state"
)

// A warner returns the warnings for the object at index i of a set.
type warner struct {
	applies func(*object.Kind) bool
	when    func(set *request.Set, i int) bool
	warn    func(set *request.Set, i int) ([]string, error)
}

func always(*request.Set, int) bool { return true }

// onEdit selects changes to an existing object that do not come from a manifest.
func onEdit(set *request.Set, _ int) bool { return set.Edited != nil }

// onSpec selects everything but edits that leave the spec as it is.
func onSpec(set *request.Set, i int) bool {
	return set.Edited == nil || set.Edited.GetGeneration() != set.Out.Objects[i].GetGeneration()
}

// onDeclare selects the writes in which a user describes a whole object. A command such as "skein
// scale" does not repeat those warnings. The Kubernetes API does not distinguish the two.
func onDeclare(set *request.Set, i int) bool {
	return set.Edited == nil || set.By.WarnOnUpdate && onSpec(set, i)
}

// newWarners lists the warnings about single objects, in the order in which users see them.
func (s *Store) newWarners() []warner {
	return []warner{
		{withPods, onEdit, func(set *request.Set, i int) ([]string, error) {
			return s.scaling.WarnManualScale(set.Edited, set.Out.Objects[i])
		}},
		{func(k *object.Kind) bool { return k.Scale != nil || k.Name == object.KindHorizontalPodAutoscaler }, onDeclare, s.scaling.WarnAutoscaler},
		{kinds(object.KindStatefulSet, object.KindPersistentVolumeClaim), always, s.claims.WarnReusedData},
		{kinds(object.KindStatefulSet, object.KindPersistentVolumeClaim, object.KindProjectPlacement), onDeclare, s.volumes.WarnUnknownVolumes},
		{kinds(object.KindStatefulSet, object.KindPersistentVolumeClaim, object.KindPersistentVolume, object.KindStorageClass), onDeclare, s.claims.WarnStorage},
		{withPods, onDeclare, s.claims.WarnImageFiles},
		{withPods, onDeclare, s.workloads.WarnCreated},
		{withPods, func(set *request.Set, i int) bool {
			return set.Edited == nil || set.Out.Results[i].Key.Kind != object.KindPod && (!set.By.WarnOnUpdate || onSpec(set, i))
		}, s.workloads.WarnBlockedPods},
		{withPods, onSpec, s.security.WarnPodSecurity},
		{kinds(object.KindNamespace), always, s.security.WarnPodSecurityLabels},
		{kinds(object.KindNamespace), always, s.workloads.WarnNotExclusive},
		{kinds(object.KindNamespace), always, s.projects.WarnDiscovery},
		{kinds(object.KindLimitRange), onDeclare, s.quotas.WarnLimitRange},
		{withPods, always, s.workloads.WarnReplaced},
		{withPods, onDeclare, s.workloads.WarnLabelClash},
		{kinds(object.KindService), onSpec, s.network.WarnAddresses},
		{kinds(object.KindService), onDeclare, s.network.WarnExposed},
		{kinds(object.KindService), onDeclare, s.network.WarnMetalLB},
		{kinds(object.KindEndpoints, object.KindEndpointSlice), onDeclare, s.network.WarnUnusedEndpoints},
		{kinds(object.KindRoleBinding, object.KindClusterRoleBinding), onDeclare, s.access.WarnInactiveBinding},
		{kinds(object.KindConfigMap, object.KindSecret), always, s.workloads.WarnRestartNeeded},
		{kinds(admissionpolicy.KindPolicy, admissionpolicy.KindBinding), onDeclare, s.access.WarnInactivePolicy},
		{kinds(object.KindAPIService), onDeclare, s.extensions.WarnMetricsService},
		{kinds(object.KindRuntimeClass), onDeclare, s.workloads.WarnMissingHandler},
		{kinds(object.KindPriorityClass), always, s.workloads.WarnDefaultClass},
		{kinds(object.KindDeployment, object.KindPersistentVolumeClaim), always, s.claims.WarnTwoWriters},
		{func(k *object.Kind) bool {
			return k.Scale != nil || k.Name == object.KindHorizontalPodAutoscaler || k.Name == object.KindPersistentVolumeClaim
		}, always, s.claims.WarnSharedWrites},
		{kinds(object.KindPersistentVolumeClaim), always, s.claims.WarnUnleased},
		{kinds(object.KindPersistentVolumeClaim), always, s.claims.WarnDirectoryOptions},
		{withPods, onSpec, s.workloads.WarnLargeSpec},
	}
}

// warn adds the warnings to the results of a set.
func (s *Store) warn(set *request.Set) error {
	set.Out = &Applied{}
	set.ChangedConfig = map[state.Key]bool{}
	set.Edited = nil
	var described []*request.Write
	for _, w := range set.Writes {
		if w.Next == nil || !w.Dirty && set.Manifests == nil || w.By.Exempt(request.RuleMutations) {
			continue
		}
		described = append(described, w)
		set.Out.Objects = append(set.Out.Objects, w.Next)
		set.Out.Results = append(set.Out.Results, w.Result)
		if !object.SameContent(w.Old, w.Next) {
			set.ChangedConfig[w.Key] = true
		}
	}
	if len(described) == 0 {
		return nil
	}
	for i, obj := range set.Out.Objects {
		if set.Manifests == nil {
			set.Edited = described[i].Old
		}
		kind := object.KindOf(obj)
		for _, w := range s.warners {
			if !w.applies(kind) || !w.when(set, i) {
				continue
			}
			warnings, err := w.warn(set, i)
			if err != nil {
				return err
			}
			set.Out.Results[i].Warnings = append(set.Out.Results[i].Warnings, warnings...)
		}
	}
	if set.Manifests == nil { // the first object decides on the warnings about the whole set
		set.Edited = described[0].Old
	}
	// A restore writes Secrets and workloads in separate sets.
	if onDeclare(set, 0) && !set.By.SeparateRequests && set.Restore == nil {
		s.workloads.WarnMissingConfig(set)
	}
	if onSpec(set, 0) {
		s.warnIneffective(set)
	}
	if onDeclare(set, 0) {
		s.network.WarnRouterPorts(set)
	}
	s.network.WarnIngresses(set)
	for i, w := range described {
		w.Result.Warnings = set.Out.Results[i].Warnings
	}
	return nil
}

// warnIneffective warns about settings that are valid but cannot have the intended effect.
func (s *Store) warnIneffective(set *request.Set) {
	nodes := s.workloads.NodeLabels()
	for i, obj := range set.Out.Objects {
		if r := &set.Out.Results[i]; r.Action != manifest.Unchanged {
			r.Warnings = append(r.Warnings, s.ineffective(obj, nodes)...)
		}
	}
}

func (s *Store) ineffective(obj object.Object, nodes podspec.NodeLabels) (out []string) {
	if template, hasTemplate := object.PodTemplateOf(obj); hasTemplate {
		out = append(workloads.WarnIneffectiveSpec(template.Spec, nodes), s.network.WarnUnknownHostAddresses(template.Spec)...)
	}
	switch o := obj.(type) {
	case *corev1.ResourceQuota:
		out = s.quotas.WarnUnknownCounts(o)
	case *rbacv1.Role:
		out = s.access.WarnUnknownResources(o.Rules)
	case *rbacv1.ClusterRole:
		out = s.access.WarnUnknownResources(o.Rules)
	case *object.AddressPool:
		out = s.network.WarnReservedAddresses(o)
	}
	out = append(out, s.owners.WarnMissingOwners(obj)...)
	for i := range out {
		out[i] = object.KindOf(obj).Singular + "/" + obj.GetName() + ": " + out[i]
	}
	return out
}

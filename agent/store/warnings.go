package store

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/consensus/state"
)

// A warner returns the warnings for the object at index i of a set.
type warner struct {
	applies func(*object.Kind) bool
	when    func(set *changeSet, i int) bool
	warn    func(s *Store, set *changeSet, i int) ([]string, error)
}

func always(*changeSet, int) bool { return true }

// onEdit selects changes to an existing object that do not come from a manifest.
func onEdit(set *changeSet, _ int) bool { return set.edited != nil }

// onSpec selects everything but edits that leave the spec as it is.
func onSpec(set *changeSet, i int) bool {
	return set.edited == nil || set.edited.GetGeneration() != set.out.Objects[i].GetGeneration()
}

// onDeclare selects the writes in which a user describes a whole object. A command such as "skein
// scale" does not repeat those warnings. The Kubernetes API does not distinguish the two.
func onDeclare(set *changeSet, i int) bool {
	return set.edited == nil || set.by.WarnOnUpdate && onSpec(set, i)
}

// warners lists the warnings about single objects, in the order in which users see them.
var warners = []warner{
	{withPods, onEdit, func(s *Store, set *changeSet, i int) ([]string, error) {
		return s.warnManualScale(set.edited, set.out.Objects[i])
	}},
	{func(k *object.Kind) bool { return k.Scale != nil || k.Name == object.KindHorizontalPodAutoscaler }, onDeclare, (*Store).warnAutoscaler},
	{kinds(object.KindStatefulSet, object.KindPersistentVolumeClaim), always, (*Store).warnReusedData},
	{kinds(object.KindStatefulSet, object.KindPersistentVolumeClaim, object.KindProjectPlacement), onDeclare, (*Store).warnUnknownVolumes},
	{kinds(object.KindStatefulSet, object.KindPersistentVolumeClaim, object.KindPersistentVolume, object.KindStorageClass), onDeclare, (*Store).warnStorage},
	{withPods, onDeclare, (*Store).warnImageFiles},
	{withPods, onDeclare, (*Store).warnCreated},
	{withPods, func(set *changeSet, i int) bool {
		return set.edited == nil || set.out.Results[i].Key.Kind != object.KindPod && (!set.by.WarnOnUpdate || onSpec(set, i))
	}, (*Store).warnBlockedPods},
	{withPods, onSpec, (*Store).warnPodSecurity},
	{kinds(object.KindNamespace), always, (*Store).warnPodSecurityLabels},
	{kinds(object.KindNamespace), always, (*Store).warnNotExclusive},
	{kinds(object.KindNamespace), always, (*Store).warnDiscovery},
	{kinds(object.KindLimitRange), onDeclare, (*Store).warnLimitRange},
	{withPods, always, (*Store).warnReplaced},
	{withPods, onDeclare, (*Store).warnLabelClash},
	{kinds(object.KindService), onSpec, (*Store).warnAddresses},
	{kinds(object.KindService), onDeclare, (*Store).warnExposed},
	{kinds(object.KindService), onDeclare, (*Store).warnMetalLB},
	{kinds(object.KindEndpoints, object.KindEndpointSlice), onDeclare, (*Store).warnUnusedEndpoints},
	{kinds(object.KindRoleBinding, object.KindClusterRoleBinding), onDeclare, (*Store).warnInactiveBinding},
	{kinds(object.KindConfigMap, object.KindSecret), always, (*Store).warnRestartNeeded},
	{kinds(admissionpolicy.KindPolicy, admissionpolicy.KindBinding), onDeclare, (*Store).warnInactivePolicy},
	{kinds(object.KindAPIService), onDeclare, (*Store).warnMetricsService},
	{kinds(object.KindRuntimeClass), onDeclare, (*Store).warnMissingHandler},
	{kinds(object.KindPriorityClass), always, (*Store).warnDefaultClass},
	{kinds(object.KindDeployment, object.KindPersistentVolumeClaim), always, (*Store).warnTwoWriters},
	{func(k *object.Kind) bool {
		return k.Scale != nil || k.Name == object.KindHorizontalPodAutoscaler || k.Name == object.KindPersistentVolumeClaim
	}, always, (*Store).warnSharedWrites},
	{kinds(object.KindPersistentVolumeClaim), always, (*Store).warnChanged},
	{kinds(object.KindPersistentVolumeClaim), always, (*Store).warnDirectoryOptions},
	{withPods, onSpec, (*Store).warnChanged},
}

// warn adds the warnings to the results of a set.
func (s *Store) warn(set *changeSet) error {
	set.out = &Applied{}
	set.changedConfig = map[state.Key]bool{}
	set.edited = nil
	var described []*write
	for _, w := range set.writes {
		if w.next == nil || !w.dirty && set.manifests == nil || w.by.exempt(ruleMutations) {
			continue
		}
		described = append(described, w)
		set.out.Objects = append(set.out.Objects, w.next)
		set.out.Results = append(set.out.Results, w.result)
		if !object.SameContent(w.old, w.next) {
			set.changedConfig[w.Key] = true
		}
	}
	if len(described) == 0 {
		return nil
	}
	for i, obj := range set.out.Objects {
		if set.manifests == nil {
			set.edited = described[i].old
		}
		kind := object.KindOf(obj)
		for _, w := range warners {
			if !w.applies(kind) || !w.when(set, i) {
				continue
			}
			warnings, err := w.warn(s, set, i)
			if err != nil {
				return err
			}
			set.out.Results[i].Warnings = append(set.out.Results[i].Warnings, warnings...)
		}
	}
	if set.manifests == nil { // the first object decides on the warnings about the whole set
		set.edited = described[0].old
	}
	// A restore writes Secrets and workloads in separate sets.
	if onDeclare(set, 0) && !set.by.SeparateRequests && set.restore == nil {
		s.warnMissingConfig(set)
	}
	if onSpec(set, 0) {
		s.warnIneffective(set)
	}
	if onDeclare(set, 0) {
		s.warnRouterPorts(set)
	}
	s.warnIngresses(set)
	for i, w := range described {
		w.result.Warnings = set.out.Results[i].Warnings
	}
	return nil
}

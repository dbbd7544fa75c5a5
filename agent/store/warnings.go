package store

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
)

// A warner returns the warnings for the object at index i of a set.
type warner struct {
	applies func(*object.Kind) bool
	when    func(*applySet) bool
	warn    func(s *Store, set *applySet, i int) ([]string, error)
}

func always(*applySet) bool { return true }

// onEdit selects changes to an existing object that do not come from a manifest.
func onEdit(set *applySet) bool { return set.edited != nil }

// onSpec selects everything but edits that leave the spec as it is.
func onSpec(set *applySet) bool {
	return set.edited == nil || set.edited.GetGeneration() != set.out.Objects[0].GetGeneration()
}

// onDeclare selects the writes in which a user describes a whole object. A command such as "skein
// scale" does not repeat those warnings. The Kubernetes API does not distinguish the two.
func onDeclare(set *applySet) bool { return set.edited == nil || set.by.Kubernetes && onSpec(set) }

// warners lists the warnings about single objects, in the order in which users see them.
var warners = []warner{
	{withPods, onEdit, func(s *Store, set *applySet, i int) ([]string, error) {
		return s.warnManualScale(set.edited, set.out.Objects[i])
	}},
	{func(k *object.Kind) bool { return k.Scale != nil || k.Name == object.KindHorizontalPodAutoscaler }, onDeclare, (*Store).warnAutoscaler},
	{kinds(object.KindStatefulSet, object.KindPersistentVolumeClaim), always, (*Store).warnReusedData},
	{kinds(object.KindStatefulSet, object.KindPersistentVolumeClaim, object.KindPersistentVolume, object.KindStorageClass), onDeclare, (*Store).warnStorage},
	{withPods, onDeclare, (*Store).warnImageFiles},
	{withPods, onDeclare, (*Store).warnCreated},
	{withPods, func(set *applySet) bool {
		return set.edited == nil || set.out.Results[0].Key.Kind != object.KindPod && (!set.by.Kubernetes || onSpec(set))
	}, (*Store).warnBlockedPods},
	{withPods, onSpec, (*Store).warnPodSecurity},
	{kinds(object.KindNamespace), always, (*Store).warnPodSecurityLabels},
	{kinds(object.KindLimitRange), onDeclare, (*Store).warnLimitRange},
	{withPods, always, (*Store).warnReplaced},
	{withPods, onDeclare, (*Store).warnLabelClash},
	{kinds(object.KindService), onDeclare, (*Store).warnExposed},
	{kinds(object.KindService), onDeclare, (*Store).warnMetalLB},
	{kinds(object.KindEndpoints, object.KindEndpointSlice), onDeclare, (*Store).warnUnusedEndpoints},
	{kinds(object.KindRoleBinding, object.KindClusterRoleBinding), onDeclare, (*Store).warnInactiveBinding},
	{kinds(object.KindConfigMap, object.KindSecret), always, (*Store).warnRestartNeeded},
	{kinds(admissionpolicy.KindPolicy, admissionpolicy.KindBinding), onDeclare, (*Store).warnNotEnforced},
	{kinds(object.KindPriorityClass), always, (*Store).warnDefaultClass},
	{kinds(object.KindDeployment, object.KindPersistentVolumeClaim), always, (*Store).warnTwoWriters},
	{kinds(object.KindPersistentVolumeClaim), always, (*Store).warnChanged},
	{withPods, onSpec, (*Store).warnChanged},
}

// warn adds the warnings to the results of a set.
func (s *Store) warn(set *applySet) error {
	for i, obj := range set.out.Objects {
		kind := object.KindOf(obj)
		for _, w := range warners {
			if !w.applies(kind) || !w.when(set) {
				continue
			}
			warnings, err := w.warn(s, set, i)
			if err != nil {
				return err
			}
			set.out.Results[i].Warnings = append(set.out.Results[i].Warnings, warnings...)
		}
	}
	if onDeclare(set) {
		s.warnMissingConfig(set)
	}
	if onSpec(set) {
		s.warnIneffective(set)
	}
	if onDeclare(set) {
		s.warnRouterPorts(set)
	}
	s.warnIngresses(set)
	return nil
}

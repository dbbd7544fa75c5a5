package clusterbackups

import (
	"cmp"
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/manifest"
)

// A stage orders the objects whose kinds have the same Kind.Restore.
type stage int

const (
	stageIngresses stage = iota // before the Services that wait for the router's ports
	stageOther                  // includes the Services and NetworkPolicies that Pods depend on
	stageOperated               // workloads that custom objects own; a running operator would create its own
	stageCustom
	stageGateways  // a Gateway without its routes would lose its claims on their hosts
	stageWorkloads // includes operators, which must find all their objects when they start
	stageQuotas    // a namespace may have been over its quota
	stageWebhooks  // a webhook that is not running yet would block the Pods of all workloads
)

func stageOf(s *manifest.Saved, operated map[*manifest.Saved]int) stage {
	switch obj := s.Object.(type) {
	case *apiextensionsv1.CustomResourceDefinition:
		if !apihelpers.IsCRDConditionTrue(obj, apiextensionsv1.NamesAccepted) {
			return stageCustom // after the definition that has the names
		}
	case *admissionv1.MutatingWebhookConfiguration, *admissionv1.ValidatingWebhookConfiguration, *admissionv1.ValidatingAdmissionPolicyBinding:
		return stageWebhooks
	}
	switch {
	case s.Kind.Name == object.KindIngress:
		return stageIngresses
	case s.Kind.Name == object.KindResourceQuota:
		return stageQuotas
	case s.Kind.Name == builtin.Gateways:
		return stageGateways
	case object.IsCustom(s.Kind.Name):
		return stageCustom
	case s.Kind.PodTemplate != nil && operated[s] > 0:
		return stageOperated
	case s.Kind.PodTemplate != nil, s.Kind.Name == object.KindHorizontalPodAutoscaler:
		return stageWorkloads
	}
	return stageOther
}

// order links the objects to their owners and dependents, and sorts them in place into the order in
// which they are restored. Within a stage, objects precede the custom objects that own them.
func order(objects []*manifest.Saved) []*manifest.Saved {
	byUID := make(map[types.UID]*manifest.Saved, len(objects))
	for _, s := range objects {
		byUID[s.Original().GetUID()] = s
	}
	for _, s := range objects {
		for _, ref := range s.Original().GetOwnerReferences() {
			if owner := byUID[ref.UID]; owner != nil {
				s.Owners = append(s.Owners, owner)
				owner.Dependents = append(owner.Dependents, s)
			}
		}
	}
	depths := make(map[*manifest.Saved]int, len(objects))
	for _, s := range objects {
		customDepth(s, depths)
	}
	slices.SortStableFunc(objects, func(a, b *manifest.Saved) int {
		return cmp.Or(cmp.Compare(a.Kind.Restore, b.Kind.Restore), cmp.Compare(stageOf(a, depths), stageOf(b, depths)), depths[b]-depths[a])
	})
	return objects
}

// customDepth returns the length of the longest chain of custom owners above s, and records it in
// depths.
func customDepth(s *manifest.Saved, depths map[*manifest.Saved]int) int {
	if depth, ok := depths[s]; ok {
		return depth
	}
	depths[s] = 0 // ends a cycle of owners
	for _, owner := range s.Owners {
		if object.IsCustom(owner.Kind.Name) {
			depths[s] = max(depths[s], customDepth(owner, depths)+1)
		}
	}
	return depths[s]
}

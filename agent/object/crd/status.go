package crd

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

type condition = apiextensionsv1.CustomResourceDefinitionCondition

// RecordStorageVersion adds the storage version to status.storedVersions.
func RecordStorageVersion(c *apiextensionsv1.CustomResourceDefinition) {
	for _, v := range c.Spec.Versions {
		if v.Storage && !slices.Contains(c.Status.StoredVersions, v.Name) {
			c.Status.StoredVersions = append(slices.Clip(c.Status.StoredVersions), v.Name)
		}
	}
}

// SetStatus accepts those names of a valid definition that no other definition in its group uses,
// and sets the conditions. A definition stays established if a later change conflicts. The reasons
// and messages are those of Kubernetes.
func SetStatus(c *apiextensionsv1.CustomResourceDefinition, others *Set, now time.Time) {
	set := func(next condition) { setCondition(c, next, now) }
	var conflict *condition
	c.Status.AcceptedNames, conflict = others.acceptNames(c.Name, c.Spec.Group, &c.Spec.Names, &c.Status.AcceptedNames)
	established := apihelpers.IsCRDConditionTrue(c, apiextensionsv1.Established)
	if conflict == nil {
		set(condition{Type: apiextensionsv1.NamesAccepted, Status: apiextensionsv1.ConditionTrue, Reason: "NoConflicts", Message: "no conflicts found"})
		set(condition{Type: apiextensionsv1.Established, Status: apiextensionsv1.ConditionTrue, Reason: "InitialNamesAccepted", Message: "the initial names have been accepted"})
	} else {
		set(*conflict)
		if !established {
			set(condition{Type: apiextensionsv1.Established, Status: apiextensionsv1.ConditionFalse, Reason: "NotAccepted", Message: "not all names are accepted"})
		}
	}
	if !apihelpers.IsProtectedCommunityGroup(c.Spec.Group) {
		return
	}
	approval := condition{Type: apiextensionsv1.KubernetesAPIApprovalPolicyConformant, Status: apiextensionsv1.ConditionTrue, Reason: "ApprovedAnnotation"}
	state, text := apihelpers.GetAPIApprovalState(c.Annotations)
	approval.Message = text
	if state != apihelpers.APIApproved {
		approval.Status = apiextensionsv1.ConditionFalse
		approval.Reason = "UnapprovedAnnotation"
	}
	set(approval)
}

// Terminate marks a definition as deleted, and adds the finalizer that keeps it until its objects are
// deleted.
func Terminate(c *apiextensionsv1.CustomResourceDefinition, now time.Time) {
	c.DeletionTimestamp = new(metav1.NewTime(now.UTC().Truncate(time.Second)))
	c.DeletionGracePeriodSeconds = new(int64)
	if !slices.Contains(c.Finalizers, apiextensionsv1.CustomResourceCleanupFinalizer) {
		c.Finalizers = append(c.Finalizers, apiextensionsv1.CustomResourceCleanupFinalizer)
	}
	setCondition(c, condition{Type: apiextensionsv1.Terminating, Status: apiextensionsv1.ConditionTrue, Reason: "InstanceDeletionInProgress", Message: "CustomResource deletion is in progress"}, now)
}

func setCondition(c *apiextensionsv1.CustomResourceDefinition, next condition, now time.Time) {
	next.LastTransitionTime = metav1.NewTime(now.UTC().Truncate(time.Second))
	old := apihelpers.FindCRDCondition(c, next.Type)
	if old == nil {
		c.Status.Conditions = append(c.Status.Conditions, next)
		return
	}
	if old.Status == next.Status {
		next.LastTransitionTime = old.LastTransitionTime
	}
	*old = next
}

// acceptNames returns the names that a definition may use, and the last conflict, if any. A
// conflicting name keeps its accepted value.
//
// Definitions with a conflict reserve the names that they wait for, the oldest first. The leader can
// therefore accept such a name without racing with a client that creates another definition.
func (s *Set) acceptNames(name, group string, want, have *apiextensionsv1.CustomResourceDefinitionNames) (apiextensionsv1.CustomResourceDefinitionNames, *condition) {
	resources := map[string]bool{}
	kinds := map[string]bool{}
	use := func(names *apiextensionsv1.CustomResourceDefinitionNames) {
		for _, resource := range append([]string{names.Plural, names.Singular}, names.ShortNames...) {
			resources[resource] = true
		}
		kinds[names.Kind] = true
		kinds[names.ListKind] = true
	}
	var waiting *Definition
	if i := slices.IndexFunc(s.stored, func(d *Definition) bool { return d.Name == name && d.Conflicting }); i >= 0 {
		waiting = s.stored[i]
	}
	for _, d := range slices.Concat(s.stored, s.all) {
		if d.Group != group || d.Name == name {
			continue
		}
		use(&d.Names)
		if d.Conflicting && (waiting == nil || cmp.Or(d.Created.Compare(waiting.Created), cmp.Compare(d.Name, name)) < 0) {
			use(&d.requested)
		}
	}
	var conflict *condition
	free := func(reason string, used map[string]bool, requested string, accepted ...string) bool {
		if !used[requested] || slices.Contains(accepted, requested) {
			return true
		}
		conflict = &condition{Type: apiextensionsv1.NamesAccepted, Status: apiextensionsv1.ConditionFalse, Reason: reason, Message: fmt.Sprintf("%q is already in use", requested)}
		return false
	}
	out := *have
	out.Categories = want.Categories
	if free("PluralConflict", resources, want.Plural, have.Plural) {
		out.Plural = want.Plural
	}
	if free("SingularConflict", resources, want.Singular, have.Singular) {
		out.Singular = want.Singular
	}
	if !slices.ContainsFunc(want.ShortNames, func(short string) bool { return !free("ShortNamesConflict", resources, short, have.ShortNames...) }) {
		out.ShortNames = want.ShortNames
	}
	if free("KindConflict", kinds, want.Kind, have.Kind) {
		out.Kind = want.Kind
	}
	if free("ListKindConflict", kinds, want.ListKind, have.ListKind) {
		out.ListKind = want.ListKind
	}
	return out, conflict
}

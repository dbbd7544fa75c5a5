package core

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// DefaultAccount is the ServiceAccount of Pods that do not specify one. It does not need to exist
// as an object.
const DefaultAccount = "default"

// AnnotationAPIToken, with the value APITokenMount, gives the new Pods of a workload Kubernetes'
// default for automountServiceAccountToken. It is set on the workload rather than on its template,
// so that changing it replaces no Pod.
const (
	AnnotationAPIToken = "skein.dev/api-token"
	APITokenMount      = "mount"
)

// ServiceAccountKind describes ServiceAccounts.
func ServiceAccountKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "ServiceAccount", APIVersion: "v1", Short: "sa", Namespaced: true, Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Validate Immutable Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: []schema.Rule{
			schema.Accept("automountServiceAccountToken", "secrets.name", "imagePullSecrets.name"),
			schema.ClusterSets("secrets.kind", "secrets.namespace", "secrets.uid", "secrets.apiVersion", "secrets.resourceVersion", "secrets.fieldPath"),
		},
	}, kind.Parts[corev1.ServiceAccount]{Columns: serviceAccountColumns})
}

// AccountOf returns the name of the ServiceAccount that a Pod runs as.
func AccountOf(s *corev1.PodSpec) string {
	return cmp.Or(s.ServiceAccountName, s.DeprecatedServiceAccount, DefaultAccount)
}

var serviceAccountColumns = []kind.ColumnOf[corev1.ServiceAccount]{
	kind.NameColumn[corev1.ServiceAccount](),
	kind.AgeColumn[corev1.ServiceAccount](),
}

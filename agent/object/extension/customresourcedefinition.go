// Package extension describes the kinds of the API group apiextensions.k8s.io.
package extension

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

type definition = apiextensionsv1.CustomResourceDefinition

// CustomResourceDefinitionKind describes CustomResourceDefinitions. Package crd validates them and
// computes their status, because that requires the schema packages and the other definitions.
func CustomResourceDefinitionKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "CustomResourceDefinition", APIVersion: "apiextensions.k8s.io/v1", Short: "crd", Manifest: true,
		Restore: kind.RestoreFirst, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Validate Immutable PodTemplate Scale Index Explain",
		Fields:  []schema.Rule{schema.AcceptAll("spec"), schema.ClusterSets("status")},
	}, kind.Parts[definition]{
		Columns:       columns,
		Default:       apiextensionsv1.SetObjectDefaults_CustomResourceDefinition,
		Spec:          func(d *definition) any { return &d.Spec },
		Status:        func(next, old *definition) { next.Status = *old.Status.DeepCopy() },
		RestoreStatus: func(next, saved *definition) { next.Status.StoredVersions = slices.Clone(saved.Status.StoredVersions) },
		Health:        health,
	})
}

func health(d *definition, _ func() []*corev1.Pod) (h kind.Health) {
	if c := apihelpers.FindCRDCondition(d, apiextensionsv1.NamesAccepted); c != nil && c.Status == apiextensionsv1.ConditionFalse {
		h.Add("names", "customresourcedefinition/"+d.Name+" has a name conflict: "+c.Message)
	}
	return h
}

var columns = []kind.ColumnOf[definition]{
	kind.NameColumn[definition](),
	{Name: "KIND", Cell: func(d *definition, _ *kind.TableOptions) string { return d.Spec.Names.Kind }},
	{Name: "SCOPE", Cell: func(d *definition, _ *kind.TableOptions) string { return string(d.Spec.Scope) }},
	{Name: "VERSIONS", Cell: func(d *definition, _ *kind.TableOptions) string {
		var served []string
		for _, v := range d.Spec.Versions {
			if v.Served {
				served = append(served, v.Name)
			}
		}
		return kind.OrNone(strings.Join(served, ","))
	}},
	kind.AgeColumn[definition](),
}

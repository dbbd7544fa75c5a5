package core

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// PodTemplateKind describes PodTemplates. The cluster only stores them. The rules for Pods apply
// when a client creates a Pod from one.
func PodTemplateKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "PodTemplate", APIVersion: "v1", Namespaced: true, Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Immutable Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  []schema.Rule{schema.AcceptAll("template")},
	}, kind.Parts[corev1.PodTemplate]{
		Columns: podTemplateColumns, Validate: validatePodTemplate, Spec: func(t *corev1.PodTemplate) any { return &t.Template },
	})
}

func validatePodTemplate(p *schema.Problems, t *corev1.PodTemplate) {
	p.Labels(t.Template.Labels, "template.metadata.labels")
	containers := t.Template.Spec.Containers
	if len(containers) == 0 {
		p.Add("template.spec.containers", "must have at least one container")
	}
	for i := range containers {
		p.Each(schema.Indexed("template.spec.containers", i)+".name", containers[i].Name, validation.IsDNS1123Label(containers[i].Name))
	}
}

var podTemplateColumns = []kind.ColumnOf[corev1.PodTemplate]{
	kind.NameColumn[corev1.PodTemplate](),
	{Name: "Containers", Cell: func(t *corev1.PodTemplate, _ *kind.TableOptions) string {
		return kind.Containers(&t.Template.Spec, func(c *corev1.Container) string { return c.Name })
	}},
	{Name: "Images", Cell: func(t *corev1.PodTemplate, _ *kind.TableOptions) string {
		return kind.OneLine(kind.Images(&t.Template.Spec))
	}},
	{Name: "Pod Labels", Cell: func(t *corev1.PodTemplate, _ *kind.TableOptions) string {
		return labels.FormatLabels(t.Template.Labels)
	}},
	kind.SkeinAgeColumn[corev1.PodTemplate](),
}

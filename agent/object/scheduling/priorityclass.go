// Package scheduling describes the kinds of the Kubernetes group scheduling.k8s.io.
package scheduling

import (
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// PriorityClassKind describes PriorityClasses.
func PriorityClassKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "PriorityClass", APIVersion: "scheduling.k8s.io/v1", Plural: "priorityclasses", Short: "pc", Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  []schema.Rule{schema.Accept("value", "globalDefault", "description", "preemptionPolicy")},
	}, kind.Parts[schedulingv1.PriorityClass]{Columns: columns, Default: setDefaults, Validate: validate, Immutable: immutable})
}

// maxValue is the highest user-defined priority. Higher values are reserved for the system.
const maxValue = 1_000_000_000

// System maps the built-in classes, which need no object, to their values.
var System = map[string]int32{"system-cluster-critical": 2 * maxValue, "system-node-critical": 2*maxValue + 1000}

// SystemDescription is the description of the built-in classes. isSystem compares it, so it must
// not change.
const SystemDescription = "Used for what the cluster cannot do without."

// isSystem reports whether c is a built-in class, exactly as the API lists it.
func isSystem(c *schedulingv1.PriorityClass) bool {
	value, ok := System[c.Name]
	return ok && c.Value == value && !c.GlobalDefault && c.Description == SystemDescription && len(c.Labels)+len(c.Annotations) == 0 &&
		c.PreemptionPolicy != nil && *c.PreemptionPolicy == corev1.PreemptLowerPriority
}

func setDefaults(c *schedulingv1.PriorityClass) {
	schema.SetDefault(&c.PreemptionPolicy, corev1.PreemptLowerPriority)
}

func validate(p *schema.Problems, c *schedulingv1.PriorityClass) {
	if isSystem(c) {
		return
	}
	if strings.HasPrefix(c.Name, "system-") {
		p.Hint("metadata.name", "choose another name, or use the built-in system-cluster-critical or system-node-critical", "%q: the prefix system- is reserved", schema.Clip(c.Name))
	}
	if c.Value > maxValue {
		p.Add("value", "%d is greater than %d", c.Value, maxValue)
	}
	if c.PreemptionPolicy != nil {
		p.OneOf("preemptionPolicy", string(*c.PreemptionPolicy), string(corev1.PreemptLowerPriority), string(corev1.PreemptNever))
	}
}

func immutable(next, old *schedulingv1.PriorityClass, p *schema.Problems) {
	const hint = "create another class and use it in the Pod templates"
	if next.Value != old.Value {
		p.Hint("value", hint, "cannot be changed from %d, because existing Pods may have been scheduled with that priority", old.Value)
	}
	if next.PreemptionPolicy != nil && old.PreemptionPolicy != nil && *next.PreemptionPolicy != *old.PreemptionPolicy {
		p.Hint("preemptionPolicy", hint, "cannot be changed from %s", *old.PreemptionPolicy)
	}
}

var columns = []kind.ColumnOf[schedulingv1.PriorityClass]{
	kind.NameColumn[schedulingv1.PriorityClass](),
	{Name: "Value", Type: kind.Integer, Cell: func(c *schedulingv1.PriorityClass, _ *kind.TableOptions) string { return kind.Itoa(c.Value) }},
	{Name: "Global-Default", Type: kind.Boolean, Cell: func(c *schedulingv1.PriorityClass, _ *kind.TableOptions) string {
		return strconv.FormatBool(c.GlobalDefault)
	}},
	kind.AgeColumn[schedulingv1.PriorityClass](),
	{Name: "PreemptionPolicy", Cell: func(c *schedulingv1.PriorityClass, _ *kind.TableOptions) string {
		if c.PreemptionPolicy == nil {
			return "-"
		}
		return string(*c.PreemptionPolicy)
	}},
}

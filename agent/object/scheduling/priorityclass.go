// Package scheduling describes the kinds of Kubernetes' group scheduling.k8s.io.
package scheduling

import (
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Format is the stored format that brought PriorityClasses.
const Format = kind.FormatReleased + 3

// PriorityClassKind describes PriorityClasses.
func PriorityClassKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "PriorityClass", APIVersion: "scheduling.k8s.io/v1", Plural: "priorityclasses", Short: "pc", Manifest: true, Since: Format,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  []schema.Rule{schema.Accept("value", "globalDefault", "description", "preemptionPolicy")},
	}, kind.Parts[schedulingv1.PriorityClass]{Columns: columns, Default: fill, Validate: validate, Immutable: immutable})
}

// maxValue is the highest priority that people give: what is above is the system's.
const maxValue = 1_000_000_000

// System are the values of the classes that are there without an object.
var System = map[string]int32{"system-cluster-critical": 2 * maxValue, "system-node-critical": 2*maxValue + 1000}

// SystemDescription is the description of those classes.
const SystemDescription = "Used for what the cluster cannot do without."

// isSystem tells whether a class is one of the system's, just as it is listed.
func isSystem(c *schedulingv1.PriorityClass) bool {
	value, ours := System[c.Name]
	return ours && c.Value == value && !c.GlobalDefault && c.Description == SystemDescription && len(c.Labels)+len(c.Annotations) == 0 &&
		c.PreemptionPolicy != nil && *c.PreemptionPolicy == corev1.PreemptLowerPriority
}

func fill(c *schedulingv1.PriorityClass) {
	schema.SetDefault(&c.PreemptionPolicy, corev1.PreemptLowerPriority)
}

func validate(p *schema.Problems, c *schedulingv1.PriorityClass) {
	if isSystem(c) {
		return
	}
	if strings.HasPrefix(c.Name, "system-") {
		p.Hint("metadata.name", "system-cluster-critical and system-node-critical are there already", "%q: names that begin with system- are the cluster's own", schema.Clip(c.Name))
	}
	if c.Value > maxValue {
		p.Add("value", "%d is more than %d", c.Value, maxValue)
	}
	if c.PreemptionPolicy != nil {
		p.OneOf("preemptionPolicy", string(*c.PreemptionPolicy), string(corev1.PreemptLowerPriority), string(corev1.PreemptNever))
	}
}

func immutable(next, old *schedulingv1.PriorityClass, p *schema.Problems) {
	const hint = "write another class, and name that in the templates"
	if next.Value != old.Value {
		p.Hint("value", hint, "cannot be changed: it is %d, and Pods were placed by it", old.Value)
	}
	if next.PreemptionPolicy != nil && old.PreemptionPolicy != nil && *next.PreemptionPolicy != *old.PreemptionPolicy {
		p.Hint("preemptionPolicy", hint, "cannot be changed: it is %s", *old.PreemptionPolicy)
	}
}

var columns = []kind.ColumnOf[schedulingv1.PriorityClass]{
	{Name: "NAME", Cell: func(c *schedulingv1.PriorityClass, _ *kind.TableOptions) string { return c.Name }},
	{Name: "VALUE", Cell: func(c *schedulingv1.PriorityClass, _ *kind.TableOptions) string { return kind.Itoa(c.Value) }},
	{Name: "GLOBAL-DEFAULT", Cell: func(c *schedulingv1.PriorityClass, _ *kind.TableOptions) string {
		return strconv.FormatBool(c.GlobalDefault)
	}},
	{Name: kind.ColumnAge, Cell: func(c *schedulingv1.PriorityClass, _ *kind.TableOptions) string {
		return kind.Stamp(c.CreationTimestamp.Time)
	}},
	{Name: "PREEMPTIONPOLICY", Cell: func(c *schedulingv1.PriorityClass, _ *kind.TableOptions) string {
		if c.PreemptionPolicy == nil {
			return "-"
		}
		return string(*c.PreemptionPolicy)
	}},
}

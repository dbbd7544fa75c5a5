package printer

import (
	"maps"
	"slices"
	"strings"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/health"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

// custom describes a custom object, which it may modify. Its fields are shown as in a manifest.
func (d *description) custom(obj *object.Custom, row *state.Row) error {
	d.put("Kind", obj.Kind+" ("+obj.APIVersion+")")
	if owner := metav1.GetControllerOfNoCopy(obj); owner != nil {
		d.put("Controlled by", owner.Kind+"/"+owner.Name)
	}
	report := health.Read(row.Body)
	if status, ok := obj.Content["status"].(map[string]any); ok && len(report.Conditions) > 0 {
		delete(status, "conditions")
		if len(status) == 0 {
			delete(obj.Content, "status")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(obj.Content)) {
		text, err := asYAML(obj.Content[name])
		if err != nil {
			return err
		}
		d.title(map[bool]string{true: strings.Replace(name, "s", "S", 1), false: name}[name == "spec" || name == "status"])
		for line := range strings.Lines(string(text)) {
			d.line("%s", strings.TrimSuffix(line, "\n"))
		}
		d.end()
	}
	d.customConditions(report)
	if len(d.related.Pods) == 0 {
		return nil
	}
	return d.pods(true)
}

func (d *description) customConditions(report *health.Report) {
	var list []condition
	for _, c := range report.Conditions {
		list = append(list, condition{name: c.Type, status: c.Status, reason: c.Reason, message: c.Message, since: metav1.NewTime(c.Since())})
	}
	d.conditions(list)
}

// definition describes a CustomResourceDefinition without its schemas.
func (d *description) definition(def *apiextensionsv1.CustomResourceDefinition, row *state.Row) {
	names := &def.Spec.Names
	d.put("Kind", names.Kind)
	d.put("Scope", string(def.Spec.Scope))
	d.put("Short names", kind.OrNone(strings.Join(names.ShortNames, ", ")))
	d.put("Categories", kind.OrNone(strings.Join(names.Categories, ", ")))
	if c := def.Spec.Conversion; c != nil {
		d.put("Conversion", string(c.Strategy))
	}
	d.put("Fields", `see "skein explain `+def.Name+`"`)
	table := [][]string{{"NAME", "PROPERTIES"}}
	for i := range def.Spec.Versions {
		v := &def.Spec.Versions[i]
		var properties []string
		add := func(name string, applies bool) {
			if applies {
				properties = append(properties, name)
			}
		}
		add("served", v.Served)
		add("storage", v.Storage)
		add("deprecated", v.Deprecated)
		add("status subresource", v.Subresources != nil && v.Subresources.Status != nil)
		add("scale subresource", v.Subresources != nil && v.Subresources.Scale != nil)
		table = append(table, []string{v.Name, kind.OrNone(strings.Join(properties, ", "))})
	}
	d.title("Versions")
	d.table(table)
	d.end()
	d.customConditions(health.Read(row.Body))
}

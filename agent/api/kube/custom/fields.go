package custom

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object/crd"
)

// selectableFields returns the names that field selectors may use, such as "spec.color".
func selectableFields(v *crd.Version) (names []string) {
	for _, f := range v.SelectableFields {
		names = append(names, strings.TrimPrefix(f.JSONPath, "."))
	}
	return names
}

// selectableValues returns a Stored.Fields function. A missing value is the empty string.
func selectableValues(names []string) func(runtime.Object) fields.Set {
	return func(obj runtime.Object) fields.Set {
		set := make(fields.Set, len(names))
		for _, name := range names {
			set[name] = ""
			if value, _, _ := unstructured.NestedFieldNoCopy(obj.(*unstructured.Unstructured).Object, strings.Split(name, ".")...); value != nil {
				set[name] = fmt.Sprint(value)
			}
		}
		return set
	}
}

package resource

import (
	"slices"

	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object"
)

// Indexes returns a Source.Index function for views that have the same labels as their rows, which
// are of the named kind. viewLabels are the exceptions: the keys that a view adds or changes.
func Indexes(kindName string, viewLabels ...string) func(labels.Selector, fields.Selector) string {
	return func(ls labels.Selector, fs fields.Selector) string {
		if node, ok := fs.RequiresExactMatch("spec.nodeName"); ok && node != "" && kindName == object.KindPod {
			return object.NodeIndex(node)
		}
		if kind, ok := object.KindNamed(kindName); !ok || kind.NoLabelIndex {
			return ""
		}
		requirements, _ := ls.Requirements()
		for _, r := range requirements {
			if value, ok := ls.RequiresExactMatch(r.Key()); ok && !slices.Contains(viewLabels, r.Key()) {
				return object.LabelIndex(r.Key(), value)
			}
		}
		return ""
	}
}

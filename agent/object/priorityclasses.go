package object

import (
	"maps"
	"slices"

	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// SystemPriorityClasses returns rows for the built-in PriorityClasses, which are not stored.
func SystemPriorityClasses() (out []*state.Row) {
	for _, name := range slices.Sorted(maps.Keys(scheduling.System)) {
		c := &schedulingv1.PriorityClass{Value: scheduling.System[name], Description: scheduling.SystemDescription}
		c.Name = name
		c.UID = types.UID(name)
		Default(c)
		if enc, err := Encode(c); err == nil {
			out = append(out, state.RowOf(enc))
		}
	}
	return out
}

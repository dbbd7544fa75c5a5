package cache

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"

	"github.com/skein-dev/skein/agent/object"
	schedulingobject "github.com/skein-dev/skein/agent/object/scheduling"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

func (c *Cache) clearClasses() {
	c.classes = map[string]*schedulingv1.PriorityClass{}
	for name, value := range schedulingobject.System {
		c.View.PutClass(name, scheduling.Priority{Value: value})
	}
}

func (c *Cache) putPriorityClass(row *state.Row) error {
	class, err := object.Decode[schedulingv1.PriorityClass](row)
	if err != nil {
		return err
	}
	c.classes[class.Name] = class
	c.View.PutClass(class.Name, priorityOf(class))
	c.syncDefaultClass()
	return nil
}

func (c *Cache) removePriorityClass(name string) {
	delete(c.classes, name)
	c.View.RemoveClass(name)
	c.syncDefaultClass()
}

func priorityOf(class *schedulingv1.PriorityClass) scheduling.Priority {
	return scheduling.Priority{Value: class.Value, NonPreempting: class.PreemptionPolicy != nil && *class.PreemptionPolicy == corev1.PreemptNever}
}

// syncDefaultClass sets the view's priority for Pods without a class. If there are several default
// classes, the one with the lowest priority wins.
func (c *Cache) syncDefaultClass() {
	var lowest *schedulingv1.PriorityClass
	for _, name := range slices.Sorted(maps.Keys(c.classes)) {
		if class := c.classes[name]; class.GlobalDefault && (lowest == nil || class.Value < lowest.Value) {
			lowest = class
		}
	}
	if lowest == nil {
		c.View.RemoveClass("")
		return
	}
	c.View.PutClass("", priorityOf(lowest))
}

// Package runtimeclass describes RuntimeClasses and applies them to Pods.
package runtimeclass

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Handler is the only handler that nodes have.
const Handler = "runc"

// Kind describes RuntimeClasses.
func Kind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "RuntimeClass", APIVersion: "node.k8s.io/v1", Plural: "runtimeclasses", Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: append(schema.Within("scheduling.tolerations", []schema.Rule{schema.Accept("key", "operator", "value", "effect", "tolerationSeconds")}),
			schema.Accept("handler", "overhead.podFixed", "scheduling.nodeSelector")),
	}, kind.Parts[nodev1.RuntimeClass]{Columns: columns, Validate: validate, Immutable: immutable})
}

func validate(p *schema.Problems, c *nodev1.RuntimeClass) {
	if c.Handler == "" {
		p.Hint("handler", "use "+Handler, "is required")
	} else {
		p.Each("handler", c.Handler, validation.IsDNS1123Label(c.Handler))
	}
	if c.Overhead != nil {
		podspec.ValidateOverhead(p, c.Overhead.PodFixed, "overhead.podFixed")
	}
	if s := c.Scheduling; s != nil {
		p.Labels(s.NodeSelector, "scheduling.nodeSelector")
		podspec.ValidateTolerations(p, s.Tolerations, "scheduling.tolerations")
	}
}

func immutable(next, old *nodev1.RuntimeClass, p *schema.Problems) {
	if next.Handler != old.Handler {
		p.Hint("handler", "delete the class and create it again", "cannot be changed from %s", old.Handler)
	}
}

var columns = []kind.ColumnOf[nodev1.RuntimeClass]{
	kind.NameColumn[nodev1.RuntimeClass](),
	{Name: "Handler", Cell: func(c *nodev1.RuntimeClass, _ *kind.TableOptions) string { return c.Handler }},
	kind.AgeColumn[nodev1.RuntimeClass](),
}

// CheckHandler returns an error if no node can run the Pods of a class. Running them under runc
// would remove the isolation that another handler promises.
func CheckHandler(c *nodev1.RuntimeClass) error {
	if c.Handler != Handler {
		return fmt.Errorf("RuntimeClass %q has the handler %q, but nodes have only %q", c.Name, c.Handler, Handler)
	}
	return nil
}

// Apply adds the overhead, node selector and tolerations of its class to a new Pod, or returns why
// the Pod is refused. class is nil if the Pod names none, or one that does not exist.
func Apply(s *corev1.PodSpec, class *nodev1.RuntimeClass) error {
	switch {
	case class == nil && s.RuntimeClassName != nil:
		return fmt.Errorf("RuntimeClass %q not found", *s.RuntimeClassName)
	case len(s.Overhead) > 0 && (class == nil || class.Overhead == nil):
		return errors.New("overhead is set, but the Pod has no RuntimeClass that defines it")
	case class == nil:
		return nil
	}
	if err := CheckHandler(class); err != nil {
		return err
	}
	if o := class.Overhead; o != nil {
		if len(s.Overhead) > 0 && !equality.Semantic.DeepEqual(s.Overhead, o.PodFixed) {
			return fmt.Errorf("overhead differs from that of RuntimeClass %q", class.Name)
		}
		s.Overhead = o.PodFixed.DeepCopy()
	}
	if class.Scheduling == nil {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(class.Scheduling.NodeSelector)) {
		value := class.Scheduling.NodeSelector[key]
		if own, set := s.NodeSelector[key]; set && own != value {
			return fmt.Errorf("nodeSelector requires %s=%s, but RuntimeClass %q requires the value %s", key, own, class.Name, value)
		}
		if s.NodeSelector == nil {
			s.NodeSelector = map[string]string{}
		}
		s.NodeSelector[key] = value
	}
	s.Tolerations = podspec.MergeTolerations(s.Tolerations, class.Scheduling.Tolerations)
	return nil
}

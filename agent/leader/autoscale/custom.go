package autoscale

import (
	"context"
	"errors"
	"fmt"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/consensus/state"
)

// A customTarget is a custom object with a scale subresource. It is read and written in its storage
// version, so that no autoscaler waits for a conversion webhook.
type customTarget struct {
	definition *crd.Definition
	object     *unstructured.Unstructured
	selector   string      // of its Pods
	path       []string    // of the replica count
	pods       []state.Key // the Pods that its selector matches
}

func splitPath(path string) []string { return strings.Split(strings.TrimPrefix(path, "."), ".") }

// loadCustom fills in a target whose kind is not built in.
func (c *Controller) loadCustom(ctx context.Context, ref autoscalingv2.CrossVersionObjectReference, t *target) error {
	kind := schema.GroupKind{Group: autoscaling.CustomGroup(ref), Kind: ref.Kind}
	d := c.kinds.Current().ForKind(kind)
	if d == nil {
		return fmt.Errorf("kind %s does not exist", kind)
	}
	scale := d.Storage().Scale()
	if scale == nil || scale.LabelSelectorPath == nil {
		return fmt.Errorf("kind %s has no scale subresource with a labelSelectorPath", kind)
	}
	t.key.Kind = d.Name
	row, ok := c.Store.Get(t.key)
	if !ok {
		return fmt.Errorf("%s %s not found", d.Names.Singular, ref.Name)
	}
	objs, err := c.kinds.Read(ctx, nil, d, d.Storage().Name, row)
	if err != nil {
		return err
	}
	custom := &customTarget{definition: d, object: objs[0], path: splitPath(scale.SpecReplicasPath)}
	replicas, found, err := unstructured.NestedInt64(custom.object.Object, custom.path...)
	if err != nil || !found {
		return fmt.Errorf("%s %s has no replica count at %s", d.Names.Singular, ref.Name, scale.SpecReplicasPath)
	}
	text, _, _ := unstructured.NestedString(custom.object.Object, splitPath(*scale.LabelSelectorPath)...)
	selector, err := labels.Parse(text)
	if err != nil || selector.Empty() {
		return fmt.Errorf("%s %s has no valid selector at %s", d.Names.Singular, ref.Name, *scale.LabelSelectorPath)
	}
	t.row = row
	t.custom = custom
	t.replicas = int32(replicas)
	custom.selector = text
	var podsErr error
	custom.pods, podsErr = c.selectPods(t.key.Namespace, selector)
	t.object, err = object.CustomFrom(d.Name, custom.object)
	return errors.Join(podsErr, err)
}

func (c *Controller) selectPods(namespace string, selector labels.Selector) (keys []state.Key, _ error) {
	index := ""
	requirements, _ := selector.Requirements()
	for _, r := range requirements {
		if value, ok := selector.RequiresExactMatch(r.Key()); ok {
			index = object.LabelIndex(r.Key(), value)
		}
	}
	for _, row := range c.Store.List(object.KindPod, namespace, index) {
		p, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if selector.Matches(labels.Set(p.Labels)) {
			keys = append(keys, row.Key)
		}
	}
	return keys, nil
}

// scaledCustom returns the object with another replica count, if its schema allows that count.
func (c *Controller) scaledCustom(ctx context.Context, t *customTarget, replicas int32) (object.Object, error) {
	next := t.object.DeepCopy()
	if err := unstructured.SetNestedField(next.Object, int64(replicas), t.path...); err != nil {
		return nil, err
	}
	ownership.ReleaseReplicasAt(next, t.path...)
	prepared, err := c.kinds.Prepare(ctx, crd.Request{Definition: t.definition, Object: next, Old: t.object, Subresource: "scale"})
	if err != nil {
		return nil, err
	}
	return prepared.Stored, nil
}

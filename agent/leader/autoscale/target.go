package autoscale

import (
	"context"
	"fmt"

	autoscalingv2 "k8s.io/api/autoscaling/v2"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/consensus/state"
)

// A target is the workload that an autoscaler names.
type target struct {
	key      state.Key
	row      *state.Row
	object   object.Object
	scale    **int32
	custom   *customTarget // replaces scale for a custom object
	replicas int32
	err      error // why it cannot be scaled
}

func (c *Controller) target(ctx context.Context, hpa *autoscalingv2.HorizontalPodAutoscaler) target {
	ref := hpa.Spec.ScaleTargetRef
	t := target{key: state.Key{Kind: ref.Kind, Namespace: hpa.Namespace, Name: ref.Name}}
	kind, known := object.KindNamed(ref.Kind)
	if (!known || kind.Scale == nil) && autoscaling.CustomGroup(ref) != "" {
		t.err = c.loadCustom(ctx, ref, &t)
		return t
	}
	if !known || kind.Scale == nil {
		t.err = fmt.Errorf("kind %s cannot be scaled", ref.Kind)
		return t
	}
	row, ok := c.Store.Get(t.key)
	if !ok {
		t.err = fmt.Errorf("%s %s not found", kind.Singular, ref.Name)
		return t
	}
	t.row = row
	t.object, t.err = object.DecodeAny(row)
	if t.err != nil {
		return t
	}
	t.scale = kind.Scale(t.object)
	t.replicas = 1
	if *t.scale != nil {
		t.replicas = **t.scale
	}
	return t
}

// scaled returns the target's object with another replica count.
func (c *Controller) scaled(ctx context.Context, t *target, replicas int32) (object.Object, error) {
	if t.custom != nil {
		return c.scaledCustom(ctx, t.custom, replicas)
	}
	*t.scale = &replicas
	ownership.ReleaseReplicas(t.object)
	t.object.SetGeneration(t.object.GetGeneration() + 1)
	return t.object, nil
}

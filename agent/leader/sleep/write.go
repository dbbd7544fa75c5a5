package sleep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// putToSleep stops idle targets in two steps, so that no request reaches a Pod that is about to
// stop. First the nodes hold new requests, and confirm that there was none since the last poll. Then
// the targets are scaled to zero. Wake interrupts this by changing a Service.
func (c *Controller) putToSleep(ctx context.Context, targets []*target) error {
	if len(targets) == 0 {
		return nil
	}
	defer c.queue.Add(controller.Everything) // reopens the Services after a failure
	var closing []object.Object
	for _, t := range targets {
		closing = append(closing, mark(autoscaling.OnDemandClosing, t.wakers...)...)
	}
	index, err := c.put(ctx, closing...)
	if err != nil {
		return err
	}
	c.poll(ctx, targets, index)
	var errs []error
	for _, t := range targets {
		if c.idle(t) && !projectop.OnTrial(c.Store, t.Deployment) { // a trial may have begun during the poll
			why := "no request or connection for " + kind.FormatDuration(autoscaling.IdleTimeout(t.hpa))
			errs = append(errs, c.scale(ctx, t.Deployment, 0, why, checks(t.wakers)...))
		}
		delete(c.usage, string(t.UID))
	}
	return errors.Join(slices.DeleteFunc(errs, controller.IsConflict)...)
}

// checks returns the operations that make a transaction fail if one of the Services has changed.
func checks(services []*corev1.Service) []*logv1.Op {
	var ops []*logv1.Op
	for _, s := range services {
		ops = append(ops, object.Check(object.KeyOf(s), object.Version(s)))
	}
	return ops
}

// Wake starts the sleeping Deployments that a Service selects, and keeps any that are about to sleep
// awake. It may be called concurrently with the controller.
func (c *Controller) Wake(ctx context.Context, service state.Key) error {
	for {
		if err := c.wake(ctx, service); !controller.IsConflict(err) || ctx.Err() != nil {
			return err
		}
	}
}

func (c *Controller) wake(ctx context.Context, service state.Key) error {
	row, ok := c.Store.Get(service)
	if !ok {
		return nil
	}
	s, err := object.Decode[corev1.Service](row)
	if err != nil || s.Annotations[autoscaling.AnnotationOnDemand] == "" {
		return err
	}
	// After this write, a Deployment has either been scaled to zero already, or will not be.
	if _, err := c.put(ctx, mark(autoscaling.OnDemand, s)...); err != nil {
		return err
	}
	all, err := list[appsv1.Deployment](c.Store, object.KindDeployment, s.Namespace, object.IndexOnDemand)
	if err != nil {
		return err
	}
	for _, d := range all {
		if autoscaling.Asleep(d) && len(autoscaling.ServicesOf(d, []*corev1.Service{s})) > 0 {
			if err := c.scale(ctx, d, 1, "a client is waiting for service/"+s.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// scale puts a Deployment to sleep or wakes it, and records why with its autoscaler.
func (c *Controller) scale(ctx context.Context, d *appsv1.Deployment, replicas int32, why string, ops ...*logv1.Op) error {
	from := kind.Deref(d.Spec.Replicas)
	now := controller.Stamp(c.Now())
	var condition *autoscalingv2.HorizontalPodAutoscalerCondition
	if replicas == 0 {
		d.Spec.Replicas = &replicas
		condition = asleepCondition(d)
		metav1.SetMetaDataAnnotation(&d.ObjectMeta, autoscaling.AnnotationAsleep, now.UTC().Format(time.RFC3339))
	} else {
		autoscaling.Wake(d)
	}
	ownership.ReleaseReplicas(d)
	d.Generation++
	changed := []object.Object{d}
	index := object.ScalesIndex(object.KindDeployment, d.Name)
	all, err := list[autoscalingv2.HorizontalPodAutoscaler](c.Store, object.KindHorizontalPodAutoscaler, d.Namespace, index)
	if err != nil {
		return err
	}
	if len(all) > 0 {
		hpa := slices.MinFunc(all, autoscaling.Compare)
		autoscaling.RecordDecision(hpa, autoscaling.Decision{At: now.Time, From: from, To: replicas, Why: why})
		s := &hpa.Status
		s.CurrentReplicas = replicas
		s.DesiredReplicas = replicas
		s.LastScaleTime = &now
		s.CurrentMetrics = nil
		s.Conditions = nil
		c.setCondition(hpa, condition)
		changed = append(changed, hpa)
	}
	for _, obj := range changed {
		op, err := object.Put(obj, object.Version(obj))
		if err != nil {
			return err
		}
		ops = append(ops, op)
	}
	if _, err := c.Commit(ctx, ops); err != nil {
		return err
	}
	c.Events.Eventf(controller.AboutObject(d), corev1.EventTypeNormal, "SuccessfulRescale", "from %d to %d replicas: %s", from, replicas, why)
	return nil
}

// mark sets AnnotationOnDemand to value, or removes it if value is empty. It returns the Services
// that it changed.
func mark(value string, services ...*corev1.Service) (changed []object.Object) {
	for _, s := range services {
		switch value {
		case s.Annotations[autoscaling.AnnotationOnDemand]:
			continue
		case "":
			delete(s.Annotations, autoscaling.AnnotationOnDemand)
		default:
			metav1.SetMetaDataAnnotation(&s.ObjectMeta, autoscaling.AnnotationOnDemand, value)
		}
		changed = append(changed, s)
	}
	return changed
}

// put writes objects in one transaction, and updates their versions.
func (c *Controller) put(ctx context.Context, objects ...object.Object) (index uint64, err error) {
	ops := make([]*logv1.Op, len(objects))
	for i, obj := range objects {
		if ops[i], err = object.Put(obj, object.Version(obj)); err != nil {
			return 0, err
		}
	}
	if index, err = c.Commit(ctx, ops); err != nil {
		return 0, err
	}
	for _, obj := range objects {
		obj.SetResourceVersion(fmt.Sprint(index))
	}
	return index, nil
}

func newCondition(status corev1.ConditionStatus, reason, message string) *autoscalingv2.HorizontalPodAutoscalerCondition {
	return &autoscalingv2.HorizontalPodAutoscalerCondition{Type: autoscaling.ConditionIdle, Status: status, Reason: reason, Message: message}
}

func asleepCondition(d *appsv1.Deployment) *autoscalingv2.HorizontalPodAutoscalerCondition {
	return newCondition(corev1.ConditionTrue, autoscaling.ReasonAsleep, "deployment/"+d.Name+" is sleeping; the next request starts it")
}

// setCondition sets ConditionIdle, or removes it if want is nil. It reports whether that changed hpa.
func (c *Controller) setCondition(hpa *autoscalingv2.HorizontalPodAutoscaler, want *autoscalingv2.HorizontalPodAutoscalerCondition) bool {
	s := &hpa.Status
	i := slices.IndexFunc(s.Conditions, func(c autoscalingv2.HorizontalPodAutoscalerCondition) bool {
		return c.Type == autoscaling.ConditionIdle
	})
	if i < 0 && want == nil || i >= 0 && want != nil && s.Conditions[i].Message == want.Message {
		return false
	}
	if i >= 0 {
		s.Conditions = slices.Delete(s.Conditions, i, i+1)
	}
	if want != nil {
		want.LastTransitionTime = controller.Stamp(c.Now())
		s.Conditions = append(s.Conditions, *want)
	}
	return true
}

func (c *Controller) writeCondition(
	ctx context.Context, hpa *autoscalingv2.HorizontalPodAutoscaler, want *autoscalingv2.HorizontalPodAutoscalerCondition,
) error {
	if !c.setCondition(hpa, want) {
		return nil
	}
	_, err := c.put(ctx, hpa)
	return err
}

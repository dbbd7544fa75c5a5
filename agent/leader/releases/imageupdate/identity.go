package imageupdate

import (
	"context"
	"maps"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// User is the user of automatic updates, as webhooks and the audit log see it. It has no
// credential and no role. Each update receives the rights for its own changes.
const User = "skein:updates"

// Submitter returns the identity of automatic updates.
func Submitter() *release.Submitter {
	return &release.Submitter{Name: "skein", Description: "automatic update", User: User, Groups: []string{"system:authenticated"}}
}

// Actor returns an Actor that can make only the changes of the update.
func (s *Source) Actor(ctx context.Context, submitter *release.Submitter) (write.Actor, error) {
	user, err := s.writer.ActAs(ctx, submitter, ownership.AutomaticUpdate)
	if err != nil {
		return write.Actor{}, err
	}

	user.Name = ownership.AutomaticUpdate
	user.Limit = s.limit
	if submitter.User == User && submitter.Impersonator == "" {
		user.Can = s.can
	}
	return user, nil
}

// updateVerbs are the permissions of User by resource. A run deletes an exited Pod to start it.
var updateVerbs = map[string][]string{
	"deployments": {"patch"}, "daemonsets": {"patch"}, "cronjobs": {"patch"}, "jobs": {"create", "patch", "delete"}, "pods": {"delete"},
}

func (s *Source) can(a authz.Attributes) error {
	if a.Namespace == s.namespace && a.Subresource == "" && slices.Contains(updateVerbs[a.Resource], a.Verb) {
		return nil
	}
	return &store.Error{Reason: store.Forbidden, Message: "an update may not " + a.String()}
}

// limit implements store.Writer.Limit.
func (s *Source) limit(key state.Key, old, next object.Object) error {
	if key.Namespace == s.namespace && s.permits(observe.RefOf(key), old, next) {
		return nil
	}
	return &store.Error{Reason: store.Forbidden, Message: "cannot change " + key.String() + ": an update may change only the digests of images"}
}

func (s *Source) permits(ref release.Ref, old, next object.Object) bool {
	if next == nil && ref.Kind == object.KindPod {
		return true
	}

	for _, update := range s.updates {
		replaced := release.Ref{Kind: object.KindJob, Name: update.Replaces}
		switch {
		case next == nil && ref == replaced:
			return true
		case next == nil, ref != update.Workload:
		case old == nil:
			return differInDigests(s.earlier.Find(replaced), next)
		default:
			return differInDigests(old, next)
		}
	}
	return false
}

// differInDigests reports whether two workloads differ at most in their digests and in the values that
// follow from those. old may be nil.
func differInDigests(old, next object.Object) bool {
	return old != nil && equality.Semantic.DeepEqual(WithoutDigests(old), WithoutDigests(next))
}

// WithoutDigests returns a copy of a workload without the values that an update changes.
func WithoutDigests(workload object.Object) object.Object {
	out := workload.(runtime.Object).DeepCopyObject().(object.Object)
	out.SetGeneration(0)
	delete(out.GetAnnotations(), object.AnnotationRollbackTarget)

	template, _ := object.PodTemplateOf(out)
	delete(template.Meta.Annotations, object.AnnotationImageDigests)
	delete(template.Meta.Annotations, autoupdate.AnnotationRestartWith)

	if job, ok := out.(*batchv1.Job); ok { // its successor is another object
		delete(job.Annotations, autoupdate.AnnotationReplacedData)
		maps.DeleteFunc(job.Annotations, func(key, _ string) bool { return object.IsClusterAnnotation(key) })
		return &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Labels: job.Labels, Annotations: job.Annotations, OwnerReferences: job.OwnerReferences}, Spec: job.Spec}
	}
	return out
}

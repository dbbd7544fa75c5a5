package controller

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// Controllers depend on these labels and annotations, so webhooks cannot change them.
var (
	controllerLabels = []string{
		object.LabelTemplateHash, appsv1.ControllerRevisionHashLabelKey, appsv1.StatefulSetPodNameLabel, appsv1.PodIndexLabel,
		batchv1.JobNameLabel, batchv1.ControllerUidLabel, batchv1.JobCompletionIndexAnnotation,
	}
	controllerAnnotations = []string{
		object.AnnotationExclusive, object.AnnotationImages, kind.AnnotationReplacedPod, mountopts.AnnotationReplica, mountopts.AnnotationLayerOwner,
		batchv1.JobCompletionIndexAnnotation, batchv1.JobIndexFailureCountAnnotation,
		batch.AnnotationScheduledAt, batch.AnnotationExtraRun,
	}
)

func clone(obj object.Object) object.Object {
	return obj.(runtime.Object).DeepCopyObject().(object.Object)
}

// A request asks for the admission of a draft. It shares no memory with the plan.
type request struct {
	draft    object.Object
	account  string                // the controller's ServiceAccount in Kubernetes
	selector *metav1.LabelSelector // labels that the result must have, or nil
	// keepsTime dates the object from the plan that drafted it, not from the one that stores it.
	keepsTime bool
}

func podRequest(pod *corev1.Pod, workload object.Object) request {
	pod = pod.DeepCopy()
	r := request{draft: pod}
	k := object.KindOf(workload)
	r.account = strings.ToLower(k.Name) + "-controller"
	switch w := workload.(type) {
	case *appsv1.Deployment:
		r.account = "replicaset-controller"
		r.selector = w.Spec.Selector.DeepCopy()
	case *appsv1.DaemonSet:
		r.account = "daemon-set-controller"
	case *corev1.ReplicationController:
		r.account = "replication-controller"
	case *batchv1.Job:
		r.keepsTime = true // a CronJob recognizes a Job's first Pods by their creation time
	}
	if r.selector == nil && k.Selector != nil {
		r.selector = k.Selector(workload).DeepCopy()
	}
	if k.Name != object.KindStatefulSet {
		// Webhooks derive the workload's name from generateName. It also tells the cache that the
		// Pod may differ from its siblings.
		pod.GenerateName = pod.Name[:strings.LastIndexByte(pod.Name, '-')+1]
	}
	return r
}

// hash identifies the draft apart from the fields that differ from one plan to the next.
func (r request) hash() [sha256.Size]byte {
	obj := clone(r.draft)
	obj.SetUID("")
	obj.SetCreationTimestamp(metav1.Time{})
	delete(obj.GetAnnotations(), kind.AnnotationReplacedPod)
	if obj.GetGenerateName() != "" {
		obj.SetName("")
	}
	return sha256.Sum256([]byte(kind.EncodeAnnotation(obj)))
}

// subject names the draft in messages. It omits a generated name, which changes with each attempt.
func (r request) subject() string {
	singular := object.KindOf(r.draft).Singular
	if r.draft.GetGenerateName() != "" {
		return "a " + singular
	}
	return singular + " " + r.draft.GetName()
}

// review calls the webhooks, and applies the cluster's own rules to their result. It returns the
// object to store and its size in bytes.
func (t *Term) review(ctx context.Context, r request) (obj object.Object, size int, err error) {
	by := &user.DefaultInfo{
		Name:   "system:serviceaccount:kube-system:" + r.account,
		Groups: []string{"system:serviceaccounts", "system:serviceaccounts:kube-system", user.AllAuthenticated},
	}

	obj = r.draft
	if t.Admitter != nil {
		if obj, err = t.Admitter.AdmitCreate(ctx, by, r.draft); err != nil {
			return nil, 0, err
		}
	}
	ns, err := t.namespace(r.draft.GetNamespace())
	if err != nil {
		return nil, 0, err
	}
	if !equality.Semantic.DeepEqual(obj, r.draft) {
		restore(obj, r.draft)
		if err := r.checkSelector(obj); err != nil {
			return nil, 0, err
		}
		placed, err := object.PlacementOf(t.Store, r.draft.GetNamespace())
		if err != nil {
			return nil, 0, err
		}
		if err := validate(obj, r.draft, ns, placed); err != nil {
			return nil, 0, fmt.Errorf("after a webhook changed it: %w", err)
		}
	}
	if pod, ok := obj.(*corev1.Pod); ok {
		if err := podsecurity.Enforce(ns, pod); err != nil {
			return nil, 0, err
		}
		if err := store.ApplyRuntimeClass(t.Store, &pod.Spec); err != nil {
			return nil, 0, err
		}
	}
	op, err := object.Put(obj, 0)
	return obj, len(op.GetPut().GetBody()), err
}

// namespace returns a Namespace, or nil if it does not exist.
func (t *Term) namespace(name string) (*corev1.Namespace, error) {
	row, ok := t.Store.Get(state.Key{Kind: object.KindNamespace, Name: name})
	if !ok {
		return nil, nil
	}
	return object.Decode[corev1.Namespace](row)
}

// validate rejects invalid fields that the draft did not have, and privileges that the namespace
// does not allow.
func validate(obj, draft object.Object, ns *corev1.Namespace, placed *placement.ProjectPlacement) error {
	var before, after schema.Problems
	draft = clone(draft)
	object.Default(draft) // validation requires defaults
	object.Validate(draft, &before)
	object.Validate(obj, &after)
	for _, p := range after.List {
		if !slices.Contains(before.List, p) {
			return fmt.Errorf("%s: %s", p.Path, p.Msg)
		}
	}
	for _, p := range object.PrivilegesBeyond(placed, obj) {
		if !p.AllowedBy(ns) {
			return fmt.Errorf("%s: namespace %q does not allow its Pods to use %s (see the annotation %s)", p.Path, obj.GetNamespace(), p.Description(), p.Policy)
		}
	}
	return nil
}

// checkSelector rejects a Pod that its workload would release and replace, over and over.
func (r request) checkSelector(obj object.Object) error {
	if r.selector == nil {
		return nil
	}
	selector, err := metav1.LabelSelectorAsSelector(r.selector)
	if err == nil && selector.Matches(labels.Set(r.draft.GetLabels())) && !selector.Matches(labels.Set(obj.GetLabels())) {
		return errors.New("a webhook changed its labels so that they do not match the selector")
	}
	return err
}

// restore undoes the changes to obj that its controller cannot work with, and sets the defaults of
// the fields that webhooks added.
func restore(obj, draft object.Object) {
	obj.SetName(draft.GetName())
	obj.SetGenerateName(draft.GetGenerateName())
	obj.SetNamespace(draft.GetNamespace())
	obj.SetUID(draft.GetUID())
	obj.SetGeneration(draft.GetGeneration())
	obj.SetResourceVersion("")
	obj.SetDeletionTimestamp(nil)
	obj.SetDeletionGracePeriodSeconds(nil)
	obj.SetOwnerReferences(draft.GetOwnerReferences())
	obj.SetLabels(restoreKeys(obj.GetLabels(), draft.GetLabels(), func(key string) bool { return slices.Contains(controllerLabels, key) }))
	obj.SetAnnotations(restoreKeys(obj.GetAnnotations(), draft.GetAnnotations(), func(key string) bool {
		return object.IsClusterAnnotation(key) || slices.Contains(controllerAnnotations, key)
	}))
	switch obj := obj.(type) {
	case *corev1.Pod:
		restorePod(obj, draft.(*corev1.Pod))
	case *corev1.PersistentVolumeClaim:
		obj.Status = draft.(*corev1.PersistentVolumeClaim).Status
		object.Default(obj)
	case *batchv1.Job:
		obj.Status = batchv1.JobStatus{}
		object.Default(obj)
	}
}

// restoreKeys returns mutated with the protected keys as they are in original.
func restoreKeys(mutated, original map[string]string, protected func(key string) bool) map[string]string {
	out := map[string]string{}
	maps.Copy(out, mutated)
	maps.DeleteFunc(out, func(key, _ string) bool { return protected(key) })
	for key, value := range original {
		if protected(key) {
			out[key] = value
		}
	}
	return out
}

func restorePod(pod, draft *corev1.Pod) {
	pod.Status = draft.Status
	if owner := object.BuiltinController(draft); owner != nil && owner.Kind == object.KindDaemonSet {
		pod.Spec.NodeName = draft.Spec.NodeName
		cache.PinTo(&pod.Spec, cache.PinnedTo(&draft.Spec))
	}
	cache.PinToNodeName(&pod.Spec)
	podspec.Default(&pod.Spec)
	podspec.DefaultNewPod(&pod.Spec)

	pins := object.Pins(pod.Annotations)
	before := slices.Concat(draft.Spec.InitContainers, draft.Spec.Containers)
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		i := slices.IndexFunc(before, func(old corev1.Container) bool { return old.Name == c.Name })
		if i < 0 || before[i].Image != c.Image {
			delete(pins, c.Name) // the digest belongs to another image
		}
		if i >= 0 && !equality.Semantic.DeepEqual(before[i].Resources, c.Resources) {
			delete(pod.Annotations, quota.AnnotationLimits) // a LimitRange must not reset these values
		}
	}

	delete(pod.Annotations, object.AnnotationImages)
	if len(pins) > 0 {
		kind.SetJSONAnnotation(pod, object.AnnotationImages, pins)
	}
}

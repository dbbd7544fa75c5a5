package job

import (
	"maps"
	"slices"
	"strconv"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// envIndex is the environment variable that holds a Pod's completion index.
const envIndex = "JOB_COMPLETION_INDEX"

// Legacy labels that Job Pods carry in addition to the batch.kubernetes.io ones.
const (
	oldLabelJob = "job-name"
	oldLabelUID = "controller-uid"
)

// newPod returns a new, unscheduled Pod of a Job. failures is the number of earlier failures of its
// index.
func newPod(j *batchv1.Job, index, failures int, random uint64, uid string, now time.Time) *corev1.Pod {
	template := j.Spec.Template.DeepCopy()
	labels := maps.Clone(template.Labels)
	annotations := object.InheritedAnnotations(template.Annotations)
	if labels == nil {
		labels = map[string]string{}
	}
	if j.Annotations[batch.AnnotationExtraRun] != "" {
		annotations[batch.AnnotationExtraRun] = "true"
	}
	labels[batchv1.JobNameLabel] = j.Name
	labels[oldLabelJob] = j.Name
	labels[batchv1.ControllerUidLabel] = string(j.UID)
	labels[oldLabelUID] = string(j.UID)
	if !batch.Overlaps(&j.Spec) {
		annotations[object.AnnotationExclusive] = "true" // not replaced while it may still be running
	}
	podspec.FromTemplate(&template.Spec)
	cache.PinToNodeName(&template.Spec)
	if index != noIndex {
		text := strconv.Itoa(index)
		labels[batchv1.JobCompletionIndexAnnotation] = text
		annotations[batchv1.JobCompletionIndexAnnotation] = text
		if j.Spec.BackoffLimitPerIndex != nil {
			annotations[batchv1.JobIndexFailureCountAnnotation] = strconv.Itoa(failures)
		}
		template.Spec.Hostname = j.Name + "-" + text
		for _, list := range [][]corev1.Container{template.Spec.InitContainers, template.Spec.Containers} {
			for i := range list {
				if c := &list[i]; !slices.ContainsFunc(c.Env, func(e corev1.EnvVar) bool { return e.Name == envIndex }) {
					c.Env = append(c.Env, corev1.EnvVar{Name: envIndex, Value: text})
				}
			}
		}
	}
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: podName(j.Name, index, random), Namespace: j.Namespace, UID: types.UID(uid), CreationTimestamp: controller.Stamp(now), Generation: 1,
			Labels: labels, Annotations: annotations, OwnerReferences: []metav1.OwnerReference{object.ControllerRef(j)},
		},
		Spec:   template.Spec,
		Status: corev1.PodStatus{Phase: corev1.PodPending},
	}
}

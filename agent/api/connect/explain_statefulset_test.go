package connect_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestExplainFailedStatefulSetUpdate(t *testing.T) {
	w := apitest.New(t)
	w.ApplyMany(t, object.KindStatefulSet, "db", 1, 1)
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindStatefulSet, Namespace: "default", Name: "db0"})
	set, err := object.Decode[appsv1.StatefulSet](row)
	if err != nil {
		t.Fatal(err)
	}
	set.Status = appsv1.StatefulSetStatus{ObservedGeneration: set.Generation, CurrentRevision: "db0-one", UpdateRevision: "db0-two"}
	w.Put(set)
	putPod(w, "db0-0", 80, false, func(p *corev1.Pod) {
		p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(set)}
		p.Labels = map[string]string{appsv1.ControllerRevisionHashLabelKey: "db0-two"}
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{
			Name: "c", RestartCount: 2, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
			LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1, Reason: "Error"}},
		}}
	})
	wantExplanation(w, "sts", "db0", "Apply a fix to continue the update.")

	for i, name := range []string{"db0-one", "db0-two"} {
		rev := &object.Revision{}
		rev.ObjectMeta = metav1.ObjectMeta{Namespace: "default", Name: name, OwnerReferences: []metav1.OwnerReference{object.ControllerRef(set)}}
		rev.UID = types.UID(name)
		rev.Spec.Number = int64(i + 1)
		rev.Status.Healthy = &set.CreationTimestamp
		w.Put(rev)
	}
	wantExplanation(w, "sts", "db0", "the first updated Pod, pod/db0-0", "skein rollout undo sts/db0 --to-revision 1", "may have changed the data")

	set.Status.Conditions = []appsv1.StatefulSetCondition{{Type: apps.StatefulSetProgressing, Status: corev1.ConditionFalse, Reason: object.ReasonRolledBack, Message: "revision 2 was rolled back"}}
	w.Put(set)
	wantExplanation(w, "sts", "db0", "revision 2 was rolled back", "skein restart sts/db0")
}

// failPull records that a Pod's node cannot pull the image of the Pod's successor.
func failPull(p *corev1.Pod) {
	request := &core.NextImages{Images: []core.NextImage{{Image: "db:2"}}}
	kind.SetJSONAnnotation(p, core.AnnotationNextImages, request)
	p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: request.Condition(), Status: corev1.ConditionFalse, Reason: "ErrImagePull", Message: "connection refused"})
}

func TestExplainWaitingStatefulSet(t *testing.T) {
	w := apitest.New(t)
	w.ApplyMany(t, object.KindStatefulSet, "db", 1, 1)
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindStatefulSet, Namespace: "default", Name: "db0"})
	set, err := object.Decode[appsv1.StatefulSet](row)
	if err != nil {
		t.Fatal(err)
	}
	owned := func(p *corev1.Pod) { p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(set)} }
	putPod(w, "db0-0", 80, false, owned)
	putPod(w, "db0-1", 80, true, func(p *corev1.Pod) {
		owned(p)
		failPull(p)
	})
	wantExplanation(w, "sts", "db0", "The scale-down is waiting: pod/db0-0 is not ready", "cannot pull the new image: connection refused", "pod/db0-1 keeps running")
}

func TestAwaitReportsFailedPull(t *testing.T) {
	w := apitest.New(t)
	w.ApplyMany(t, object.KindStatefulSet, "db", 1, 1)
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindStatefulSet, Namespace: "default", Name: "db0"})
	set, err := object.Decode[appsv1.StatefulSet](row)
	if err != nil {
		t.Fatal(err)
	}
	set.Status.ObservedGeneration = set.Generation
	w.Put(set)
	putPod(w, "db0-0", 80, true, func(p *corev1.Pod) {
		p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(set)}
		failPull(p)
	})
	last, _ := w.Await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "statefulset", Namespace: "default", Name: "db0"}, TimeoutMs: 20})
	if !strings.Contains(last.GetError(), "cannot pull the new image: connection refused") {
		t.Errorf("error = %q, want the reason of the failed pull", last.GetError())
	}
}

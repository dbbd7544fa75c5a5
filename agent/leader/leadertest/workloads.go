package leadertest

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// Deploy creates or updates a Deployment. Its Pods have a readiness probe, so they are available as
// soon as they are ready; see NoProbe.
func (w *World) Deploy(name string, replicas int32, image string, change ...func(*appsv1.Deployment)) {
	w.T.Helper()
	labels := map[string]string{"app": name}
	d := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("deploy-" + name), Generation: 1},
	}
	if row, ok := w.Store.Get(DeploymentKey(name)); ok {
		d = Decode[appsv1.Deployment](w, row)
		d.Generation++
	}
	d.Spec.Replicas = &replicas
	d.Spec.Selector = &metav1.LabelSelector{MatchLabels: labels}
	d.Spec.Template = corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: image, ReadinessProbe: &corev1.Probe{}}}},
	}
	for _, c := range change {
		c(d)
	}
	w.Put(d)
}

// DeploymentKey returns the key of a Deployment in the default namespace.
func DeploymentKey(name string) state.Key {
	return state.Key{Kind: object.KindDeployment, Namespace: "default", Name: name}
}

// Deployment returns a Deployment, which must exist.
func (w *World) Deployment(name string) *appsv1.Deployment {
	w.T.Helper()
	row, ok := w.Store.Get(DeploymentKey(name))
	if !ok {
		w.T.Fatalf("deployment %s does not exist", name)
	}
	return Decode[appsv1.Deployment](w, row)
}

// WantComplete checks that a Deployment has exactly this many replicas, all updated and available,
// and that its status is current.
func (w *World) WantComplete(name string, replicas int32) {
	w.T.Helper()
	s := w.Deployment(name).Status
	got := []int32{s.Replicas, s.UpdatedReplicas, s.ReadyReplicas, s.AvailableReplicas, s.UnavailableReplicas}
	if want := []int32{replicas, replicas, replicas, replicas, 0}; !slices.Equal(got, want) {
		w.T.Errorf("%s has replicas, updated, ready, available, unavailable %v, want %v", name, got, want)
	}
	if s.ObservedGeneration != w.Deployment(name).Generation {
		w.T.Errorf("%s has observed generation %d, want %d", name, s.ObservedGeneration, w.Deployment(name).Generation)
	}
}

// EditDeployment changes a Deployment and increments its generation.
func (w *World) EditDeployment(name string, change func(*appsv1.Deployment)) {
	d := w.Deployment(name)
	change(d)
	d.Generation++
	w.Put(d)
}

// DaemonSetKey returns the key of a DaemonSet in the default namespace.
func DaemonSetKey(name string) state.Key {
	return state.Key{Kind: object.KindDaemonSet, Namespace: "default", Name: name}
}

// PutDaemonSet creates or updates a DaemonSet.
func (w *World) PutDaemonSet(name, image string, change ...func(*appsv1.DaemonSet)) {
	w.T.Helper()
	d := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("ds-" + name), Generation: 1}}
	if row, ok := w.Store.Get(DaemonSetKey(name)); ok {
		d = Decode[appsv1.DaemonSet](w, row)
		d.Generation++
	}
	labels := map[string]string{"app": name}
	d.Spec.Selector = &metav1.LabelSelector{MatchLabels: labels}
	d.Spec.Template = corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: image, ReadinessProbe: &corev1.Probe{}}}},
	}
	for _, c := range change {
		c(d)
	}
	object.KindsByName[object.KindDaemonSet].Default(d)
	w.Put(d)
}

// DaemonPods describes the Pods of a DaemonSet, such as "n1 v1 ready, n2 v1".
func (w *World) DaemonPods(name string) string {
	w.T.Helper()
	var out []string
	for _, p := range w.Pods() {
		if p.Labels["app"] != name || p.DeletionTimestamp != nil {
			continue
		}
		text := p.Spec.NodeName + " " + p.Spec.Containers[0].Image
		if slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue }) {
			text += " ready"
		}
		out = append(out, text)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

// WantDaemonPods checks the result of DaemonPods.
func (w *World) WantDaemonPods(name, want string) {
	w.T.Helper()
	if got := w.DaemonPods(name); got != want {
		w.T.Errorf("%s has %q, want %q", name, got, want)
	}
}

// WantOnlyImage checks that every Pod runs image and belongs to a Revision, and that the status of
// every Revision matches its Pods.
func (w *World) WantOnlyImage(image string) {
	w.T.Helper()
	for _, p := range w.Pods() {
		owner := metav1.GetControllerOf(p)
		row, ok := w.Store.Get(state.Key{Kind: object.KindRevision, Namespace: p.Namespace, Name: owner.Name})
		if !ok || row.UID != string(owner.UID) {
			w.T.Errorf("pod %s has no owner", p.Name)
		}
		if got := p.Spec.Containers[0].Image; got != image {
			w.T.Errorf("pod %s runs %s, want %s", p.Name, got, image)
		}
	}
	for _, row := range w.Store.List(object.KindRevision, "", "") {
		rev := Decode[object.Revision](w, row)
		if owner := metav1.GetControllerOf(rev); owner.UID == "deploy-gone" {
			w.T.Errorf("revision %s has no owner", rev.Name)
		}
		pods := w.Store.List(object.KindPod, "", object.OwnerIndex(row.UID))
		if int(rev.Status.Replicas) != len(pods) || rev.Status.AvailableReplicas != rev.Status.Replicas {
			w.T.Errorf("revision %s has status %+v, want %d replicas, all available", rev.Name, rev.Status, len(pods))
		}
	}
}

// JobKey returns the key of a Job in the default namespace.
func JobKey(name string) state.Key {
	return state.Key{Kind: object.KindJob, Namespace: "default", Name: name}
}

// PutJob creates a Job. The image tag selects the behavior of its Pods.
func (w *World) PutJob(name, image string, change ...func(*batchv1.JobSpec)) {
	w.T.Helper()
	j := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("job-" + name), Generation: 1}}
	j.Spec.Template.Spec = corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "main", Image: image}}}
	for _, c := range change {
		c(&j.Spec)
	}
	object.Default(j)
	w.Put(j)
}

// Job returns a Job, which must exist.
func (w *World) Job(name string) *batchv1.Job {
	w.T.Helper()
	return Decode[batchv1.Job](w, MustGet(w, JobKey(name)))
}

// PutPriorityClass creates a PriorityClass.
func (w *World) PutPriorityClass(name string, value int32) {
	w.Put(&schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "class"}, Value: value})
}

// PutReplicaSet creates or updates a ReplicaSet.
func (w *World) PutReplicaSet(name string, replicas int32, image string) {
	w.T.Helper()
	s := &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("rs-" + name), Generation: 1}}
	if row, ok := w.Store.Get(state.Key{Kind: object.KindReplicaSet, Namespace: "default", Name: name}); ok {
		s = Decode[appsv1.ReplicaSet](w, row)
		s.Generation++
	}
	labels := map[string]string{"app": name}
	s.Spec.Replicas = &replicas
	s.Spec.Selector = &metav1.LabelSelector{MatchLabels: labels}
	s.Spec.Template = corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: image, ReadinessProbe: &corev1.Probe{}}}},
	}
	w.Put(s)
}

// Progressing returns the Progressing condition of a Deployment.
func (w *World) Progressing(name string) appsv1.DeploymentCondition {
	w.T.Helper()
	c := deployment.ConditionOf(w.Deployment(name).Status.Conditions, appsv1.DeploymentProgressing)
	if c == nil {
		w.T.Fatalf("%s has no Progressing condition", name)
	}
	return *c
}

// WantProgress checks the reason of the Progressing condition of Deployment "web", and that its
// message contains all words.
func (w *World) WantProgress(when, reason string, words ...string) {
	w.T.Helper()
	c := w.Progressing("web")
	if c.Reason != reason {
		w.T.Errorf("%s, progress is %s (%s), want %s", when, c.Reason, c.Message, reason)
	}
	for _, word := range words {
		if !strings.Contains(c.Message, word) {
			w.T.Errorf("%s, progress message is %q, want it to contain %q", when, c.Message, word)
		}
	}
}

// StatefulSetKey returns the key of a StatefulSet in the default namespace.
func StatefulSetKey(name string) state.Key {
	return state.Key{Kind: object.KindStatefulSet, Namespace: "default", Name: name}
}

// PutStatefulSet creates or updates a StatefulSet.
func (w *World) PutStatefulSet(name string, replicas int32, image string, change ...func(*appsv1.StatefulSet)) {
	w.T.Helper()
	s := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("set-" + name), Generation: 1}}
	if row, ok := w.Store.Get(StatefulSetKey(name)); ok {
		s = Decode[appsv1.StatefulSet](w, row)
		s.Generation++
	}
	labels := map[string]string{"app": name}
	s.Spec.Replicas = &replicas
	s.Spec.ServiceName = name
	s.Spec.Selector = &metav1.LabelSelector{MatchLabels: labels}
	s.Spec.Template = corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels, Annotations: s.Spec.Template.Annotations},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: image, ReadinessProbe: &corev1.Probe{}}}},
	}
	for _, c := range change {
		c(s)
	}
	w.Put(s)
}

// StatefulPods describes the Pods of a StatefulSet, such as "db-0 v1 ready, db-1 v1".
func (w *World) StatefulPods(set string) string {
	w.T.Helper()
	var out []string
	for _, p := range w.Pods() {
		if !strings.HasPrefix(p.Name, set+"-") {
			continue
		}
		text := p.Name + " " + p.Spec.Containers[0].Image
		if slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
		}) {
			text += " ready"
		}
		out = append(out, text)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

// WantStatefulPods checks the result of StatefulPods.
func (w *World) WantStatefulPods(set, want string) {
	w.T.Helper()
	if got := w.StatefulPods(set); got != want {
		w.T.Errorf("%s has %q, want %q", set, got, want)
	}
}

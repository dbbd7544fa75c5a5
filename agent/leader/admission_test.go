package leader_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/printer"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// fakeWebhook labels every object with its name, except those of the app "exempt".
type fakeWebhook struct {
	mu     sync.Mutex
	delay  time.Duration
	mutate func(object.Object) error
	calls  map[string]int // by user
}

func (f *fakeWebhook) MutatesCreate(obj object.Object) bool { return f.MatchesCreate(obj) }

func (f *fakeWebhook) MatchesCreate(obj object.Object) bool {
	return obj.GetLabels()["app"] != "exempt"
}

func (f *fakeWebhook) AdmitCreate(ctx context.Context, by user.Info, obj object.Object) (object.Object, error) {
	f.mu.Lock()
	f.calls[strings.TrimPrefix(by.GetName(), "system:serviceaccount:kube-system:")]++
	delay := f.delay
	mutate := f.mutate
	f.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	out := obj.(runtime.Object).DeepCopyObject().(object.Object)
	labels := map[string]string{"admitted": obj.GetName()}
	maps.Copy(labels, obj.GetLabels())
	out.SetLabels(labels)
	if mutate == nil {
		return out, nil
	}
	return out, mutate(out)
}

func (f *fakeWebhook) set(delay time.Duration, mutate func(object.Object) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.delay = delay
	f.mutate = mutate
}

func (f *fakeWebhook) callsByUser() map[string]int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.calls)
}

func withWebhook(t *testing.T, test func(*leadertest.World, *fakeWebhook)) {
	t.Helper()
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		hook := &fakeWebhook{delay: 10 * time.Millisecond, calls: map[string]int{}}
		w.StopLeader()
		w.Configure(func(c *leader.Config) { c.Admitter = hook })
		w.StartLeader()
		w.Settle()
		test(w, hook)
	})
}

func onPod(change func(*corev1.Pod)) func(object.Object) error {
	return func(obj object.Object) error {
		if p, ok := obj.(*corev1.Pod); ok {
			change(p)
		}
		return nil
	}
}

func deny(object.Object) error { return errors.New("denied by policy") }

func TestControllersAdmitEachObjectOnce(t *testing.T) {
	withWebhook(t, func(w *leadertest.World, hook *fakeWebhook) {
		hook.set(10*time.Millisecond, onPod(func(p *corev1.Pod) {
			p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "sidecar", Image: "app:v1"})
			p.OwnerReferences = nil
			p.Annotations = nil
			p.Spec.Affinity = nil
			delete(p.Labels, appsv1.ControllerRevisionHashLabelKey)
		}))
		w.Deploy("web", 20, "app:v1")
		w.PutStatefulSet("db", 2, "app:v1", leadertest.ClaimTemplate("1Gi"))
		w.PutDaemonSet("logs", "app:v1")
		w.PutReplicaSet("plain", 2, "app:v1")
		w.PutJob("once", "app:v1")
		w.Sleep(3 * time.Minute)

		w.WantComplete("web", 20)
		want := map[string]int{"replicaset-controller": 22, "statefulset-controller": 4, "daemon-set-controller": 3, "job-controller": 1}
		if diff := cmp.Diff(want, hook.callsByUser()); diff != "" {
			t.Errorf("calls (-want +got):\n%s", diff)
		}
		if got := len(w.Pods()); got != 28 {
			t.Errorf("got %d Pods, want 28", got)
		}
		for _, p := range w.Pods() {
			if p.Labels["admitted"] != p.Name || len(p.Spec.Containers) != 2 || len(p.OwnerReferences) != 1 || p.Spec.NodeName == "" {
				t.Errorf("pod %s is not the admitted, owned and scheduled Pod: %v", p.Name, p)
			}
		}
		for _, row := range w.Store.List(object.KindPersistentVolumeClaim, "default", "") {
			if c := leadertest.Decode[corev1.PersistentVolumeClaim](w, row); c.Labels["admitted"] != c.Name {
				t.Errorf("claim %s was not admitted", c.Name)
			}
		}
	})
}

func TestEphemeralClaimsAreAdmitted(t *testing.T) {
	withWebhook(t, func(w *leadertest.World, _ *fakeWebhook) {
		w.Deploy("web", 1, "app:v1", func(d *appsv1.Deployment) {
			var set appsv1.StatefulSet
			set.Spec.Template = *d.Spec.Template.DeepCopy()
			leadertest.ClaimTemplate("1Gi")(&set)
			d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{
				Ephemeral: &corev1.EphemeralVolumeSource{VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: set.Spec.VolumeClaimTemplates[0].Spec}},
			}}}
		})
		w.Sleep(time.Second)
		name := w.OnlyPod().Name + "-scratch"
		if c := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.MustGet(w, leadertest.ClaimKey(name))); c.Labels["admitted"] != name {
			t.Errorf("claim %s was not admitted", name)
		}
	})
}

func TestRefusedPodsAreReportedAndRetried(t *testing.T) {
	for _, tt := range []struct {
		name, want string
		mutate     func(object.Object) error
	}{
		{"denied", "denied by policy", deny},
		{"invalid", "spec.containers[1].name", onPod(func(p *corev1.Pod) {
			p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "Not Valid", Image: "app:v1"})
		})},
		{"privileged", "does not allow", onPod(func(p *corev1.Pod) {
			p.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: new(true)}
		})},
		{"relabeled", "selector", onPod(func(p *corev1.Pod) { p.Labels["app"] = "other" })},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withWebhook(t, func(w *leadertest.World, hook *fakeWebhook) {
				failure := func() *appsv1.DeploymentCondition {
					return deployment.ConditionOf(w.Deployment("web").Status.Conditions, appsv1.DeploymentReplicaFailure)
				}
				hook.set(10*time.Millisecond, tt.mutate)
				w.Deploy("web", 30, "app:v1")
				w.Sleep(50 * time.Second)
				if c := failure(); c == nil || !strings.Contains(c.Message, tt.want) {
					t.Errorf("ReplicaFailure = %v, want a message with %q", c, tt.want)
				}
				if pods, replicas := len(w.Pods()), w.Deployment("web").Status.Replicas; pods != 0 || replicas != 0 {
					t.Errorf("got %d Pods and status.replicas %d, want none", pods, replicas)
				}
				if got := w.Events("web")["FailedCreate"]; got != 1 {
					t.Errorf("got %d FailedCreate Events, want 1", got)
				}
				if got := hook.callsByUser()["replicaset-controller"]; got > 20 {
					t.Errorf("got %d calls, want at most 20", got)
				}
				hook.set(0, nil)
				w.Sleep(time.Minute)
				w.WantComplete("web", 30)
				if c := failure(); c != nil {
					t.Errorf("ReplicaFailure = %v, want none", c)
				}
			})
		})
	}
}

func TestHangingWebhookDelaysOnlyItsOwnPods(t *testing.T) {
	withWebhook(t, func(w *leadertest.World, hook *fakeWebhook) {
		w.Deploy("web", 3, "app:v1")
		w.Deploy("exempt", 3, "app:v1")
		w.Sleep(10 * time.Second)
		hook.set(30*time.Second, nil)
		w.PowerOff("n3")
		w.Sleep(20 * time.Second)
		w.WantComplete("exempt", 3)
		if got := w.ReadyPods("web"); got != 2 {
			t.Errorf("got %d ready Pods while the webhook hangs, want 2", got)
		}
		w.Sleep(30 * time.Second)
		w.WantComplete("web", 3)
		if !slices.ContainsFunc(w.Pods(), func(p *corev1.Pod) bool {
			old := object.Replaces(p)
			return p.Labels["app"] == "web" && old != nil && old.Node == "n3"
		}) {
			t.Error("no Pod records that it replaces the Pod on n3")
		}
	})
}

func TestMutatedPodsAreScheduledIndividually(t *testing.T) {
	withWebhook(t, func(w *leadertest.World, hook *fakeWebhook) {
		w.Deploy("web", 1, "app:v1")
		w.Sleep(10 * time.Second)
		hook.set(0, onPod(func(p *corev1.Pod) { p.Spec.NodeSelector = map[string]string{"disk": "ssd"} }))
		w.Deploy("web", 3, "app:v1")
		w.Sleep(10 * time.Second)
		w.EditNode("n2", func(n *corev1.Node) { metav1.SetMetaDataLabel(&n.ObjectMeta, "disk", "ssd") })
		w.Sleep(10 * time.Second)
		w.WantComplete("web", 3)
		for _, p := range w.Pods() {
			if len(p.Spec.NodeSelector) > 0 && p.Spec.NodeName != "n2" {
				t.Errorf("pod %s runs on %q, want n2", p.Name, p.Spec.NodeName)
			}
		}
	})
}

func TestRolloutWithWebhookAndFullQuota(t *testing.T) {
	withWebhook(t, func(w *leadertest.World, hook *fakeWebhook) {
		hook.set(time.Second, nil)
		w.Put(&corev1.ResourceQuota{
			ObjectMeta: metav1.ObjectMeta{Name: "team", Namespace: "default", UID: "team"},
			Spec:       corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourcePods: resource.MustParse("4")}},
		})
		w.Deploy("web", 4, "app:v1", leadertest.Rolling(0, 1))
		w.Sleep(20 * time.Second)
		w.Deploy("exempt", 2, "app:v1") // would take any quota that the rollout lets go
		w.Sleep(time.Second)
		w.Deploy("web", 4, "app:v2", leadertest.Rolling(0, 1))
		w.Sleep(2 * time.Minute)
		w.WantComplete("web", 4)
	})
}

func TestCronJobRunStaysDueUntilAdmitted(t *testing.T) {
	withWebhook(t, func(w *leadertest.World, hook *fakeWebhook) {
		hook.set(time.Second, deny)
		c := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Name: "report", Namespace: "default", UID: "cron", Generation: 1, CreationTimestamp: metav1.Now()}}
		c.Spec.Schedule = "5 * * * *"
		c.Spec.JobTemplate.Spec.Template.Spec = corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "main", Image: "app:works"}}}
		object.Default(c)
		w.Put(c)
		w.Sleep(7 * time.Minute)
		if jobs, events := w.Count(object.KindJob), w.Events("report")["FailedCreate"]; jobs != 0 || events == 0 {
			t.Fatalf("got %d Jobs and %d FailedCreate Events, want only Events", jobs, events)
		}
		w.Watch(func(*logv1.Txn) {
			if n := w.Count(object.KindJob); n > 1 {
				t.Errorf("got %d Jobs, want 1", n)
			}
		})
		hook.set(time.Second, nil)
		w.Sleep(time.Minute)
		runs := batch.CronRecordOf(leadertest.Decode[batchv1.CronJob](w, leadertest.MustGet(w, object.KeyOf(c)))).Runs
		if len(runs) != 1 || runs[0].Job == "" {
			t.Fatalf("runs = %+v, want one with a Job", runs)
		}
		if j := w.Job(runs[0].Job); j.Labels["admitted"] != j.Name {
			t.Errorf("job %s was not admitted", j.Name)
		}
	})
}

func TestStuckJobWithAdmittedPodsIsReplaced(t *testing.T) {
	for _, tt := range []struct {
		name      string
		deletePod bool
		want      string
	}{
		{"first Pod", false, "app:works"},
		{"replacement Pod", true, "app:missing"}, // the deleted Pod may have run
	} {
		t.Run(tt.name, func(t *testing.T) {
			withWebhook(t, func(w *leadertest.World, hook *fakeWebhook) {
				hook.set(2*time.Second, nil)
				c := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Name: "report", Namespace: "default", UID: "cron", Generation: 1, CreationTimestamp: metav1.Now()}}
				c.Spec.Schedule = "* * * * *"
				c.Spec.ConcurrencyPolicy = batchv1.ForbidConcurrent
				c.Spec.JobTemplate.Spec.Template.Spec = corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "main", Image: "app:missing"}}}
				object.Default(c)
				w.Put(c)
				w.Sleep(90 * time.Second)
				if tt.deletePod {
					w.Delete(object.KeyOf(w.OnlyPod()))
				}
				w.Sleep(time.Minute)
				c = leadertest.Decode[batchv1.CronJob](w, leadertest.MustGet(w, object.KeyOf(c)))
				c.Spec.JobTemplate.Spec.Template.Spec.Containers[0].Image = "app:works"
				w.Put(c)
				w.Sleep(20 * time.Second)
				if got := w.OnlyPod().Spec.Containers[0].Image; got != tt.want {
					t.Errorf("the Pod has the image %s, want %s", got, tt.want)
				}
			})
		})
	}
}

func TestRefusedStatefulSetPodIsNotBlamedOnClaim(t *testing.T) {
	withWebhook(t, func(w *leadertest.World, hook *fakeWebhook) {
		hook.set(0, deny)
		w.PutStatefulSet("db", 1, "app:v1")
		w.Sleep(5 * time.Second)
		set := leadertest.Decode[appsv1.StatefulSet](w, w.Store.List(object.KindStatefulSet, "default", "")[0])
		text := printer.Explain(set, noPods{}, time.Now()).String()
		if !strings.Contains(text, "denied by policy") || strings.Contains(text, "PersistentVolumeClaim") {
			t.Errorf("got this explanation, want the refusal and no claim:\n%s", text)
		}
	})
}

type noPods struct{ kind.Facts }

func (noPods) Pods(object.Object) []*corev1.Pod { return nil }

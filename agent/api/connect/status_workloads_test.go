package connect_test

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
)

func inDefault(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}
}

// readyPods stores owner together with n ready Pods on n1, and returns the Pods.
func readyPods(w *apitest.World, owner object.Object, n int) (out []*corev1.Pod) {
	w.T.Helper()
	w.Put(owner)
	for i := range n {
		p := &corev1.Pod{ObjectMeta: inDefault(fmt.Sprint(owner.GetName(), "-", i)), Spec: corev1.PodSpec{NodeName: "n1"}}
		p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(owner)}
		p.Status = corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
		w.Put(p)
		out = append(out, p)
	}
	return out
}

// wantText fails unless text contains want, ignoring line breaks.
func wantText(w *apitest.World, text, want string) {
	w.T.Helper()
	if !strings.Contains(strings.Join(strings.Fields(text), " "), want) {
		w.T.Errorf("got\n%s\nwant it to contain %q", text, want)
	}
}

func TestStatusReadyCountIgnoresJobsAndSurplus(t *testing.T) {
	w := apitest.New(t)
	readyPods(w, &appsv1.ReplicaSet{ObjectMeta: inDefault("short"), Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(3))}}, 2)
	readyPods(w, &appsv1.ReplicaSet{ObjectMeta: inDefault("surplus"), Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(1))}}, 3)
	readyPods(w, &batchv1.Job{ObjectMeta: inDefault("job")}, 2)
	wantText(w, statusText(w), "Pods: 3 of 4 ready")
}

func TestPodRemainingOnTaintedNodeIsReported(t *testing.T) {
	t.Parallel()
	evict := func(p *corev1.Pod) { core.SetEviction(p, corev1.PodCondition{Reason: core.ReasonTainted}) }
	for reason, block := range map[string]func(w *apitest.World, p *corev1.Pod){
		"nothing else would run it: 0/3 nodes fit": func(_ *apitest.World, p *corev1.Pod) {
			evict(p)
			core.SetEvictionBlock(p, core.BlockByRoom("0/3 nodes fit"))
		},
		"its replacement fits on no other node: 0/3 nodes fit": func(w *apitest.World, p *corev1.Pod) {
			evict(p)
			next := &corev1.Pod{ObjectMeta: inDefault("next")}
			next.OwnerReferences = p.OwnerReferences
			next.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: "0/3 nodes fit"}}
			w.Put(next)
		},
		"the volume of claim data is on this node": func(_ *apitest.World, p *corev1.Pod) {
			p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
			core.SetPodVolumes(p, map[string]core.PodVolume{"data": {ID: "v"}})
		},
	} {
		t.Run(reason, func(t *testing.T) {
			w := apitest.New(t)
			w.Put(&corev1.Node{
				ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"},
				Spec:       corev1.NodeSpec{Taints: []corev1.Taint{{Key: "team", Value: "data", Effect: corev1.TaintEffectNoExecute}}},
			})
			p := readyPods(w, &appsv1.ReplicaSet{ObjectMeta: inDefault("rs"), Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(1))}}, 1)[0]
			block(w, p)
			w.Put(p)
			wantText(w, statusText(w), "pod default/rs-0 remains on n1 despite a taint that it does not tolerate: "+reason)
			for kind, name := range map[string]string{"rs": "rs", "node": "n1"} {
				text, _ := w.Explain(kind, name)
				wantText(w, text, "pod/rs-0 remains on n1 despite a taint that it does not tolerate "+reason)
			}
			w.Server.Cfg.Records = fakeRecords{}
			text, err := w.Explain("pod", "rs-0")
			if err != nil {
				t.Fatal(err)
			}
			wantText(w, text, reason)
		})
	}
}

func TestDaemonSetWithMisspelledLabelIsReported(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1", Labels: map[string]string{corev1.LabelOSStable: "linux"}}})
	d := &appsv1.DaemonSet{ObjectMeta: inDefault("logs")}
	d.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelOSStable: "Linux"}
	w.Put(d)
	wantText(w, statusText(w), "Notes: daemonset default/logs has no Pods")
	text, _ := w.Explain("ds", "logs")
	wantText(w, text, "no node has the label kubernetes.io/os=Linux; did you mean kubernetes.io/os=linux?")
}

func TestApplyWarnsAboutIneffectiveFields(t *testing.T) {
	t.Parallel()
	pod := func(spec string) string {
		return "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i}], " + spec + "}}"
	}
	antiAffinity := func(key string) string {
		return pod("affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: " + key + ", labelSelector: {}}]}}")
	}
	spread := func(when string) string {
		return pod("topologySpreadConstraints: [{topologyKey: row, maxSkew: 1, whenUnsatisfiable: " + when + ", labelSelector: {}}]")
	}
	quota := func(name string) string {
		return "{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {" + name + ": 0}}}"
	}
	for manifest, want := range map[string]string{
		antiAffinity(corev1.LabelTopologyZone): `so the rule does not keep Pods apart; run "skein label node NAME topology.kubernetes.io/zone=VALUE" to label each node`,
		antiAffinity("rakc"):                   "did you mean rack?",
		antiAffinity("rack"):                   "",
		spread("DoNotSchedule"):                "pod/p: no node has the label row (the topologyKey in topologySpreadConstraints), so its Pods will stay pending",
		spread("ScheduleAnyway"):               "",

		pod("nodeSelector: {kubernetes.io/os: Linux}"):      "did you mean kubernetes.io/os=linux?",
		pod("nodeSelector: {beta.kubernetes.io/os: linux}"): "",

		pod("initContainers: [{name: i, image: i, resources: {requests: {memory: 256m}}}]"): "the suffix m means thousandths of a byte; use 256Mi",

		quota("count/deployment"):       "count/deployment has no effect because there is no namespaced resource with that name; did you mean count/deployments.apps?",
		quota("count/job.batch"):        "did you mean count/jobs.batch?",
		quota("count/secrts"):           "did you mean count/secrets?",
		quota("count/deployments.apps"): "",
		quota("count/pods"):             "",
	} {
		w := apitest.Start(t)
		w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1", Labels: map[string]string{corev1.LabelOSStable: "linux", "rack": "1"}}})
		out, err := w.Apply(manifest)
		if got := strings.Join(out.GetWarnings(), "\n"); err != nil || !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, %v; want %q", manifest, got, err, want)
		}
	}
}

func TestMilliByteMemoryLimitIsRejected(t *testing.T) {
	_, err := apitest.New(t).Apply("{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i, resources: {limits: {memory: 256m}}}]}}")
	if got := apitest.Hint(err); !strings.Contains(got, "the suffix m means thousandths of a byte; use 256Mi") {
		t.Errorf("Apply() = %v with hint %q; want a hint about the suffix m", err, got)
	}
}

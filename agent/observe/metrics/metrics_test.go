package metrics

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/routestats"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// fakeConsensus is a Consensus whose leader is n1.
type fakeConsensus struct {
	store *state.Store
	t     testing.TB
}

func (a *fakeConsensus) Store() *state.Store { return a.store }
func (*fakeConsensus) IsLeader() bool        { return true }
func (*fakeConsensus) Leader() string        { return "n1" }
func (*fakeConsensus) Term() uint64          { return 7 }
func (*fakeConsensus) Contact() time.Time    { return time.Now() }

func (*fakeConsensus) Members() ([]consensus.Member, uint64, error) {
	return []consensus.Member{{Name: "n1", Voter: true}, {Name: "n2", Voter: true}, {Name: "n3"}}, 1, nil
}

func (*fakeConsensus) Progress(string) (consensus.Progress, bool) {
	return consensus.Progress{LastIndex: 5, Behind: 2, LastContact: time.Now()}, true
}

func (a *fakeConsensus) put(objects ...object.Object) {
	a.t.Helper()
	for _, obj := range objects {
		if secret, ok := obj.(*corev1.Secret); ok {
			var err error
			if obj, err = object.SealSecret(secret, nil, plainSealer{}); err != nil {
				a.t.Fatal(err)
			}
		}
		op, err := object.Put(obj, object.AnyVersion)
		if err != nil {
			a.t.Fatal(err)
		}
		if err := a.store.Apply(a.store.Index()+1, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
			a.t.Fatal(err)
		}
	}
}

// plainSealer does not encrypt, so that tests can detect leaked Secret data.
type plainSealer struct{ object.Sealer }

func (plainSealer) Seal(secret []byte, _ string) ([]byte, error) {
	return append(make([]byte, 29), secret...), nil
}

func newServer(t testing.TB) (*Server, *fakeConsensus) {
	a := &fakeConsensus{state.New(), t}
	return New(Config{
		Pods: func() []*state.Row { return a.store.List(object.KindPod, "", object.NodeIndex("n1")) }, Samples: samples(),
		PodLink: func(string) string { return "lo" }, PodLinks: "lo", DataDir: t.TempDir(),
		Name: "n1", Version: "v1", Consensus: a, Logger: slog.New(slog.DiscardHandler),
		SelfTest: func() SelfTest { return SelfTest{Probes: map[string]bool{"dns": false, "pod": true}, Mode: "fallback"} },
		Traffic: func(context.Context) ([]*skeinv1.ServiceTraffic, error) {
			return []*skeinv1.ServiceTraffic{{Namespace: "default", Name: "web", Begun: 12, Open: 3}}, nil
		},
		Peers: func() []Peer { return []Peer{{Name: "n2", State: "alive", RoundTrip: time.Millisecond}} },
		Controllers: func() []Controller {
			return []Controller{{Name: "scheduler", Ready: 1, Waiting: 2, Reconciled: 10, Failed: 3, Busy: 4 * time.Second}}
		},
	}), a
}

// samples returns a Config.Samples function that reports fixed usage for each Pod's first
// container.
func samples(pods ...*corev1.Pod) func(context.Context) ([]*skeinv1.ContainerSample, error) {
	return func(context.Context) ([]*skeinv1.ContainerSample, error) {
		var out []*skeinv1.ContainerSample
		for _, p := range pods {
			out = append(out, &skeinv1.ContainerSample{
				PodUid: string(p.UID), Container: p.Spec.Containers[0].Name, Attempt: 1, CpuNs: 2.5e9, Periods: 100, Throttled: 40, ThrottledNs: 1.5e9,
				WorkingSetBytes: 3 << 20, ChargedBytes: 5 << 20, AnonymousBytes: 1 << 20, FileBytes: 4 << 20, UnreclaimedBytes: 1 << 20, Pids: 3, Processes: 1,
			})
		}
		return out, nil
	}
}

func scrape(t testing.TB, h http.Handler) string {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	if w.Code != http.StatusOK {
		t.Fatalf("scrape returned status %d, want 200: %s", w.Code, w.Body)
	}
	return w.Body.String()
}

func webPod(i int) *corev1.Pod {
	yes := true
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: fmt.Sprintf("web-%d", i), UID: types.UID(fmt.Sprintf("uid-%d", i)), CreationTimestamp: metav1.Unix(1e9, 0),
			OwnerReferences: []metav1.OwnerReference{{Kind: "Revision", Name: "web-1", Controller: &yes}},
		},
		Spec: corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{
			Name: "web", Image: "nginx", Env: []corev1.EnvVar{{Name: "PASSWORD", Value: "hunter2"}},
			Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m"), corev1.ResourceMemory: resource.MustParse("64Mi")}},
		}}},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: "10.64.0.2",
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}, {Type: corev1.PodScheduled, Status: corev1.ConditionTrue}},
			ContainerStatuses: []corev1.ContainerStatus{{
				Name: "web", Ready: true, RestartCount: 2, Image: "nginx", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Unix(1e9, 0)}},
				LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 137, Reason: "OOMKilled"}},
			}},
		},
	}
}

// allObjects returns objects of every kind that has metrics, with all reported fields set.
func allObjects() []object.Object {
	two := int32(2)
	yes := true
	return append(workloads(),
		webPod(1),
		&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "bad", UID: "uid-bad"},
			Spec: corev1.PodSpec{Containers: []corev1.Container{{
				Name: "bad", Image: "nothing", Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("1Gi")}},
			}}},
			Status: corev1.PodStatus{StartTime: &metav1.Time{Time: time.Unix(1e9, 0)}, ContainerStatuses: []corev1.ContainerStatus{
				{Name: "bad", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}},
				{Name: "over", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: "Completed"}}},
			}, InitContainerStatuses: []corev1.ContainerStatus{
				{Name: "setup", RestartCount: 4, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}},
			}},
		},
		&appsv1.Deployment{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "d", Generation: 3, CreationTimestamp: metav1.Unix(1e9, 0)},
			Spec:       appsv1.DeploymentSpec{Replicas: &two},
			Status: appsv1.DeploymentStatus{
				Replicas: 2, AvailableReplicas: 1, UnavailableReplicas: 1,
				Conditions: []appsv1.DeploymentCondition{{Type: appsv1.DeploymentAvailable, Status: corev1.ConditionFalse}},
			},
		},
		&corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n", CreationTimestamp: metav1.Unix(1e9, 0), Annotations: map[string]string{object.AnnotationAdvertise: "192.0.2.1:7373"}},
			Status: corev1.NodeStatus{
				Capacity:    corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("4"), corev1.ResourcePods: resource.MustParse("254")},
				Allocatable: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")},
				Conditions:  []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
				Addresses:   []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}},
			},
		},
		&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2", Annotations: map[string]string{object.AnnotationAdvertise: "192.0.2.2:7373"}}},
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default", UID: "ns", CreationTimestamp: metav1.Unix(1e9, 0)}, Status: corev1.NamespaceStatus{Phase: corev1.NamespaceActive}},
		&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "s", CreationTimestamp: metav1.Unix(1e9, 0)}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, ClusterIP: "10.96.0.9"}},
		&discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web-1", UID: "e", Labels: map[string]string{object.LabelServiceName: "web"}},
			Endpoints:  []discoveryv1.Endpoint{{Addresses: []string{"10.64.0.2"}, Conditions: discoveryv1.EndpointConditions{Ready: &yes}}},
		},
		&policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "b"}, Status: policyv1.PodDisruptionBudgetStatus{DisruptionsAllowed: 1}},
		&autoscalingv2.HorizontalPodAutoscaler{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "h"},
			Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
				ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "web"}, MinReplicas: &two, MaxReplicas: 10,
				Metrics: []autoscalingv2.MetricSpec{{Resource: &autoscalingv2.ResourceMetricSource{Name: corev1.ResourceCPU, Target: autoscalingv2.MetricTarget{AverageUtilization: &two}}}},
			},
			Status: autoscalingv2.HorizontalPodAutoscalerStatus{
				CurrentReplicas: 3, DesiredReplicas: 4,
				Conditions: []autoscalingv2.HorizontalPodAutoscalerCondition{{Type: autoscalingv2.ScalingActive, Status: corev1.ConditionTrue}},
				CurrentMetrics: []autoscalingv2.MetricStatus{
					{ContainerResource: &autoscalingv2.ContainerResourceMetricStatus{Name: corev1.ResourceCPU, Container: "a", Current: autoscalingv2.MetricValueStatus{AverageValue: resource.NewMilliQuantity(300, resource.DecimalSI)}}},
					{ContainerResource: &autoscalingv2.ContainerResourceMetricStatus{Name: corev1.ResourceCPU, Container: "b", Current: autoscalingv2.MetricValueStatus{AverageValue: resource.NewMilliQuantity(500, resource.DecimalSI)}}},
				},
			},
		},
		&corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data", UID: "c"},
			Spec:       corev1.PersistentVolumeClaimSpec{Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Ki")}}},
			Status:     corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound},
		},
		&corev1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: "pvc-c", UID: "v"},
			Spec:       corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{Namespace: "default", Name: "data"}},
			Status:     corev1.PersistentVolumeStatus{Phase: corev1.VolumeBound},
		},
		&storage.VolumeState{
			ObjectMeta: metav1.ObjectMeta{Name: "pvc-c", UID: "state-v"}, VolumeUID: "v",
			Replicas: []storage.VolumeReplica{{Node: "n2", At: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}, {Node: "n3"}},
		},
		&object.Image{ObjectMeta: metav1.ObjectMeta{Name: "i", UID: "i"}, Spec: object.ImageSpec{Reference: "skein/demo:v1", Digest: "sha256:0", Size: 1000}},
		&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "dbpassword", UID: "x"}, Data: map[string][]byte{"key-of-secret": []byte("hunter2")}},
	)
}

func TestClusterMetrics(t *testing.T) {
	s, a := newServer(t)
	a.put(allObjects()...)
	out := scrape(t, s.Cluster())
	for _, line := range []string{
		`kube_deployment_spec_replicas{deployment="web",namespace="default"} 2`,
		`kube_deployment_status_replicas_available{deployment="web",namespace="default"} 1`,
		`kube_deployment_status_condition{condition="Available",deployment="web",namespace="default",status="false"} 1`,
		`kube_deployment_status_condition{condition="Available",deployment="web",namespace="default",status="true"} 0`,
		`kube_pod_status_phase{namespace="default",phase="Running",pod="web-1",uid="uid-1"} 1`,
		`kube_pod_status_phase{namespace="default",phase="Pending",pod="web-1",uid="uid-1"} 0`,
		`kube_pod_status_phase{namespace="default",phase="Pending",pod="bad",uid="uid-bad"} 1`,
		`kube_pod_status_ready{condition="true",namespace="default",pod="web-1",uid="uid-1"} 1`,
		`kube_pod_container_status_restarts_total{container="web",namespace="default",pod="web-1",uid="uid-1"} 2`,
		`kube_pod_container_status_waiting_reason{container="bad",namespace="default",pod="bad",reason="ImagePullBackOff",uid="uid-bad"} 1`,
		`kube_pod_container_status_last_terminated_reason{container="web",namespace="default",pod="web-1",reason="OOMKilled",uid="uid-1"} 1`,
		`kube_pod_container_resource_requests{container="web",namespace="default",node="n1",pod="web-1",resource="cpu",uid="uid-1",unit="core"} 0.1`,
		`kube_pod_init_container_status_restarts_total{container="setup",namespace="default",pod="bad",uid="uid-bad"} 4`,
		`kube_pod_init_container_status_waiting_reason{container="setup",namespace="default",pod="bad",reason="CrashLoopBackOff",uid="uid-bad"} 1`,
		`kube_node_status_condition{condition="Ready",node="n1",status="true"} 1`,
		`kube_node_status_capacity{node="n1",resource="pods",unit="integer"} 254`,
		`kube_node_status_allocatable{node="n1",resource="memory",unit="byte"} 1.073741824e+09`,
		`kube_poddisruptionbudget_status_pod_disruptions_allowed{namespace="default",poddisruptionbudget="web"} 1`,
		`kube_horizontalpodautoscaler_info{horizontalpodautoscaler="web",namespace="default",scaletargetref_api_version="apps/v1",scaletargetref_kind="Deployment",scaletargetref_name="web"} 1`,
		`kube_horizontalpodautoscaler_spec_max_replicas{horizontalpodautoscaler="web",namespace="default"} 10`,
		`kube_horizontalpodautoscaler_status_desired_replicas{horizontalpodautoscaler="web",namespace="default"} 4`,
		`kube_horizontalpodautoscaler_status_condition{condition="ScalingActive",horizontalpodautoscaler="web",namespace="default",status="true"} 1`,
		`kube_horizontalpodautoscaler_spec_target_metric{horizontalpodautoscaler="web",metric_name="cpu",metric_target_type="utilization",namespace="default"} 2`,
		`kube_horizontalpodautoscaler_status_target_metric{horizontalpodautoscaler="web",metric_name="cpu",metric_target_type="average",namespace="default"} 0.5`,
		`kube_persistentvolumeclaim_status_phase{namespace="default",persistentvolumeclaim="data",phase="Bound"} 1`,
		`kube_persistentvolumeclaim_resource_requests_storage_bytes{namespace="default",persistentvolumeclaim="data"} 1024`,
		`skein_service_endpoints{namespace="default",ready="true",service="web"} 1`,
		`skein_service_endpoints{namespace="default",ready="false",service="web"} 0`,
		`skein_objects{kind="Secret"} 1`,
		`skein_image_size_bytes{digest="sha256:0",image="skein/demo:v1"} 1000`,
		`skein_raft_member{node="n1",role="leader"} 1`,
		`skein_raft_member{node="n3",role="learner"} 1`,
		`skein_raft_member_behind_entries{node="n2"} 2`,
		`skein_gossip_member_state{node="n2",state="alive"} 1`,
		`workqueue_depth{name="scheduler"} 1`,
		`skein_controller_reconciles_total{controller="scheduler",result="error"} 3`,
		`skein_controller_reconciles_total{controller="scheduler",result="success"} 7`,
	} {
		if !strings.Contains(out, line+"\n") {
			t.Errorf("scrape lacks the line %s", line)
		}
	}
	if t.Failed() {
		t.Log(out)
	}
}

func TestNodeRequested(t *testing.T) {
	s, a := newServer(t)
	a.put(allObjects()...) // includes one Pod on n1 that requests 100m and 64Mi
	done, failed, waiting, withSidecar := webPod(2), webPod(3), webPod(4), webPod(5)
	done.Status.Phase = corev1.PodSucceeded
	failed.Status.Phase = corev1.PodFailed
	waiting.Spec.NodeName = ""
	sidecar := withSidecar.Spec.Containers[0]
	always := corev1.ContainerRestartPolicyAlways
	sidecar.Name = "proxy"
	sidecar.RestartPolicy = &always
	withSidecar.Spec.InitContainers = []corev1.Container{sidecar}
	a.put(done, failed, waiting, withSidecar)
	out := scrape(t, s.Cluster())
	for _, line := range []string{
		`skein_node_requested{node="n1",resource="cpu",unit="core"} 0.3`,
		`skein_node_requested{node="n1",resource="memory",unit="byte"} 2.01326592e+08`,
		`skein_node_requested{node="n2",resource="cpu",unit="core"} 0`,
	} {
		if !strings.Contains(out, line+"\n") {
			t.Errorf("scrape lacks the line %s", line)
		}
	}
}

func TestSecretsAreNotExposed(t *testing.T) {
	s, a := newServer(t)
	a.put(allObjects()...)
	for name, h := range map[string]http.Handler{"node": s.Node(), "cluster": s.Cluster(), "targets": s.Targets()} {
		out := scrape(t, h)
		for _, word := range []string{"dbpassword", "key-of-secret", "hunter2", "aHVudGVyMg"} {
			if strings.Contains(out, word) {
				t.Errorf("%s metrics contain %q", name, word)
			}
		}
	}
}

func TestMetricsPassLint(t *testing.T) {
	s, a := newServer(t)
	a.put(allObjects()...)
	addBackedUpVolume(s, a)
	for name, newGatherer := range map[string]func(context.Context) (prometheus.Gatherer, error){"cluster": s.cluster, "node": s.node} {
		all, err := newGatherer(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		problems, err := testutil.GatherAndLint(all) // also checks consistency across series
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		for _, p := range problems {
			if strings.HasPrefix(p.Metric, "node_memory_") && strings.Contains(p.Text, "camelCase") {
				continue // established node exporter names
			}
			t.Errorf("%s: %s: %s", name, p.Metric, p.Text)
		}
	}
}

func incompleteSchedule() *cluster.BackupSchedule {
	return &cluster.BackupSchedule{
		ObjectMeta: metav1.ObjectMeta{Name: "nightly", UID: "nightly"},
		Status: cluster.BackupScheduleStatus{
			LastSuccess: metav1.Unix(2000, 0), LastComplete: metav1.Unix(1000, 0), Gaps: cluster.BackupGaps{MissingClaims: []string{"shop/data"}},
			Check: cluster.PackCheck{Finished: metav1.Unix(3000, 0)}, Verified: metav1.Unix(4000, 0),
		},
	}
}

// Existing alerts on failed and old backups must also fire for incomplete ones.
func TestIncompleteBackupIsNoSuccess(t *testing.T) {
	s, a := newServer(t)
	a.put(incompleteSchedule())
	out := scrape(t, s.Cluster())
	for _, want := range []string{
		`skein_cluster_backup_failed{schedule="nightly"} 1`,
		`skein_cluster_backup_last_success_timestamp_seconds{schedule="nightly"} 1000`,
		`persistentvolumeclaim="data"`,
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the metrics lack %s:\n%s", want, out)
		}
	}
}

func TestEveryFamilyHasSamples(t *testing.T) {
	s, a := newServer(t)
	s.cfg.PodLinks = "pod" // lo must also count as a host interface, because it may be the only one
	a.put(allObjects()...)
	addBackedUpVolume(s, a)
	a.put(incompleteSchedule())
	a.put(projectsOnTrial()...)
	a.put(issuedCertificate("shop.example.com"))
	pod := webPod(1)
	pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("500m"), corev1.ResourceMemory: resource.MustParse("64Mi")}
	a.put(pod)
	s.cfg.Samples = samples(pod)
	s.cfg.Router = func(context.Context) *Router {
		return &Router{Stats: routestats.Stats{Routes: []routestats.Route{{Requests: map[int]uint64{200: 1}}}}}
	}
	out := scrape(t, s.Node()) + scrape(t, s.Cluster())
	for _, section := range sections {
		for _, f := range *section.families {
			if strings.HasPrefix(f.name, "node_pressure_") || strings.HasPrefix(f.name, "node_disk_") {
				continue // not available on every kernel
			}
			if !strings.Contains(out, "\n# HELP "+f.name+" ") && !strings.HasPrefix(out, "# HELP "+f.name+" ") || !strings.Contains(out, "\n# TYPE "+f.name+" ") {
				t.Errorf("%s has no samples", f.name)
			}
		}
	}
}

func TestTargets(t *testing.T) {
	s, a := newServer(t)
	a.put(allObjects()...)
	want := `[{"targets":["192.0.2.1:7373"],"labels":{"__param_containers":"true","instance":"n1"}},` +
		`{"targets":["192.0.2.1:7373"],"labels":{"__metrics_path__":"/metrics/cluster","instance":"cluster"}},` +
		`{"targets":["192.0.2.2:7373"],"labels":{"__param_containers":"true","instance":"n2"}}]` + "\n"
	if got := scrape(t, s.Targets()); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestNodeMetrics(t *testing.T) {
	s, a := newServer(t)
	pod := webPod(1)
	pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("500m"), corev1.ResourceMemory: resource.MustParse("64Mi")}
	a.put(pod)
	earlier := &skeinv1.ContainerSample{PodUid: "uid-1", Container: "web", CpuNs: 9e9} // leftover from the previous attempt
	unknown := &skeinv1.ContainerSample{PodUid: "another", Container: "web", CpuNs: 9e9}
	current := samples(pod)
	s.cfg.Samples = func(ctx context.Context) ([]*skeinv1.ContainerSample, error) {
		out, err := current(ctx)
		return append(out, earlier, unknown), err
	}
	out := scrape(t, s.Node())
	for _, line := range []string{
		`container_cpu_usage_seconds_total{container="web",cpu="total",image="nginx",namespace="default",pod="web-1"} 2.5`,
		`container_cpu_cfs_throttled_seconds_total{container="web",image="nginx",namespace="default",pod="web-1"} 1.5`,
		`container_spec_cpu_quota{container="web",image="nginx",namespace="default",pod="web-1"} 50000`,
		`container_memory_working_set_bytes{container="web",image="nginx",namespace="default",pod="web-1"} 3.145728e+06`,
		`container_memory_rss{container="web",image="nginx",namespace="default",pod="web-1"} 1.048576e+06`,
		`container_spec_memory_limit_bytes{container="web",image="nginx",namespace="default",pod="web-1"} 6.7108864e+07`,
		`container_network_receive_bytes_total{interface="eth0",namespace="default",pod="web-1"} `,
		`skein_service_connections_total{namespace="default",service="web"} 12`,
		`skein_service_open_connections{namespace="default",service="web"} 3`,
		`node_memory_MemTotal_bytes `,
		`node_cpu_seconds_total{cpu="0",mode="idle"} `,
		`node_filesystem_avail_bytes{device=`,
		`process_cpu_seconds_total `,
		`process_start_time_seconds `,
		`go_goroutines `,
		`skein_build_info{goversion=`,
		`skein_raft_is_leader 1`,
		`skein_gossip_round_trip_seconds{peer="n2"} 0.001`,
		`skein_gossip_members{state="alive"} 1`,
	} {
		if !strings.Contains(out, "\n"+line) {
			t.Errorf("scrape lacks the line %s", line)
		}
	}
	if n := strings.Count(out, "\ncontainer_cpu_usage_seconds_total{"); n != 1 {
		t.Errorf("got CPU time for %d containers, want only the latest attempt", n)
	}
	if t.Failed() {
		t.Log(out)
	}
}

func BenchmarkNodeOfHundredPods(b *testing.B) {
	s, a := newServer(b)
	var pods []*corev1.Pod
	for i := range 100 {
		pods = append(pods, webPod(i))
		a.put(pods[i])
	}
	s.cfg.Samples = samples(pods...)
	h := s.Node()
	b.ReportAllocs()
	for b.Loop() {
		scrape(b, h)
	}
}

func BenchmarkClusterOfThousandPods(b *testing.B) {
	s, a := newServer(b)
	for i := range 1000 {
		a.put(webPod(i))
	}
	h := s.Cluster()
	b.ReportAllocs()
	for b.Loop() {
		scrape(b, h)
	}
}

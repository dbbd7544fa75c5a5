package printer

import (
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	placement "github.com/skein-dev/skein/agent/scheduling"
)

// noon is the current time in these tests.
var noon = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

func beforeNoon(d time.Duration) time.Time { return noon.Add(-d) }

func metaBefore(d time.Duration) metav1.Time { return metav1.Time{Time: beforeNoon(d)} }

// explainedPod returns a Pod that has been running on n1 for an hour.
func explainedPod(change func(*corev1.Pod)) *corev1.Pod {
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "u1", CreationTimestamp: metaBefore(time.Hour)},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "web", Image: "web:v1", ReadinessProbe: &corev1.Probe{}}}},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning,
			Conditions: []corev1.PodCondition{
				{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: metaBefore(time.Hour)},
				{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metaBefore(59 * time.Minute)},
			},
			ContainerStatuses: []corev1.ContainerStatus{{
				Name: "web", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metaBefore(time.Hour)}},
			}},
		},
	}
	if change != nil {
		change(p)
	}
	return p
}

func unready(p *corev1.Pod, why string) {
	p.Status.Conditions[1].Status = corev1.ConditionFalse
	p.Status.Conditions[1].Message = why
	p.Status.ContainerStatuses[0].Ready = false
}

func TestExplainPod(t *testing.T) {
	scores := func(p *corev1.Pod) {
		object.RecordPlacement(p, placement.Choice{
			Node: "n1", Survey: &placement.Survey{Nodes: 4, Refused: []placement.Reason{{Filter: placement.Cordoned, Nodes: 1}}},
			Best: [3]placement.Score{{Node: "n1", Full: 512}, {Node: "n2", Same: 1, Full: 256, Load: 28, Missing: 14}, {Node: "n3", Same: 2}},
		})
	}
	lost := func(p *corev1.Pod) {
		object.RecordReplacedPod(p, object.ReplacedPod{
			Pod: "web-0", Node: "n4", Reason: object.ReasonNodeLost, At: beforeNoon(time.Hour),
			Why: "the host did not answer probes from n2 or n1; n1, n3 missed its heartbeats; suspect since 10:59:59.300 UTC, for 700ms; verified 2 times",
		})
	}
	crash := &object.Record{
		Runs: map[string][]object.Run{"web": {
			{Attempt: 2, Started: beforeNoon(50 * time.Second), Ended: beforeNoon(48 * time.Second), ExitCode: 1, Reason: "Error", Create: 30, Output: []string{"listening", "panic: \tno database"}},
			{Attempt: 1, Started: beforeNoon(70 * time.Second), Ended: beforeNoon(60 * time.Second), ExitCode: 137, Signal: 9, Reason: "OOMKilled", Create: 30},
			{Attempt: 0, Started: beforeNoon(90 * time.Second), Ended: beforeNoon(75 * time.Second), Create: 30, Because: "it failed its liveness probe: GET http://10.64.0.2:8080/healthz: 500 Internal Server Error: unhealthy"},
		}},
		Next: map[string]object.Next{"web": {At: noon.Add(12 * time.Second), Ends: 3}},
	}
	tests := map[string]struct {
		pod   *corev1.Pod
		facts PodFacts
		want  string
	}{
		"placement": {pod: explainedPod(scores), want: `
pod/web-1 is running on n1 and has been ready since 11:01:00 UTC (59m ago)

The Pod was scheduled to n1: it had the fewest Pods of the same workload
  NODE  SIBLINGS  IN ITS ZONE  FULL  BUSY  TO FETCH
  n1    0         0            12%   0%    nothing
  n2    1         0            6%    28%   64 MiB
  n3    2         0            0%    0%    nothing
  1 of 4 nodes could not run the Pod: 1 cordoned
`},
		"replacement and startup time": {
			pod: explainedPod(lost),
			facts: PodFacts{Written: &object.Record{Sandbox: 60, Runs: map[string][]object.Run{"web": {{
				Image: &object.ImagePull{Took: 1400, Bytes: 12_300_000, From: []string{"n2", "registry.example"}}, Unpack: 200, Create: 80,
				Started: beforeNoon(time.Hour - 1740*time.Millisecond), Ready: beforeNoon(time.Hour - 2000*time.Millisecond),
			}}}}},
			want: `
pod/web-1 is running on n1 and has been ready since 11:01:00 UTC (59m ago)

Startup time: container web took 2.0s to become ready
  60ms   setting up namespaces and network
  1.4s   pulling the image: 12.3 MB from n2, registry.example
  200ms  unpacking the image
  80ms   starting the process
  260ms  waiting for probes to pass

The Pod moved here from n4: that node was lost
  It replaces pod/web-0.
  n4 was declared lost at 11:00:00 UTC (60m ago):
    the host did not answer probes from n2 or n1; n1, n3 missed its heartbeats;
      suspect since 10:59:59.300 UTC, for 700ms; verified 2 times
  This Pod became ready 2.0s later.
`,
		},
		"restarts and next attempt": {
			pod: explainedPod(func(p *corev1.Pod) {
				unready(p, "container web: CrashLoopBackOff")
				p.Status.ContainerStatuses[0].RestartCount = 2
				p.Status.ContainerStatuses[0].State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff", Message: "restarting"}}
			}),
			facts: PodFacts{Written: &object.Record{Runs: crash.Runs, Next: crash.Next}},
			want: `
pod/web-1 is on n1 but is not running normally: CrashLoopBackOff

Container web restarted: it terminated 3 times, most recently with exit code 1
  (Error)
  Next restart at 12:00:12 UTC, in 12s. Backing off after 3 early exits in a
    row; the delay grows up to 5m.
  11:59:12 UTC (48s ago): after 2.0s it terminated with exit code 1 (Error)
    | listening
    | panic:     no database
  11:59:00 UTC (60s ago): after 10s it terminated for exceeding its memory limit
    (OOMKilled)
  11:58:45 UTC (75s ago): after 15s it was stopped because it failed its
    liveness probe: GET http://10.64.0.2:8080/healthz: 500 Internal Server
    Error: unhealthy

Startup time: container web took 30ms to start
`,
		},
		"restarts with an unreachable node": {
			pod: explainedPod(func(p *corev1.Pod) {
				p.Status.ContainerStatuses[0].RestartCount = 7
				p.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{
					ExitCode: 2, Reason: "Error", Message: "out of\nideas", StartedAt: metaBefore(time.Hour), FinishedAt: metaBefore(30 * time.Minute),
				}
			}),
			facts: PodFacts{Missing: "Could not get the Pod's history from n1: node n1 is unreachable."},
			want: `
pod/web-1 is running on n1 and has been ready since 11:01:00 UTC (59m ago)

Container web restarted: it terminated 7 times, most recently with exit code 2
  (Error)
  11:30:00 UTC (30m ago): after 30m it terminated with exit code 2 (Error)
    | out of
    | ideas

Could not get the Pod's history from n1: node n1 is unreachable.
`,
		},
		"no leader": {
			pod:   explainedPod(nil),
			facts: PodFacts{Alone: &kind.Leaderless{Since: beforeNoon(10 * time.Second), Silent: "n3"}},
			want: `
no leader since 11:59:50 UTC (10s ago); last known state: pod/web-1 is running
  on n1 and has been ready since 11:01:00 UTC (59m ago)

The Pod may be down: node n1 is unreachable from n3
  Without a leader, the node cannot be declared lost and its Pods are not
    replaced.
`,
		},
		"unschedulable": {
			pod: explainedPod(func(p *corev1.Pod) {
				p.Spec.NodeName = ""
				p.Status = corev1.PodStatus{Phase: corev1.PodPending}
			}),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 3, Change: "uncordon n3 to make it fit", Reasons: []placement.Reason{
				{Filter: placement.Memory, Nodes: 2, Detail: "needs 4Gi, most free 1.2Gi on n2"}, {Filter: placement.Cordoned, Nodes: 1},
			}}},
			want: `
pod/web-1 has been waiting for a node since 11:00:00 UTC (60m ago)

The Pod is pending: 0 of 3 nodes can run it
  2 nodes  with insufficient memory: needs 4Gi, most free 1.2Gi on n2
  1 node   cordoned
  Smallest fix: uncordon n3 to make it fit
`,
		},
		"preemption": {
			pod: explainedPod(func(p *corev1.Pod) { p.Spec.NodeName = "" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 1, Reasons: []placement.Reason{{Filter: placement.PodCount, Nodes: 1}}, Outlook: &placement.Outlook{
				Priority: 9, Node: "n1", Victims: []placement.Victim{{Pod: "default/batch-1"}, {Pod: "other/x", Priority: 3}},
			}}},
			want: `
pod/web-1 has been waiting for a node since 11:00:00 UTC (60m ago)

The Pod is pending: 0 of 1 node can run it
  1 node  at the Pod limit

The Pod will preempt these Pods on n1, because its priority is 9:
  pod/batch-1  priority 0
  pod/other/x  priority 3
`,
		},
		"nominated node": {
			pod: explainedPod(func(p *corev1.Pod) { p.Spec.NodeName = "" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 1, Reasons: []placement.Reason{{Filter: placement.PodCount, Nodes: 1}}, Outlook: &placement.Outlook{
				Node: "n1", Kept: true, Ending: true, Victims: []placement.Victim{{Pod: "default/batch-1"}},
			}}},
			want: `
pod/web-1 has been waiting for a node since 11:00:00 UTC (60m ago)

The Pod is pending: 0 of 1 node can run it
  1 node  at the Pod limit

Resources are reserved for the Pod on n1 (nominatedNodeName) until these Pods
  have stopped:
  pod/batch-1  priority 0
`,
		},
		"nominated node without a leader": {
			pod: explainedPod(func(p *corev1.Pod) {
				p.Spec.NodeName = ""
				p.Status.NominatedNodeName = "n1"
			}),
			want: `
pod/web-1 has been waiting for a node since 11:00:00 UTC (60m ago)

Resources are reserved for the Pod on n1 (nominatedNodeName)
`,
		},
		"preemption would not help": {
			pod: explainedPod(func(p *corev1.Pod) { p.Spec.NodeName = "" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 3, Reasons: []placement.Reason{{Filter: placement.CPU, Nodes: 2, Detail: "needs 5"}, {Filter: placement.Cordoned, Nodes: 1}}, Outlook: &placement.Outlook{
				Priority: 9, Without: &placement.Refusal{Nodes: 3, Reasons: []placement.Reason{{Filter: placement.CPU, Nodes: 3, Detail: "needs 5, most free 4 on n1"}}},
			}}},
			want: `
pod/web-1 has been waiting for a node since 11:00:00 UTC (60m ago)

The Pod is pending: 0 of 3 nodes can run it
  2 nodes  with insufficient cpu: needs 5
  1 node   cordoned

The Pod cannot preempt others: it would not fit even if all Pods with a priority
  below 9 were evicted
  3 nodes  with insufficient cpu: needs 5, most free 4 on n1
`,
		},
		"no lower-priority Pods": {
			pod:   explainedPod(func(p *corev1.Pod) { p.Spec.NodeName = "" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 3, Reasons: []placement.Reason{{Filter: placement.PodCount, Nodes: 3}}, Outlook: &placement.Outlook{}}},
			want: `
pod/web-1 has been waiting for a node since 11:00:00 UTC (60m ago)

The Pod is pending: 0 of 3 nodes can run it
  3 nodes  at the Pod limit

The Pod cannot preempt others: no Pod has a priority below 0
`,
		},
		"non-preempting class": {
			pod: explainedPod(func(p *corev1.Pod) {
				p.Spec.NodeName = ""
				p.Spec.PriorityClassName = "patient"
			}),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 3, Reasons: []placement.Reason{{Filter: placement.PodCount, Nodes: 3}}, Outlook: &placement.Outlook{
				Priority: 9, Never: true,
			}}},
			want: `
pod/web-1 has been waiting for a node since 11:00:00 UTC (60m ago)

The Pod is pending: 0 of 3 nodes can run it
  3 nodes  at the Pod limit

The Pod cannot preempt others: its priority class patient has preemptionPolicy
  Never
`,
		},
		"preemption blocked by a budget": {
			pod: explainedPod(func(p *corev1.Pod) { p.Spec.NodeName = "" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 3, Reasons: []placement.Reason{{Filter: placement.PodCount, Nodes: 3}}, Outlook: &placement.Outlook{
				Priority: 9, Node: "n2", Victims: []placement.Victim{{Pod: "default/db-0"}}, Budgets: []string{"default/db"},
			}}},
			want: `
pod/web-1 has been waiting for a node since 11:00:00 UTC (60m ago)

The Pod is pending: 0 of 3 nodes can run it
  3 nodes  at the Pod limit

The Pod cannot preempt others: preempting these Pods would make room on n2, but
  PodDisruptionBudget default/db prevents it
  pod/db-0  priority 0
`,
		},
		"not ready": {
			pod: explainedPod(func(p *corev1.Pod) {
				unready(p, "container web is not ready: GET http://10.64.0.2:8080/: 503 Service Unavailable")
			}),
			want: `
pod/web-1 is running on n1 but is not ready

The Pod is not ready: container web is not ready: GET http://10.64.0.2:8080/:
  503 Service Unavailable
`,
		},
		"evicted": {
			pod: explainedPod(func(p *corev1.Pod) {
				p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{
					Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Message: "node n1 is being drained by ann", LastTransitionTime: metaBefore(time.Minute),
				})
			}),
			want: `
pod/web-1 is running on n1 and has been ready since 11:01:00 UTC (59m ago)

The Pod will be replaced: node n1 is being drained by ann
`,
		},
		"replaces an evicted Pod": {
			pod: explainedPod(func(p *corev1.Pod) {
				object.RecordReplacedPod(p, object.ReplacedPod{Pod: "web-0", Node: "n2", Reason: "DisruptionTarget", Why: "node n2 is being drained by ann"})
			}),
			want: `
pod/web-1 is running on n1 and has been ready since 11:01:00 UTC (59m ago)

The Pod moved here from n2: node n2 is being drained by ann
  It replaces pod/web-0.
`,
		},
		"created for a revision": {
			pod: explainedPod(nil),
			facts: PodFacts{Revision: &object.Revision{
				ObjectMeta: metav1.ObjectMeta{OwnerReferences: []metav1.OwnerReference{object.ControllerRef(&appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web"}})}}, Spec: object.RevisionSpec{Number: 3},
			}},
			want: `
pod/web-1 is running on n1 and has been ready since 11:01:00 UTC (59m ago)

The Pod was created because revision 3 of deploy/web was rolled out
`,
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			got := ExplainPod(tt.pod, tt.facts, noon).String()
			if diff := cmp.Diff(strings.TrimPrefix(tt.want, "\n"), got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			for line := range strings.Lines(got) {
				if n := utf8.RuneCountInString(strings.TrimSuffix(line, "\n")); n > 80 {
					t.Errorf("line has %d columns, want at most 80: %s", n, line)
				}
			}
		})
	}
}

func TestExplainDeploymentRollback(t *testing.T) {
	rev := func(name string, number int64) *object.Revision {
		return &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: object.RevisionSpec{Number: number}}
	}
	bad := rev("web-bbb", 3)
	bad.Status.Failure = &object.RevisionFailure{
		Time: metaBefore(3 * time.Hour), Reason: "CrashLoopBackOff", Message: "container web has exited twice, most recently with exit code 1 (Error)",
		Pod: "web-bbb-x", Node: "n2", Container: "web", Output: []string{"panic: no config"}, Probe: []string{"GET http://10.64.1.2/: connection refused"},
	}
	three := int32(3)
	d := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Annotations: map[string]string{object.AnnotationRollbackTarget: `{"wanted":"bbb","revision":"web-aaa","by":"rollback"}`}},
		Spec:       appsv1.DeploymentSpec{Replicas: &three}, Status: appsv1.DeploymentStatus{ReadyReplicas: 3},
	}
	got := ExplainDeployment(d, DeploymentFacts{Revisions: []*object.Revision{rev("web-aaa", 2), bad}}, noon).String()
	want := `deploy/web has 3 of 3 replicas ready

Revision 3 was rolled back: container web has exited twice, most recently with
  exit code 1 (Error)
  Revision 2 runs instead until the template changes. Run
    "skein restart deploy/web" to retry this template.
  The failure was detected in pod/web-bbb-x on n2 at 09:00:00 UTC (3h ago).
  Probe results:
    | GET http://10.64.1.2/: connection refused
  Last output:
    | panic: no config
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestExplainWaitingDeployment(t *testing.T) {
	for reason, want := range map[string]string{
		object.ReasonCanary: `
The rollout is waiting: 1 of 3 replicas are waiting for promotion
  Run "skein rollout promote deploy/web -n shop" to continue or
    "skein rollout abort deploy/web -n shop" to roll back.
`,
		object.ReasonPaused: `
The rollout is waiting: a user paused it
  Run "skein rollout resume deploy/web -n shop" to continue.
`,
		object.ReasonProgressDeadline: `
The rollout is stuck: 1 of 3 replicas are waiting for promotion
`,
	} {
		d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "shop"}}
		d.Status.Conditions = []appsv1.DeploymentCondition{{
			Type: appsv1.DeploymentProgressing, Status: corev1.ConditionFalse, Reason: reason, Message: "1 of 3 replicas are waiting for promotion", LastTransitionTime: metaBefore(time.Minute),
		}}
		_, got, _ := strings.Cut(ExplainDeployment(d, DeploymentFacts{}, noon).String(), "\n")
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", reason, diff)
		}
	}
}

func TestExplainDeploymentBlockedByOldPods(t *testing.T) {
	three := int32(3)
	zero := intstr.FromInt32(0)
	yes := true
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: appsv1.DeploymentSpec{Replicas: &three}}
	d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxUnavailable: &zero}
	newPod := func(name, revision string, change func(*corev1.Pod)) *corev1.Pod {
		return explainedPod(func(p *corev1.Pod) {
			p.Name = name
			p.Labels = map[string]string{"app": "web"}
			p.OwnerReferences = []metav1.OwnerReference{{Kind: object.KindRevision, Name: revision, Controller: &yes}}
			if change != nil {
				change(p)
			}
		})
	}
	pending := newPod("new-1", "web-2", func(p *corev1.Pod) {
		p.Spec.NodeName = ""
		p.Status = corev1.PodStatus{Phase: corev1.PodPending}
		p.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
			TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
		}}}}
	})
	unreadyPod := newPod("new-2", "web-2", func(p *corev1.Pod) { unready(p, "container web is not ready: connection refused") })
	old := newPod("old-1", "web-1", nil)
	const title = "pod/new-1 has an anti-affinity rule that conflicts with the Deployment's old Pods"
	for _, tt := range []struct {
		pods []*corev1.Pod
		want []string
	}{
		{[]*corev1.Pod{old, pending}, []string{title, "Set maxUnavailable: 1"}},
		{[]*corev1.Pod{old, pending, unreadyPod}, []string{title, "will be deleted once pod/new-2 is ready: container web is not ready: connection refused", "pod/new-2 is running on n1 but is not ready"}},
	} {
		got := strings.Join(strings.Fields(ExplainDeployment(d, DeploymentFacts{PodList: tt.pods}, noon).String()), " ")
		for _, want := range tt.want {
			if !strings.Contains(got, want) {
				t.Errorf("output does not contain %q: %s", want, got)
			}
		}
	}
}

func TestExplainNodeAfterShutdownDrain(t *testing.T) {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{
		Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastTransitionTime: metaBefore(time.Minute),
	}}}}
	if err := core.SetDrainRequest(n, &object.DrainRequest{Reason: object.ReasonShutdown, Until: noon.Add(time.Minute)}); err != nil {
		t.Fatal(err)
	}
	want := `node/n2 has been ready since 11:59:00 UTC (60s ago)

The node accepts no new Pods: it is shutting down
  it was drained for a host shutdown
  it will accept Pods again after the host restarts, or at 12:01:10 UTC at the
    latest
`
	if diff := cmp.Diff(want, ExplainNode(n, nil, nil, noon).String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if err := core.SetDrainRequest(n, nil); err != nil || core.ShutdownDrainReason(n) != "" {
		t.Errorf("shutdown drain reason = %q, %v; want none", core.ShutdownDrainReason(n), err)
	}
}

func TestExplainNode(t *testing.T) {
	n := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n2"}, Spec: corev1.NodeSpec{Unschedulable: true},
		Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{
			Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonNodeLost, Message: "the host did not answer probes from n3 or n1; verified 2 times", LastTransitionTime: metaBefore(time.Minute),
		}}},
	}
	object.RecordNodeLoss(n, object.NodeLoss{Reason: object.ReasonAgentGone, Why: "the host is up but the agent is not running", From: beforeNoon(30 * time.Hour), To: beforeNoon(30*time.Hour - 12*time.Second)})
	held := []kind.Held{{Why: "node n2 is flapping", Since: beforeNoon(30 * time.Second), Until: noon.Add(time.Minute)}}
	want := `node/n2 is not ready: Lost since 11:59:00 UTC (60s ago)

The node accepts no new Pods: it is cordoned
  Run "skein node uncordon n2" to allow new Pods.

The leader is delaying some actions until 12:01:00 UTC
  node n2 is flapping

The node was declared lost
  the host did not answer probes from n3 or n1; verified 2 times

The node was unavailable for 12s: its agent was down
  From Apr 30 06:00:00 UTC (30h ago) until Apr 30 06:00:12 UTC (29h ago)
  the host is up but the agent is not running
`
	if diff := cmp.Diff(want, ExplainNode(n, held, nil, noon).String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestExplainNodeWithoutLeader(t *testing.T) {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{
		Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastTransitionTime: metaBefore(time.Minute),
	}}}}
	n.Annotations = map[string]string{object.AnnotationRebooted: noon.Add(-time.Minute).Format(time.RFC3339)}
	want := `last known state: node/n2 has been ready since 11:59:00 UTC (60s ago); no leader
  since 11:59:50 UTC (10s ago)

The node may be down: it is unreachable from n1
  Without a leader, the node cannot be declared lost and its Pods are not
    replaced.

The node's Pods restarted: the host rebooted
  11:59:00 UTC (60s ago)
`
	if diff := cmp.Diff(want, ExplainNode(n, nil, &kind.Leaderless{Since: noon.Add(-10 * time.Second), Silent: "n1"}, noon).String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestExplainAutoscaledDeployment(t *testing.T) {
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "shop"}}
	a := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: "busy"}}
	autoscaling.RecordDecision(a, autoscaling.Decision{At: noon.Add(-time.Minute), From: 2, To: 1, Why: "cpu: 3%/50%"})
	got := ExplainDeployment(d, DeploymentFacts{Autoscaler: a}, noon).String()
	for _, want := range []string{"The replica count is 1, set by hpa/busy", "from 2 to 1: cpu: 3%/50%"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in\n%s", want, got)
		}
	}
}

func TestExplainReadySinceIsNotBeforeContainerStart(t *testing.T) {
	p := explainedPod(func(p *corev1.Pod) {
		p.Status.ContainerStatuses[0].State.Running.StartedAt = metaBefore(5 * time.Minute)
	})
	if got, want := ExplainPod(p, PodFacts{}, noon).State, "pod/web-1 is running on n1 and has been ready since 11:55:00 UTC (5m ago)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

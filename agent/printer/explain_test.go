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

// noon is when explanations are asked for.
var noon = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

func beforeNoon(d time.Duration) time.Time { return noon.Add(-d) }

func metaBefore(d time.Duration) metav1.Time { return metav1.Time{Time: beforeNoon(d)} }

// explained is a Pod that has run on n1 for an hour.
func explained(change func(*corev1.Pod)) *corev1.Pod {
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
	p.Status.Conditions[1].Status, p.Status.Conditions[1].Message = corev1.ConditionFalse, why
	p.Status.ContainerStatuses[0].Ready = false
}

func TestExplainPod(t *testing.T) {
	scores := func(p *corev1.Pod) {
		object.NotePlaced(p, placement.Choice{
			Node: "n1", Survey: &placement.Survey{Nodes: 4, Refused: []placement.Reason{{Filter: placement.Cordoned, Nodes: 1}}},
			Best: [3]placement.Score{{Node: "n1", Full: 512}, {Node: "n2", Same: 1, Full: 256, Load: 28, Lacks: 14}, {Node: "n3", Same: 2}},
		})
	}
	lost := func(p *corev1.Pod) {
		object.NoteReplacedPod(p, object.ReplacedPod{
			Pod: "web-0", Node: "n4", Reason: object.ReasonNodeLost, At: beforeNoon(time.Hour),
			Why: "its machine answers neither n2 nor n1; n1, n3 missed its beats; suspect since 10:59:59.300 UTC, for 700ms; verified 2 times",
		})
	}
	crash := &object.Record{
		Runs: map[string][]object.Run{"web": {
			{Attempt: 2, Started: beforeNoon(50 * time.Second), Ended: beforeNoon(48 * time.Second), ExitCode: 1, Reason: "Error", Create: 30, Output: []string{"listening", "panic: \tno database"}},
			{Attempt: 1, Started: beforeNoon(70 * time.Second), Ended: beforeNoon(60 * time.Second), ExitCode: 137, Signal: 9, Reason: "OOMKilled", Create: 30},
			{Attempt: 0, Started: beforeNoon(90 * time.Second), Ended: beforeNoon(75 * time.Second), Create: 30, Because: "it failed its liveness probe: GET http://10.64.0.2:8080/healthz: 500 Internal Server Error: not well"},
		}},
		Next: map[string]object.Next{"web": {At: noon.Add(12 * time.Second), Ends: 3}},
	}
	tests := map[string]struct {
		pod   *corev1.Pod
		facts PodFacts
		want  string
	}{
		"why it runs where it does": {pod: explained(scores), want: `
pod/web-1 runs on n1, ready since 11:01:00 UTC (59m ago)

Why n1: the fewest of its siblings run there
  NODE  SIBLINGS  IN ITS ZONE  FULL  BUSY  TO FETCH
  n1    0         0            12%   0%    nothing
  n2    1         0            6%    28%   64 MiB
  n3    2         0            0%    0%    nothing
  1 of 4 nodes could not take it: 1 cordoned
`},
		"why it moved, and how long that took": {
			pod: explained(lost),
			facts: PodFacts{Written: &object.Record{Sandbox: 60, Runs: map[string][]object.Run{"web": {{
				Image: &object.Fetched{Took: 1400, Bytes: 12_300_000, From: []string{"n2", "registry.example"}}, Unpack: 200, Create: 80,
				Started: beforeNoon(time.Hour - 1740*time.Millisecond), Ready: beforeNoon(time.Hour - 2000*time.Millisecond),
			}}}}},
			want: `
pod/web-1 runs on n1, ready since 11:01:00 UTC (59m ago)

What its start took: container web 2.0s until it was ready
  60ms   its namespaces and network
  1.4s   its image: 12.3 MB from n2, registry.example
  200ms  a file system out of the image
  80ms   the program itself
  260ms  until its probes said that it is ready

Why it moved here from n4: that node was lost
  It runs instead of pod/web-0.
  n4 was declared lost at 11:00:00 UTC (60m ago):
    its machine answers neither n2 nor n1; n1, n3 missed its beats; suspect
      since 10:59:59.300 UTC, for 700ms; verified 2 times
  This Pod was ready 2.0s after that.
`,
		},
		"why it restarts, and when next": {
			pod: explained(func(p *corev1.Pod) {
				unready(p, "container web: CrashLoopBackOff")
				p.Status.ContainerStatuses[0].RestartCount = 2
				p.Status.ContainerStatuses[0].State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff", Message: "restarting"}}
			}),
			facts: PodFacts{Written: &object.Record{Runs: crash.Runs, Next: crash.Next}},
			want: `
pod/web-1 is on n1 and does not run as it should: CrashLoopBackOff

Why it restarted: container web has ended 3 times, last with exit code 1 (Error)
  Next try at 12:00:12 UTC, in 12s. After 3 early ends in a row it waits longer
    each time, 5m at most.
  11:59:12 UTC (48s ago): after 2.0s it ended with exit code 1 (Error)
    | listening
    | panic:     no database
  11:59:00 UTC (60s ago): after 10s it ended for using more memory than its
    limit (OOMKilled)
  11:58:45 UTC (75s ago): after 15s it was stopped because it failed its
    liveness probe: GET http://10.64.0.2:8080/healthz: 500 Internal Server
    Error: not well

What its start took: container web 30ms until it ran
`,
		},
		"why it restarted, where its node does not answer": {
			pod: explained(func(p *corev1.Pod) {
				p.Status.ContainerStatuses[0].RestartCount = 7
				p.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{
					ExitCode: 2, Reason: "Error", Message: "out of\nideas", StartedAt: metaBefore(time.Hour), FinishedAt: metaBefore(30 * time.Minute),
				}
			}),
			facts: PodFacts{Missing: "What n1 has written down of it is missing here: node n1 does not answer."},
			want: `
pod/web-1 runs on n1, ready since 11:01:00 UTC (59m ago)

Why it restarted: container web has ended 7 times, last with exit code 2 (Error)
  11:30:00 UTC (30m ago): after 30m it ended with exit code 2 (Error)
    | out of
    | ideas

What n1 has written down of it is missing here: node n1 does not answer.
`,
		},
		"how old it is what is known without a leader": {
			pod:   explained(nil),
			facts: PodFacts{Alone: &kind.Leaderless{Since: beforeNoon(10 * time.Second), Silent: "n3"}},
			want: `
no leader since 11:59:50 UTC (10s ago); known from then: pod/web-1 runs on n1,
  ready since 11:01:00 UTC (59m ago)

Why it may be gone: node n1 does not answer n3
  Without a leader nobody judges the node, and its Pods are not replaced.
`,
		},
		"why it waits": {
			pod: explained(func(p *corev1.Pod) { p.Spec.NodeName, p.Status = "", corev1.PodStatus{Phase: corev1.PodPending} }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 3, Change: "uncordon n3 to make it fit", Reasons: []placement.Reason{
				{Filter: placement.Memory, Nodes: 2, Detail: "needs 4Gi, most free 1.2Gi on n2"}, {Filter: placement.Cordoned, Nodes: 1},
			}}},
			want: `
pod/web-1 waits for a node, since 11:00:00 UTC (60m ago)

Why it waits: 0 of 3 nodes can take it
  2 nodes  too little memory: needs 4Gi, most free 1.2Gi on n2
  1 node   cordoned
  The smallest change: uncordon n3 to make it fit
`,
		},
		"that its priority helps it": {
			pod: explained(func(p *corev1.Pod) { p.Spec.NodeName = "" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 1, Reasons: []placement.Reason{{Filter: placement.PodCount, Nodes: 1}}, Outlook: &placement.Outlook{
				Priority: 9, Node: "n1", Victims: []placement.Victim{{Pod: "default/batch-1"}, {Pod: "other/x", Priority: 3}},
			}}},
			want: `
pod/web-1 waits for a node, since 11:00:00 UTC (60m ago)

Why it waits: 0 of 1 node can take it
  1 node  full of Pods

It will push out these on n1, as its priority is 9:
  pod/batch-1  priority 0
  pod/other/x  priority 3
`,
		},
		"that room is kept for it": {
			pod: explained(func(p *corev1.Pod) { p.Spec.NodeName = "" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 1, Reasons: []placement.Reason{{Filter: placement.PodCount, Nodes: 1}}, Outlook: &placement.Outlook{
				Node: "n1", Kept: true, Ending: true, Victims: []placement.Victim{{Pod: "default/batch-1"}},
			}}},
			want: `
pod/web-1 waits for a node, since 11:00:00 UTC (60m ago)

Why it waits: 0 of 1 node can take it
  1 node  full of Pods

Room is kept for it on n1 (nominatedNodeName), until these have ended there:
  pod/batch-1  priority 0
`,
		},
		"that room is kept for it, without a leader": {
			pod: explained(func(p *corev1.Pod) { p.Spec.NodeName, p.Status.NominatedNodeName = "", "n1" }),
			want: `
pod/web-1 waits for a node, since 11:00:00 UTC (60m ago)

Room is kept for it on n1 (nominatedNodeName)
`,
		},
		"why its priority does not help it": {
			pod: explained(func(p *corev1.Pod) { p.Spec.NodeName = "" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 3, Reasons: []placement.Reason{{Filter: placement.CPU, Nodes: 2, Detail: "needs 5"}, {Filter: placement.Cordoned, Nodes: 1}}, Outlook: &placement.Outlook{
				Priority: 9, Nodes: 3, Victimless: 1, Without: &placement.Refusal{Nodes: 3, Reasons: []placement.Reason{{Filter: placement.CPU, Nodes: 3, Detail: "needs 5, most free 4 on n1"}}},
			}}},
			want: `
pod/web-1 waits for a node, since 11:00:00 UTC (60m ago)

Why it waits: 0 of 3 nodes can take it
  2 nodes  too little cpu: needs 5
  1 node   cordoned

Why no other Pod is stopped for it: without all those of a priority below its 9
  it would fit nowhere either
  3 nodes  too little cpu: needs 5, most free 4 on n1
  preemption: 0/3 nodes are available: 1 No preemption victims found for
    incoming pod, 2 Preemption is not helpful for scheduling.
`,
		},
		"that no other is less important": {
			pod: explained(func(p *corev1.Pod) { p.Spec.NodeName = "" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 3, Reasons: []placement.Reason{{Filter: placement.PodCount, Nodes: 3}}, Outlook: &placement.Outlook{
				Nodes: 3, Victimless: 3,
			}}},
			want: `
pod/web-1 waits for a node, since 11:00:00 UTC (60m ago)

Why it waits: 0 of 3 nodes can take it
  3 nodes  full of Pods

Why no other Pod is stopped for it: none has a priority below its 0
  preemption: 0/3 nodes are available: 3 No preemption victims found for
    incoming pod.
`,
		},
		"that its class does not stop others": {
			pod: explained(func(p *corev1.Pod) { p.Spec.NodeName, p.Spec.PriorityClassName = "", "patient" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 3, Reasons: []placement.Reason{{Filter: placement.PodCount, Nodes: 3}}, Outlook: &placement.Outlook{
				Priority: 9, Never: true, Nodes: 3,
			}}},
			want: `
pod/web-1 waits for a node, since 11:00:00 UTC (60m ago)

Why it waits: 0 of 3 nodes can take it
  3 nodes  full of Pods

Why no other Pod is stopped for it: its class patient only lets it go first in
  the queue
  preemption: not eligible due to preemptionPolicy=Never.
`,
		},
		"that a budget needs the others": {
			pod: explained(func(p *corev1.Pod) { p.Spec.NodeName = "" }),
			facts: PodFacts{Live: true, Refusal: &placement.Refusal{Nodes: 3, Reasons: []placement.Reason{{Filter: placement.PodCount, Nodes: 3}}, Outlook: &placement.Outlook{
				Priority: 9, Node: "n2", Victims: []placement.Victim{{Pod: "default/db-0"}}, Budgets: []string{"default/db"},
			}}},
			want: `
pod/web-1 waits for a node, since 11:00:00 UTC (60m ago)

Why it waits: 0 of 3 nodes can take it
  3 nodes  full of Pods

Why no other Pod is stopped for it: these would make room on n2, and
  PodDisruptionBudget default/db needs them
  pod/db-0  priority 0
`,
		},
		"why it is not ready": {
			pod: explained(func(p *corev1.Pod) {
				unready(p, "container web is not ready: GET http://10.64.0.2:8080/: 503 Service Unavailable")
			}),
			want: `
pod/web-1 runs on n1 and is not ready

Why it is not ready: container web is not ready: GET http://10.64.0.2:8080/: 503
  Service Unavailable
`,
		},
		"why it will go": {
			pod: explained(func(p *corev1.Pod) {
				p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{
					Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Message: "node n1 is drained by ann", LastTransitionTime: metaBefore(time.Minute),
				})
			}),
			want: `
pod/web-1 runs on n1, ready since 11:01:00 UTC (59m ago)

Why it will be replaced: node n1 is drained by ann
`,
		},
		"whom it replaces that was evicted": {
			pod: explained(func(p *corev1.Pod) {
				object.NoteReplacedPod(p, object.ReplacedPod{Pod: "web-0", Node: "n2", Reason: "DisruptionTarget", Why: "node n2 is drained by ann"})
			}),
			want: `
pod/web-1 runs on n1, ready since 11:01:00 UTC (59m ago)

Why it moved here from n2: node n2 is drained by ann
  It runs instead of pod/web-0.
`,
		},
		"which revision it was made for": {
			pod: explained(nil),
			facts: PodFacts{Revision: &object.Revision{
				ObjectMeta: metav1.ObjectMeta{OwnerReferences: []metav1.OwnerReference{object.Controls(&appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web"}})}}, Spec: object.RevisionSpec{Number: 3},
			}},
			want: `
pod/web-1 runs on n1, ready since 11:01:00 UTC (59m ago)

Why it was made: revision 3 of deploy/web was rolled out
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
					t.Errorf("%d columns: %s", n, line)
				}
			}
		})
	}
}

func TestExplainDeploymentTellsOfARollback(t *testing.T) {
	rev := func(name string, number int64) *object.Revision {
		return &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: object.RevisionSpec{Number: number}}
	}
	bad := rev("web-bbb", 3)
	bad.Status.Failure = &object.RevisionFailure{
		Time: metaBefore(3 * time.Hour), Reason: "CrashLoopBackOff", Message: "container web has ended twice, last with exit code 1 (Error)",
		Pod: "web-bbb-x", Node: "n2", Container: "web", Output: []string{"panic: no config"}, Probe: []string{"GET http://10.64.1.2/: connection refused"},
	}
	three := int32(3)
	d := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Annotations: map[string]string{object.AnnotationRollbackTarget: `{"wanted":"bbb","revision":"web-aaa","by":"rollback"}`}},
		Spec:       appsv1.DeploymentSpec{Replicas: &three}, Status: appsv1.DeploymentStatus{ReadyReplicas: 3},
	}
	got := ExplainDeployment(d, DeploymentFacts{Revisions: []*object.Revision{rev("web-aaa", 2), bad}}, noon).String()
	want := `deploy/web has 3 of 3 replicas ready

Why revision 3 was rolled back: container web has ended twice, last with exit
  code 1 (Error)
  Revision 2 runs instead, until another template is applied.
    "skein restart deploy/web" tries this one again.
  It was judged by pod/web-bbb-x on n2, at 09:00:00 UTC (3h ago).
  Its probe:
    | GET http://10.64.1.2/: connection refused
  Its last output:
    | panic: no config
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestExplainDeploymentTellsWhatItWaitsFor(t *testing.T) {
	for reason, want := range map[string]string{
		object.ReasonCanary: `
Why it does not go on: 1 of 3 wait to be promoted
  "skein rollout promote deploy/web -n shop" lets it,
    "skein rollout abort deploy/web -n shop" goes back.
`,
		object.ReasonPaused: `
Why it does not go on: somebody has paused it
  "skein rollout resume deploy/web -n shop" lifts that.
`,
		object.ReasonTooSlow: `
Why it does not get on: 1 of 3 wait to be promoted
`,
	} {
		d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "shop"}}
		d.Status.Conditions = []appsv1.DeploymentCondition{{
			Type: appsv1.DeploymentProgressing, Status: corev1.ConditionFalse, Reason: reason, Message: "1 of 3 wait to be promoted", LastTransitionTime: metaBefore(time.Minute),
		}}
		_, got, _ := strings.Cut(ExplainDeployment(d, DeploymentFacts{}, noon).String(), "\n")
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", reason, diff)
		}
	}
}

func TestExplainDeploymentTellsThatItsOldPodsAreInTheWay(t *testing.T) {
	three, none, yes := int32(3), intstr.FromInt32(0), true
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: appsv1.DeploymentSpec{Replicas: &three}}
	d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxUnavailable: &none}
	made := func(name, revision string, change func(*corev1.Pod)) *corev1.Pod {
		return explained(func(p *corev1.Pod) {
			p.Name, p.Labels = name, map[string]string{"app": "web"}
			p.OwnerReferences = []metav1.OwnerReference{{Kind: object.KindRevision, Name: revision, Controller: &yes}}
			if change != nil {
				change(p)
			}
		})
	}
	waits := made("new-1", "web-2", func(p *corev1.Pod) {
		p.Spec.NodeName, p.Status = "", corev1.PodStatus{Phase: corev1.PodPending}
		p.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
			TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
		}}}}
	})
	sick := made("new-2", "web-2", func(p *corev1.Pod) { unready(p, "container web is not ready: connection refused") })
	old := made("old-1", "web-1", nil)
	const title = "its own old Pods are in the way of pod/new-1"
	for _, tt := range []struct {
		pods []*corev1.Pod
		want []string
	}{
		{[]*corev1.Pod{old, waits}, []string{title, "set maxUnavailable: 1"}},
		{[]*corev1.Pod{old, waits, sick}, []string{title, "goes once pod/new-2 is ready: container web is not ready: connection refused", "pod/new-2 runs on n1 and is not ready"}},
	} {
		got := strings.Join(strings.Fields(ExplainDeployment(d, DeploymentFacts{Made: tt.pods}, noon).String()), " ")
		for _, want := range tt.want {
			if !strings.Contains(got, want) {
				t.Errorf("nothing says %q: %s", want, got)
			}
		}
	}
}

func TestExplainANodeThatHandedItsPodsOver(t *testing.T) {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{
		Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastTransitionTime: metaBefore(time.Minute),
	}}}}
	if err := core.SetDrainRequest(n, &object.DrainRequest{Reason: object.ReasonShutdown, Until: noon.Add(time.Minute)}); err != nil {
		t.Fatal(err)
	}
	want := `node/n2 is ready, since 11:59:00 UTC (60s ago)

Why nothing new is placed on it: it goes down
  its machine was about to go down, and has handed its Pods over
  it gets new ones once it is back, at the latest from 12:01:10 UTC on
`
	if diff := cmp.Diff(want, ExplainNode(n, nil, nil, noon).String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if err := core.SetDrainRequest(n, nil); err != nil || core.ShutdownDrainReason(n) != "" {
		t.Errorf("it is said to have handed over: %q, %v", core.ShutdownDrainReason(n), err)
	}
}

func TestExplainNode(t *testing.T) {
	n := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n2"}, Spec: corev1.NodeSpec{Unschedulable: true},
		Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{
			Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonNodeLost, Message: "its machine answers neither n3 nor n1; verified 2 times", LastTransitionTime: metaBefore(time.Minute),
		}}},
	}
	object.NoteWasLost(n, object.WasLost{Reason: object.ReasonAgentGone, Why: "its agent does not run, its machine does", From: beforeNoon(30 * time.Hour), To: beforeNoon(30*time.Hour - 12*time.Second)})
	held := []kind.Held{{Why: "node n2 came and went too often", Since: beforeNoon(30 * time.Second), Until: noon.Add(time.Minute)}}
	want := `node/n2 is not ready: Lost, since 11:59:00 UTC (60s ago)

Why nothing new is placed on it: somebody has cordoned it
  "skein node uncordon n2" lifts that.

What the leader holds back, until 12:01:00 UTC
  node n2 came and went too often

Why it was declared lost
  its machine answers neither n3 nor n1; verified 2 times

Why it was away for 12s: its agent was gone
  From Apr 30 06:00:00 UTC (30h ago) until Apr 30 06:00:12 UTC (29h ago)
  its agent does not run, its machine does
`
	if diff := cmp.Diff(want, ExplainNode(n, held, nil, noon).String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestExplainANodeWithoutALeader(t *testing.T) {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{
		Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastTransitionTime: metaBefore(time.Minute),
	}}}}
	n.Annotations = map[string]string{object.AnnotationRebooted: noon.Add(-time.Minute).Format(time.RFC3339)}
	want := `node/n2 was last known ready, since 11:59:00 UTC (60s ago); no leader since
  11:59:50 UTC (10s ago)

Why it may be gone: it does not answer n1
  Without a leader nobody judges it, and its Pods are not replaced.

Why its Pods started anew: its machine was started again
  11:59:00 UTC (60s ago)
`
	if diff := cmp.Diff(want, ExplainNode(n, nil, &kind.Leaderless{Since: noon.Add(-10 * time.Second), Silent: "n1"}, noon).String()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestExplainDeploymentTellsWhoSetsItsReplicas(t *testing.T) {
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "shop"}}
	a := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: "busy"}}
	autoscaling.NoteScaled(a, autoscaling.Scaled{At: noon.Add(-time.Minute), From: 2, To: 1, Why: "cpu: 3%/50%, a load for 0.1"})
	got := ExplainDeployment(d, DeploymentFacts{Autoscaler: a}, noon).String()
	for _, want := range []string{"Why the number of replicas is 1: hpa/busy sets it", "from 2 to 1: cpu: 3%/50%"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in\n%s", want, got)
		}
	}
}

func TestAPodIsNotReadyForLongerThanItsContainersRun(t *testing.T) {
	p := explained(func(p *corev1.Pod) {
		p.Status.ContainerStatuses[0].State.Running.StartedAt = metaBefore(5 * time.Minute)
	})
	if got, want := ExplainPod(p, PodFacts{}, noon).State, "pod/web-1 runs on n1, ready since 11:55:00 UTC (5m ago)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

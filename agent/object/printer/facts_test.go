package printer

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	placement "github.com/skein-dev/skein/agent/scheduling"
)

// PodFacts is a fake kind.Facts for explaining a Pod.
type PodFacts struct {
	kind.Facts
	Refusal  *placement.Refusal
	Live     bool
	Written  *object.Record
	Missing  string
	Revision *object.Revision
	Alone    *kind.Leaderless
}

func (f PodFacts) Leaderless(string) *kind.Leaderless { return f.Alone }

func (PodFacts) All(string) []object.Object { return nil }

func (f PodFacts) Refused(*corev1.Pod) (*placement.Refusal, bool) { return f.Refusal, f.Live }
func (f PodFacts) Record(*corev1.Pod) (*object.Record, string)    { return f.Written, f.Missing }
func (f PodFacts) LastEvent(object.Object, string) string         { return "" }

func (f PodFacts) Owner(object.Object) object.Object {
	if f.Revision == nil {
		return nil
	}
	return f.Revision
}

// ExplainPod explains a Pod using fake facts.
func ExplainPod(p *corev1.Pod, f PodFacts, now time.Time) *Explanation { return Explain(p, f, now) }

// DeploymentFacts is a fake kind.Facts for explaining a Deployment.
type DeploymentFacts struct {
	kind.Facts
	Revisions  []*object.Revision
	Autoscaler *autoscalingv2.HorizontalPodAutoscaler
	PodList    []*corev1.Pod
}

func (f DeploymentFacts) Scaler(object.Object) object.Object {
	if f.Autoscaler == nil {
		return nil
	}
	return f.Autoscaler
}

func (DeploymentFacts) All(string) []object.Object { return nil }

func (f DeploymentFacts) Pods(object.Object) []*corev1.Pod { return f.PodList }

func (f DeploymentFacts) Explain(other object.Object) *kind.Explanation {
	return Explain(other, PodFacts{}, noon)
}

func (f DeploymentFacts) Owned(object.Object, string) (out []object.Object) {
	for _, rev := range f.Revisions {
		out = append(out, rev)
	}
	return out
}

// ExplainDeployment explains a Deployment using fake facts.
func ExplainDeployment(d *appsv1.Deployment, f DeploymentFacts, now time.Time) *Explanation {
	return Explain(d, f, now)
}

type nodeFacts struct {
	kind.Facts
	held       []kind.Held
	leaderless *kind.Leaderless
}

func (f nodeFacts) Held(string) []kind.Held            { return f.held }
func (f nodeFacts) Leaderless(string) *kind.Leaderless { return f.leaderless }

// ExplainNode explains a Node using fake facts.
func ExplainNode(n *corev1.Node, held []kind.Held, leaderless *kind.Leaderless, now time.Time) *Explanation {
	return Explain(n, nodeFacts{held: held, leaderless: leaderless}, now)
}

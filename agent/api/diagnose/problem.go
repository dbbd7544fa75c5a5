package diagnose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Problem is one line of the problems that "skein status" prints.
type Problem struct {
	// ID is derived from the object and the topic, so it is stable while the Summary changes. It is
	// unique within an Overview.
	ID        string    `json:"id"`
	Namespace string    `json:"namespace,omitempty"`
	Object    string    `json:"object,omitempty"` // such as "deployment/web"; empty for the cluster
	Summary   string    `json:"summary"`
	Cause     string    `json:"cause,omitempty"`  // the ID of a problem that explains this one and has no cause
	Remedy    string    `json:"remedy,omitempty"` // the command to run next
	Since     time.Time `json:"since,omitzero"`   // zero if unknown
	// Transient is set if Pods are merely starting or stopping, as in a healthy rollout.
	Transient bool `json:"transient,omitempty"`
	// Final is set for an outcome, such as a failed Job, that waiting does not change.
	Final bool `json:"final,omitempty"`
	// Sustained is set for a problem that appears only after it has lasted for a while. The time
	// from Since then counts toward the delay of a notification.
	Sustained bool `json:"-"`
	// Dated is set if Since identifies the occurrence, so that another one gets its own notification.
	Dated bool `json:"-"`
	// Announced is set if a notice reports the problem, so that it needs no notification of its own.
	Announced bool `json:"-"`
	// Advice and Log appear only in notifications. Advice continues the Summary.
	Advice string   `json:"-"`
	Log    []string `json:"-"`
	// Headline precedes the Summary of a notice about a failure.
	Headline string `json:"-"`

	// DescribeIncidents sets these fields.
	Group   string           `json:"-"` // problems of a group that begin together share a message
	Outage  bool             `json:"-"` // clients are affected
	Impacts []cluster.Impact `json:"-"`

	// These fields are set for the notice of a failover that has lost no flushed write.
	failedOverFrom string
	pods           []*corev1.Pod

	key    state.Key // of Object
	topic  string
	causes []string // IDs of the problems that would explain this one, best first
	// waitsForUser is set if an application stays down until the user runs Remedy. The root cause
	// then has the same Remedy, because notifications show only that one.
	waitsForUser bool
}

// startupGrace is how long a Pod may take to start or stop before its workload's problem is no
// longer transient.
const startupGrace = 5 * time.Minute

const quorumID = "cluster:quorum"

func clusterProblem(topic, remedy, summary string) Problem {
	return Problem{ID: "cluster:" + topic, Remedy: remedy, Summary: summary}
}

func objectProblem(key state.Key, topic, summary string) Problem {
	name := strings.ToLower(key.Kind) + "/" + key.Name
	command := "explain"
	if k, _ := object.KindNamed(key.Kind); k.Explain == nil && key.Kind != object.KindIngress && !object.IsCustom(key.Kind) {
		command = "describe"
	}
	return Problem{
		ID: strings.TrimPrefix(key.Namespace+"/"+name+":"+topic, "/"), Namespace: key.Namespace, Object: name, Summary: summary,
		Remedy: "skein " + command + " " + name + backend.NamespaceFlag(key.Namespace), key: key, topic: topic,
	}
}

func nodeProblem(node, topic, summary string) Problem {
	return objectProblem(state.Key{Kind: object.KindNode, Name: node}, topic, summary)
}

func nodeDownID(node string) string { return nodeProblem(node, core.TopicNodeDown, "").ID }

func (p Problem) withRemedy(command string) Problem {
	p.Remedy = command
	return p
}

func (p Problem) causedBy(ids ...string) Problem {
	p.causes = ids
	return p
}

func (o *Overview) add(problems ...Problem) { o.Problems = append(o.Problems, problems...) }

// hasLasting reports whether o has a problem with the given ID that is not transient.
func (o *Overview) hasLasting(id string) bool {
	return slices.ContainsFunc(o.Problems, func(p Problem) bool { return p.ID == id && !p.Transient })
}

// conclude relates the problems to each other, once all have been added.
func (dg *Diagnoser) conclude(o *Overview) {
	for _, namespace := range slices.Sorted(maps.Keys(o.projects)) {
		dg.addSymptoms(o, o.projects[namespace])
	}
	dg.attributeToTrials(o)
	dg.attributeToHolds(o)
	o.isNamespace = NamespacesIn(dg.Cfg.Consensus.Store())
	o.finish()
	dg.relateToUpdates(o)
}

// finish makes the IDs unique, resolves the causes and fills in Summaries.
func (o *Overview) finish() {
	index := map[string]int{}
	count := map[string]int{}
	for i := range o.Problems {
		p := &o.Problems[i]
		count[p.ID]++
		if count[p.ID] > 1 {
			p.ID, p.causes = fmt.Sprintf("%s#%d", p.ID, count[p.ID]), []string{p.ID}
		}
		index[p.ID] = i
	}
	direct := func(p *Problem) *Problem {
		for _, id := range p.causes {
			if i, ok := index[id]; ok {
				return &o.Problems[i]
			}
		}
		return nil
	}
	o.Summaries = make([]string, len(o.Problems))
	for i := range o.Problems {
		p := &o.Problems[i]
		o.Summaries[i] = p.Summary
		for cause := direct(p); cause != nil; cause = direct(cause) { // causes lead toward nodes, so they have no cycles
			p.Cause = cause.ID
		}
		if i, ok := index[p.Cause]; ok && p.waitsForUser && !o.Problems[i].waitsForUser {
			o.Problems[i].Remedy = p.Remedy
			o.Problems[i].waitsForUser = true
		}
	}
}

// healthProblems returns the problems in the health of an object.
func (dg *Diagnoser) healthProblems(obj object.Object, health *kind.Health, pods func() []*corev1.Pod) (out []Problem) {
	for i, text := range health.Problems {
		topic := "health"
		switch {
		case health.Topics != nil:
			topic = health.Topics[i]
		case health.Desired > 0 && countReady(nil, pods()...) < health.Desired:
			topic = "unavailable"
		case health.Desired > 0:
			topic = "rollout"
		}
		p := objectProblem(object.KeyOf(obj), topic, text)
		p.Final = hasRun(obj, pods)
		switch o := obj.(type) {
		case *corev1.Node:
			if topic == core.TopicNodeDown {
				p.Since = core.NodeCondition(o, corev1.NodeReady).LastTransitionTime.Time
			} else {
				p.causes = []string{nodeDownID(o.Name)}
			}
		case *corev1.PersistentVolumeClaim:
			if v := dg.SharedVolumeOf(o.Namespace, o.Name); v != nil {
				p.causes = []string{nodeDownID(storage.VolumeNode(v))}
			}
			if topic == string(corev1.PersistentVolumeClaimFileSystemResizePending) {
				if users := (&facts{Diagnoser: dg}).usersOf(o); len(users) > 0 {
					p.Remedy = restartCommand(users[0])
				}
			}
		case *appsv1.Deployment:
			p.Final = topic == "rollout" && apps.Progress(o).Reason == apps.ReasonRolledBack
		}
		if health.Desired > 0 && !p.Final {
			dg.attribute(&p, pods())
		}
		out = append(out, p)
	}
	return out
}

// hasRun reports whether an object has run to completion, or is between two scheduled runs.
func hasRun(obj object.Object, pods func() []*corev1.Pod) bool {
	k := object.KindOf(obj)
	if k.Runs != nil {
		return !slices.ContainsFunc(pods(), func(p *corev1.Pod) bool { return !core.PodFinished(p) })
	}
	return k.Ended != nil && k.Ended(obj)
}

// attribute sets the fields of a workload's problem that depend on its unready Pods.
func (dg *Diagnoser) attribute(p *Problem, pods []*corev1.Pod) {
	var unready, progressing int
	failing := false
	now := dg.Cfg.Now()
	for _, pod := range pods {
		if core.PodReady(pod) && pod.DeletionTimestamp == nil {
			continue
		}
		unready++
		severity := core.ProblemOf(pod).Severity
		changed := pod.CreationTimestamp.Time
		if pod.DeletionTimestamp != nil {
			changed = pod.DeletionTimestamp.Time
		}
		since := cmp.Or(unreadySince(pod), changed)
		if pod.DeletionTimestamp == nil && !core.PodFinished(pod) && (p.Since.IsZero() || since.Before(p.Since)) {
			p.Since = since
		}
		restarted := slices.ContainsFunc(pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool { return s.RestartCount > 0 })
		switch node, scheduled := dg.SharedNode(pod.Spec.NodeName); {
		case scheduled && core.NodeStatus(node) != "Ready":
			p.causes = append(p.causes, nodeDownID(node.Name))
		case severity == core.Unschedulable && !scheduled:
			p.causes = append(p.causes, dg.nodesMissedBy(pod)...)
		case severity > core.Unschedulable:
			failing = true
		case pod.Status.Reason == core.ReasonFrozen: // neither failing nor starting
		case now.Sub(changed) < startupGrace && (!restarted || severity == core.Stopping):
			progressing++
		}
	}

	p.Transient = unready > 0 && progressing == unready
	if failing {
		p.causes = nil // the workload would fail on healthy nodes too
	}
}

// unreadySince returns when a Pod last worked, or the zero time. The moments between two crashes do not count.
func unreadySince(pod *corev1.Pod) time.Time {
	since := core.PodCondition(pod, corev1.PodReady).LastTransitionTime.Time
	if c := core.PodCondition(pod, core.PodCrashing); c.Status == corev1.ConditionTrue && c.LastTransitionTime.Time.Before(since) {
		return c.LastTransitionTime.Time
	}
	return since
}

// nodesMissedBy returns the IDs of the node failures that can explain why a Pod is unschedulable:
// those of the nodes with its volumes, and those that the Pod was created in response to.
func (dg *Diagnoser) nodesMissedBy(pod *corev1.Pod) (ids []string) {
	for _, claim := range core.Claims(pod) {
		if v := dg.SharedVolumeOf(pod.Namespace, claim); v != nil {
			ids = append(ids, nodeDownID(storage.VolumeNode(v)))
		}
	}
	for name, health := range dg.Cfg.Peers.Health() {
		if health.State == "alive" {
			continue
		}
		if node, ok := dg.SharedNode(name); ok && pod.CreationTimestamp.Sub(core.NodeCondition(node, corev1.NodeReady).LastTransitionTime.Time).Abs() < time.Minute {
			ids = append(ids, nodeDownID(name))
		}
	}
	slices.Sort(ids)
	return ids
}

// downNodes returns the IDs of the problems of the nodes that are down.
func (o *Overview) downNodes() (ids []string) {
	for _, n := range o.Nodes {
		if n.Status != "Ready" {
			ids = append(ids, nodeDownID(n.Name))
		}
	}
	return ids
}

package cache

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/agent/scheduling/usage"
	"github.com/skein-dev/skein/consensus/state"
)

// Pod is what the leader keeps of a Pod. It is never modified: a change makes
// another one.
type Pod struct {
	Key         state.Key
	Uid         string
	Version     uint64
	Size        int    // of its row, in bytes
	Owner       string // uid of its controller, empty for a bare Pod
	OwnerKind   string // of object that its controller is
	Node        string
	Shape       *scheduling.Shape
	Ephemeral   bool     // claims go with it
	Replica     int      // index of its per-replica claims
	lasting     []string // of such a Pod: those that do not
	Created     time.Time
	Phase       corev1.PodPhase
	Ready       bool
	CreatedAt   time.Time // created, and
	Since       time.Time // of ready, and of the newest run of a container, by this agent's clock
	runs        int32     // how often its containers have been started again
	Probed      bool      // a probe tells of each container whether it is ready
	Deleting    bool
	Leased      bool             // it may run only under a lease
	Exclusive   bool             // and never twice
	ExclusiveIn string           // what it may be in only once, if exclusive
	Nominated   string           // node where room is made for it, empty once it has one
	Refused     string           // why it is not placed, as its condition says
	RefusedAt   time.Time        // when that was written
	Evicted     string           // why it is to be replaced by one elsewhere, empty if it is not
	Preempted   string           // why it is being stopped for a more important Pod, empty if it is not
	Number      int64            // of its Revision when it was made
	Restarts    int              // how often a container of it has ended by itself, the one that has most often
	InitRetries int              // the same of its init containers, which may wait for something by failing
	Problem     *core.PodProblem // nil: nothing is known to be wrong with it
	Eviction    eviction
	Replaces    string // name of the Pod whose place it took, empty if none is known
	Cost        int32  // of deleting it: among others of its owner, the least goes first

	// Connections are known for some seconds after an autoscaler has lowered its owner's replicas.
	Connections Connections

	// Neighbour is what the placement of others goes by. Pods that are alike share one.
	Neighbour *scheduling.Labels

	PodNetwork
}

func (p *Pod) Finished() bool { return p.Phase == corev1.PodSucceeded || p.Phase == corev1.PodFailed }

// Active tells whether the Pod counts among its owner's.
func (p *Pod) Active() bool { return !p.Deleting && !p.Finished() }

// Waiting tells whether the Pod needs a node.
func (p *Pod) Waiting() bool { return p.Node == "" && p.Active() }

// Holds tells whether the Pod takes room on its node.
func (p *Pod) Holds() bool { return p.Node != "" && !p.Finished() }

func (p *Pod) Placed() scheduling.Pod {
	return scheduling.Pod{Key: p.Key.Namespace + "/" + p.Key.Name, Owner: p.Owner, Shape: p.Shape, Labels: p.Neighbour, Node: p.Node, Leaving: p.Deleting}
}

// newPodInfo reads a Pod. shape is that of siblings which take as much, nil if there are none.
func newPodInfo(row *state.Row, shape func(owner string, takes *usage.Pod) *scheduling.Shape) (*Pod, error) {
	p, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return nil, err
	}
	out := &Pod{
		Key: row.Key, Uid: row.UID, Version: row.Version, Size: len(row.Body),
		Node: p.Spec.NodeName, Created: p.CreationTimestamp.Time,
		Phase: p.Status.Phase, Deleting: p.DeletionTimestamp != nil,
	}
	out.PodNetwork = podNetworkOf(p, object.Labels(row))
	if out.Node == "" {
		out.Nominated = p.Status.NominatedNodeName
	}
	out.Leased = core.Leased(p.Annotations)
	if cost, err := strconv.ParseInt(p.Annotations[corev1.PodDeletionCost], 10, 32); err == nil {
		out.Cost = int32(cost)
	}
	if i := object.Replaces(p); i != nil {
		out.Replaces = i.Pod
	}
	if out.Exclusive = core.Exclusive(p.Annotations); out.Exclusive {
		out.ExclusiveIn = exclusiveKey(p)
	}
	if owner := metav1.GetControllerOf(p); owner != nil {
		out.Owner, out.OwnerKind = string(owner.UID), owner.Kind
	}
	if out.OwnerKind == object.KindRevision { // whose template never changes, but LimitRanges do
		out.Shape = shape(out.Owner, quota.Takes(&p.Spec))
	}
	if out.Shape == nil {
		out.Shape = ShapeOf(&p.Spec)
	}
	out.addClaims(p)
	out.Probed = podspec.Probed(&p.Spec)
	for _, c := range p.Status.Conditions {
		switch c.Type {
		case corev1.PodReady:
			out.Ready, out.Since = c.Status == corev1.ConditionTrue && !out.Deleting, c.LastTransitionTime.Time
		case corev1.PodScheduled:
			if c.Status == corev1.ConditionFalse {
				out.Refused, out.RefusedAt = c.Message, c.LastProbeTime.Time
			}
		case corev1.DisruptionTarget:
			if c.Status == corev1.ConditionTrue && c.Reason == corev1.PodReasonPreemptionByScheduler {
				out.Preempted = c.Message // it is stopped already: there is nothing to evict
			} else if c.Status == corev1.ConditionTrue {
				var why string
				out.Eviction, why = evictionOf(p, &c)
				out.Evicted = cmp.Or(why, c.Reason)
			}
		}
	}
	for i := range p.Status.ContainerStatuses {
		s := &p.Status.ContainerStatuses[i]
		out.runs += s.RestartCount
		if s.State.Running != nil && s.State.Running.StartedAt.After(out.Since) {
			out.Since = s.State.Running.StartedAt.Time // it ended and began again between two reports
		}
	}
	if out.Owner != "" {
		out.Number, _ = strconv.ParseInt(p.Annotations[object.AnnotationRevision], 10, 64) // builds before this one wrote none
		out.Restarts, out.InitRetries = restartsOf(p)
		if !out.Ready {
			if problem := core.ProblemOf(p); problem.Severity >= core.NotReady {
				out.Problem = &problem
			}
		}
	}
	return out, nil
}

// restartsOf counts how often the container of a Pod that has done so most often has ended by
// itself, and the same of its init containers. A sidecar is to run as long as the others, so it
// counts among them. What went down with its machine or its lease does not count.
func restartsOf(p *corev1.Pod) (restarts, initRetries int) {
	for i := range p.Status.ContainerStatuses {
		restarts = max(restarts, core.OwnExits(p, &p.Status.ContainerStatuses[i]))
	}
	for i := range p.Status.InitContainerStatuses {
		n := core.OwnExits(p, &p.Status.InitContainerStatuses[i])
		if i < len(p.Spec.InitContainers) && podspec.IsSidecar(&p.Spec.InitContainers[i]) {
			restarts = max(restarts, n)
		} else {
			initRetries = max(initRetries, n)
		}
	}
	return restarts, initRetries
}

// ShapeOf tells what a Pod asks of its node.
func ShapeOf(spec *corev1.PodSpec) *scheduling.Shape {
	s := &scheduling.Shape{Selector: selectorOf(spec), Users: podspec.OwnUsers(spec), Rules: rulesOf(spec), Pin: PinnedTo(spec), Class: spec.PriorityClassName, Priority: spec.Priority}
	if absent := podspec.Absent(spec); len(absent) > 0 {
		s.Absent = "Insufficient " + strings.Join(absent, ", Insufficient ") // in Kubernetes' words, which people look for
	}
	s.MemoryLimit = slices.ContainsFunc(spec.Containers, hasMemoryLimit) || slices.ContainsFunc(spec.InitContainers, hasMemoryLimit)
	s.Takes = quota.Takes(spec)
	needs := podspec.Requests(spec)
	s.CPU, s.Memory, s.Disk = needs.CPU, needs.Memory, needs.Disk
	for i := range spec.InitContainers {
		c := &spec.InitContainers[i]
		addImage(s, c)
		if podspec.IsSidecar(c) {
			addPorts(s, spec, c)
		}
	}
	for i := range spec.Containers {
		addImage(s, &spec.Containers[i])
		addPorts(s, spec, &spec.Containers[i])
	}
	return s
}

func hasMemoryLimit(c corev1.Container) bool { return c.Resources.Limits.Memory().Value() > 0 }

func addImage(s *scheduling.Shape, c *corev1.Container) {
	if name := podspec.FamiliarImage(c.Image); !slices.Contains(s.Images, name) {
		s.Images = append(s.Images, name)
	}
}

// addPorts takes note of the ports of its node that a container has to itself.
func addPorts(s *scheduling.Shape, spec *corev1.PodSpec, c *corev1.Container) {
	for _, p := range c.Ports {
		number := p.HostPort
		if spec.HostNetwork {
			number = p.ContainerPort
		}
		if number == 0 {
			continue
		}
		protocol := string(p.Protocol)
		if protocol == "" {
			protocol = string(corev1.ProtocolTCP)
		}
		s.Ports = append(s.Ports, scheduling.Port{Protocol: protocol, Number: number})
	}
}

// exclusiveKey names what an exclusive Pod may be in only once: its Deployment, by
// name, so that one which is deleted and made again is the same. Of a StatefulSet each Pod
// is one by its own name.
func exclusiveKey(p *corev1.Pod) string {
	if owner := metav1.GetControllerOf(p); owner != nil {
		if kind := object.KindsByName[owner.Kind]; kind != nil && kind.Pods.NamedOnce == object.Yes {
			return p.Namespace + "/" + kind.Singular + "/" + p.Name
		}
	}
	if name := object.DeploymentOf(p); name != "" {
		return p.Namespace + "/" + name
	}
	return ""
}

// An eviction is what the condition DisruptionTarget of a Pod says.
type eviction struct {
	Held core.EvictionBlock // what keeps it meanwhile, as was last written
	At   time.Time          // when it was marked, by this agent's clock
	Ours bool               // the leader has marked it for its node, and takes the mark back
}

func evictionOf(p *corev1.Pod, c *corev1.PodCondition) (out eviction, why string) {
	out = eviction{At: c.LastTransitionTime.Time, Ours: c.Reason == object.ReasonDrain || c.Reason == object.ReasonShutdown || c.Reason == object.ReasonFailing || c.Reason == core.ReasonTainted}
	why, out.Held, _ = core.EvictionOf(p)
	return out, why
}

package cache

import (
	"cmp"
	"slices"
	"strconv"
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

// Pod is the cached form of a Pod. It is immutable: a change replaces it.
type Pod struct {
	Key         state.Key
	Uid         string
	Version     uint64
	Size        int    // row size in bytes
	Owner       string // controller UID, empty for a bare Pod
	OwnerKind   string // kind of the controller; followed by its API version unless it is built in
	Operated    bool   // the controller is not built in
	Node        string
	Shape       *scheduling.Shape
	ownShape    bool     // Shape may differ from that of the other Pods of its Revision
	Ephemeral   bool     // has ephemeral claims
	Replica     int      // index of its per-replica claims
	lasting     []string // non-ephemeral claims; set only if Ephemeral is true
	Created     time.Time
	Phase       corev1.PodPhase
	Ready       bool
	CreatedAt   time.Time // Created, on this agent's clock
	Since       time.Time // last readiness change or container start, on this agent's clock
	runs        int32     // total container restarts
	latestRun   time.Time // earliest possible start of the latest run of a container, on this agent's clock
	ExitedRun   time.Time // like latestRun, for the last run that this leader saw exit; zero if none
	Probed      bool      // every container has a readiness probe
	Unhealthy   bool      // see object.ReasonUnhealthy
	Deleting    bool
	Forced      bool             // see core.ForceDeleted
	stopped     bool             // see core.PodStopped
	Leased      bool             // may run only while it holds a lease
	Fenced      bool             // see core.Fenced
	Exclusive   bool             // two instances must never run at the same time
	ExclusiveIn string           // scope of exclusivity, if Exclusive
	Nominated   string           // node on which Pods are preempted for this Pod; empty once scheduled
	Account     string           // ServiceAccount that it waits for, or empty
	Refused     string           // why it is unschedulable, from its condition
	RefusedAt   time.Time        // when Refused was written
	Evicted     string           // why it is being evicted, or empty
	Preempted   string           // why it is being preempted, or empty
	Number      int64            // Revision number at creation
	Restarts    int              // most exits of any one container, excluding external causes
	InitRetries int              // like Restarts, for init containers, which may exit repeatedly while waiting
	Problem     *core.PodProblem // nil if there is no known problem
	NextPull    *core.NextPull   // nil unless its node was asked for the images of its successor
	Eviction    eviction
	Replaces    string // name of the Pod that this one replaced, if known
	Original    string // see object.ReplacedPod
	restarted   string // see object.RestartOf
	Cost        int32  // deletion cost; the owner removes the lowest first

	// Connections is known only for a few seconds after an autoscaler scales down the Pod's owner.
	Connections Connections

	// Neighbor holds the labels that affect the scheduling of other Pods. Pods with equal labels
	// share one value.
	Neighbor *scheduling.Labels

	PodNetwork
}

func (p *Pod) Finished() bool { return p.Phase == corev1.PodSucceeded || p.Phase == corev1.PodFailed }

// Active reports whether the Pod counts towards its owner's replicas.
func (p *Pod) Active() bool { return !p.Deleting && !p.Finished() }

// Predates reports whether the Pod must be replaced for a result of object.RestartOf.
func (p *Pod) Predates(restart string) bool { return restart != "" && p.restarted != restart }

// Fate describes what follows the end of a Pod that no built-in controller recreates.
func (p *Pod) Fate() string {
	if p.Operated {
		return "its operator is responsible for replacing it"
	}
	return "the Pod has no owner and will not be recreated"
}

// Waiting reports whether the Pod needs a node.
func (p *Pod) Waiting() bool { return p.Node == "" && p.Active() }

// Holds reports whether the Pod occupies resources on its node.
func (p *Pod) Holds() bool { return p.Node != "" && !p.Finished() }

func (p *Pod) Placed() scheduling.Pod {
	return scheduling.Pod{Key: p.Key.Namespace + "/" + p.Key.Name, Owner: p.Owner, Shape: p.Shape, Labels: p.Neighbor, Node: p.Node, Terminating: p.Deleting}
}

// newPodInfo decodes a Pod. The shape function returns the shape of another Pod with the same owner
// and resource usage, or nil.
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
	out.Fenced = out.Leased && core.Fenced(p)
	if cost, err := strconv.ParseInt(p.Annotations[corev1.PodDeletionCost], 10, 32); err == nil {
		out.Cost = int32(cost)
	}
	if i := object.Replaces(p); i != nil {
		out.Replaces = i.Pod
		out.Original = i.Original
	}

	out.restarted = p.Annotations[object.AnnotationRestarted]
	out.Exclusive = core.Exclusive(p.Annotations)
	if out.Exclusive {
		out.ExclusiveIn = exclusiveKey(p)
	}
	if owner := metav1.GetControllerOf(p); owner != nil {
		out.Owner = string(owner.UID)
		out.OwnerKind = owner.Kind
		if object.BuiltinController(p) == nil {
			out.OwnerKind += "." + owner.APIVersion
			out.Operated = true
		}
	}
	out.stopped = core.PodStopped(p)
	out.Forced = core.ForceDeleted(p)
	out.Account = core.AwaitedAccount(p)
	// Of the Pods of a Revision, only those that passed through webhooks have a generateName. A
	// pinned Pod may have siblings from an earlier release, which ignored the template's nodeName.
	out.ownShape = awaited(p) != "" || p.Generation > 1 || p.GenerateName != "" || PinnedTo(&p.Spec) != "" ||
		p.Spec.RuntimeClassName != nil // the class may have changed
	if out.OwnerKind == object.KindRevision && !out.ownShape { // a Revision's template is immutable, but LimitRanges can change
		out.Shape = shape(out.Owner, quota.PodUsage(&p.Spec))
	}
	if out.Shape == nil {
		out.Shape = ShapeOf(podspec.Reserved(p))
	}
	if why := awaited(p); why != "" {
		out.Shape.Absent = why
		out.Shape.Awaits = true
	}
	out.addClaims(p)
	out.Probed = podspec.Probed(&p.Spec)
	for _, c := range p.Status.Conditions {
		switch c.Type {
		case corev1.PodReady:
			out.Ready = c.Status == corev1.ConditionTrue && !out.Deleting
			out.Unhealthy = c.Reason == object.ReasonUnhealthy
			out.Since = c.LastTransitionTime.Time
		case corev1.PodScheduled:
			if c.Status == corev1.ConditionFalse {
				out.Refused = c.Message
				out.RefusedAt = c.LastProbeTime.Time
			}
		case corev1.DisruptionTarget:
			if c.Status == corev1.ConditionTrue && c.Reason == corev1.PodReasonPreemptionByScheduler {
				out.Preempted = c.Message // already stopping, so there is nothing to evict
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
			out.Since = s.State.Running.StartedAt.Time // the container restarted between two status reports
		}
	}
	if out.Owner != "" {
		out.Number, _ = strconv.ParseInt(p.Annotations[object.AnnotationRevision], 10, 64) // older builds did not set it
		out.Restarts, out.InitRetries = restartCounts(p)
		out.NextPull = core.NextPullOf(p)
		if !out.Ready {
			if problem := core.ProblemOf(p); problem.Severity >= core.NotReady {
				out.Problem = &problem
			}
		}
	}
	return out, nil
}

// awaited returns what must happen before a Pod can be scheduled on any node, or "".
func awaited(p *corev1.Pod) string {
	if account := core.AwaitedAccount(p); account != "" {
		return core.MissingAccountText(account)
	}
	return podspec.GatedText(&p.Spec)
}

// restartCounts returns the highest exit count among a Pod's containers, and among its init
// containers. Sidecars count as regular containers because they run for the Pod's whole lifetime.
// Exits caused by a host going down or a lost lease do not count.
func restartCounts(p *corev1.Pod) (restarts, initRetries int) {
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

// ShapeOf returns the node requirements of a Pod spec.
func ShapeOf(spec *corev1.PodSpec) *scheduling.Shape {
	s := &scheduling.Shape{Selector: selectorOf(spec), Users: podspec.UsesUserNamespace(spec), Rules: rulesOf(spec), Pin: PinnedTo(spec), Class: spec.PriorityClassName, Priority: spec.Priority}
	if absent := podspec.Impossible(spec); len(absent) > 0 {
		s.Absent = scheduling.Insufficient(absent)
	}
	s.MemoryLimit = slices.ContainsFunc(spec.Containers, hasMemoryLimit) || slices.ContainsFunc(spec.InitContainers, hasMemoryLimit)
	if bound := podspec.BoundPorts(spec); len(bound) > 0 {
		s.Address = bound[0].Addr()
	}
	s.Takes = quota.PodUsage(spec)
	s.Extended = scheduling.RequestsOf(s.Takes.Extended)
	needs := podspec.Requests(spec)
	s.CPU = needs.CPU
	s.Memory = needs.Memory
	s.Disk = needs.Disk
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

// addPorts adds the host ports that a container uses exclusively.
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
		s.Ports = append(s.Ports, scheduling.Port{Protocol: protocol, Number: number, Addr: hostAddr(p.HostIP)})
	}
}

// exclusiveKey returns the scope in which only one exclusive Pod may run. The scope of a
// Deployment's Pods is the Deployment's name, which stays the same if the Deployment is deleted and
// recreated. Each Pod of a StatefulSet has its own scope.
func exclusiveKey(p *corev1.Pod) string {
	if owner := object.BuiltinController(p); owner != nil {
		if kind := object.KindsByName[owner.Kind]; kind != nil && kind.Pods.NamedOnce == object.Yes {
			return p.Namespace + "/" + kind.Singular + "/" + p.Name
		}
	}
	if name := object.DeploymentOf(p); name != "" {
		return p.Namespace + "/" + name
	}
	return ""
}

// An eviction is the content of a Pod's DisruptionTarget condition.
type eviction struct {
	Held core.EvictionBlock // what blocks the eviction, as last written
	At   time.Time          // when the Pod was marked, on this agent's clock
	Ours bool               // the leader marked the Pod because of its node or a Move, and may remove the mark
	Move bool               // it was marked for a Move
}

func evictionOf(p *corev1.Pod, c *corev1.PodCondition) (out eviction, why string) {
	out = eviction{At: c.LastTransitionTime.Time, Ours: c.Reason == object.ReasonDrain || c.Reason == object.ReasonShutdown || c.Reason == object.ReasonFailing || c.Reason == core.ReasonTainted || c.Reason == ReasonRebalance}
	out.Move = c.Reason == ReasonRebalance
	why, out.Held, _ = core.EvictionOf(p)
	return out, why
}

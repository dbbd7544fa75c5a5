package cache

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// Node is the cached form of a Node. It is immutable.
type Node struct {
	uid        string
	version    uint64
	Place      scheduling.Node // Place.Ready is as stored, ignoring suspicions
	Known      bool            // the node has reported its resources
	Ready      corev1.ConditionStatus
	Reason     string
	Since      time.Time // last change of Ready, on this agent's clock
	Dated      time.Time // like Since, but not reset by a new leader or another Reason
	NeverVotes bool      // not eligible to vote
	Drain      DrainRequest
	Advertise  netip.AddrPort // the agent's address

	Capacity int64 // maximum number of Pods
	PodCIDRs int   // number of Pod address ranges

	support storage.NodeSupport
}

func (n *Node) Lost() bool {
	return n.Ready == corev1.ConditionUnknown && n.Reason == object.ReasonNodeLost
}

// ReportingSince returns since when a node has been able to report the status of its Pods to this
// leader. It returns false if the node is unreachable or suspect, or has no stream to this leader: a
// host can reboot faster than it becomes suspect. The caller holds the cache's lock.
func (c *Cache) ReportingSince(node string) (since time.Time, ok bool) {
	n := c.Nodes[node]
	if n == nil || n.Ready == corev1.ConditionUnknown || c.suspect[node] {
		return time.Time{}, false
	}

	connectedAt, connected := c.connectedAt[node]
	if !connected {
		return time.Time{}, false
	}
	if n.Since.After(connectedAt) {
		return n.Since, true
	}
	return connectedAt, true
}

// MarkConnected records whether a node has a stream to this leader.
func (c *Cache) MarkConnected(node string, connected bool) {
	c.Lock()
	defer c.Unlock()
	delete(c.connectedAt, node)
	if connected {
		c.connectedAt[node] = time.Now()
	}
}

// inService reports whether the node is ready and is not shutting down.
func (n *Node) inService() bool { return n.Place.Ready && !n.GoingDown() }

// sameResources reports whether n and o are equivalent for scheduling.
func (n *Node) sameResources(o *Node) bool {
	a := &n.Place
	b := &o.Place
	return a.Zone == b.Zone && a.CPU == b.CPU && a.Memory == b.Memory && a.Disk == b.Disk && a.Pods == b.Pods &&
		a.Ready == b.Ready && a.Cordoned == b.Cordoned && a.Drained == b.Drained && slices.Equal(a.Taints, b.Taints) && a.Unfit == b.Unfit && a.Full == b.Full && a.Problem == b.Problem && a.Slow == b.Slow && a.Leaving == b.Leaving && a.Users == b.Users && a.NoMemoryCgroup == b.NoMemoryCgroup && a.NoMirrors == b.NoMirrors && maps.Equal(a.Labels, b.Labels) && slices.Equal(a.Images, b.Images) && slices.Equal(a.Ports, b.Ports) &&
		slices.Equal(a.Addresses, b.Addresses) && maps.Equal(a.Extended, b.Extended)
}

// SameHealth reports whether n and o are equivalent for health checks and voter selection.
func (n *Node) SameHealth(o *Node) bool {
	return n.uid == o.uid && n.Known == o.Known && n.Ready == o.Ready && n.Reason == o.Reason &&
		n.NeverVotes == o.NeverVotes && n.GoingDown() == o.GoingDown() && n.Place.Zone == o.Place.Zone
}

// agentGone reports whether the node's agent is down while its host is up.
func (n *Node) agentGone() bool {
	return n.Ready == corev1.ConditionUnknown && n.Reason == object.ReasonAgentGone
}

// Away reports whether the node's host is up but its agent cannot receive instructions.
func (n *Node) Away() bool {
	return n.agentGone() || n.Ready == corev1.ConditionUnknown && n.Reason == object.ReasonDisconnected
}

func newNodeInfo(row *state.Row) (*Node, error) {
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil, err
	}
	resources := n.Status.Allocatable
	if resources == nil {
		resources = n.Status.Capacity
	}
	out := &Node{
		uid: row.UID, version: row.Version, Known: len(resources) > 0, NeverVotes: n.Labels[object.LabelVoter] == "never",
		Place: scheduling.Node{
			Name: n.Name, Zone: n.Labels[object.LabelZone], Labels: n.Labels, Taints: taintsOf(n), Cordoned: n.Spec.Unschedulable,
			CPU: resources.Cpu().MilliValue(), Memory: resources.Memory().Value(), Disk: resources.StorageEphemeral().Value(), Users: podspec.SupportsUserNamespaces(&n.Status), Pods: resources.Pods().Value(),
			Ports: agentPorts(n), Addresses: networking.OwnAddresses(n), Extended: podspec.ExtendedOf(resources),
		},
	}
	if out.Drain, err = DrainRequestOf(n); err != nil {
		return nil, err
	}
	out.Advertise, _ = netip.ParseAddrPort(n.Annotations[object.AnnotationAdvertise]) // stays invalid if missing
	out.Place.Leaving = out.GoingDown()
	out.Place.Drained = out.Drain.Leaving != nil && !out.Place.Leaving
	out.Place.Cordoned = out.Place.Cordoned || out.Place.Drained
	out.Capacity = n.Status.Capacity.Pods().Value()
	out.PodCIDRs = len(object.PodCIDRs(n))
	out.support = storage.SupportOf(&n.Status)
	out.Place.NoMirrors = out.support.NoMirrors
	for _, image := range n.Status.Images {
		out.Place.Images = append(out.Place.Images, image.Names...)
	}
	for _, c := range n.Status.Conditions {
		switch {
		case c.Type == corev1.NodeReady:
			out.Ready = c.Status
			out.Reason = c.Reason
			out.Since = c.LastTransitionTime.Time
		case c.Type == object.NodeDiskSlow:
			out.Place.Slow = c.Status == corev1.ConditionTrue
			if out.Place.Slow {
				out.Place.Problem = cmp.Or(out.Place.Problem, core.ConditionText(c.Type))
			}
		case c.Type == core.NodeMemoryCgroup:
			out.Place.NoMemoryCgroup = c.Status == corev1.ConditionFalse
		case core.BlocksNewPods(c.Type):
			// A node under resource pressure gets no new Pods.
			if c.Status == corev1.ConditionTrue {
				out.Place.Full = c.Type == corev1.NodeDiskPressure && !out.Place.Unfit
				out.Place.Unfit = true
				out.Place.Problem = core.ConditionText(c.Type)
			}
		}
	}
	out.Place.Ready = out.Ready == corev1.ConditionTrue
	return out, nil
}

func newImageInfo(row *state.Row) (scheduling.Image, error) {
	img, err := object.Decode[object.Image](row)
	if err != nil {
		return scheduling.Image{}, err
	}
	out := scheduling.Image{Name: img.Spec.Reference, Digest: img.Spec.Digest}
	for _, l := range img.Spec.Layers {
		out.Layers = append(out.Layers, scheduling.Layer{Digest: l.Digest, Size: l.Size})
	}
	return out, nil
}

// A DrainRequest is the drain state of a Node, as recorded in the store.
type DrainRequest struct {
	Leaving *object.DrainRequest // nil unless Pods must leave
	Void    bool                 // the Node's drain request no longer applies
	Fault   string               // why the host is failing, or empty
}

func DrainRequestOf(n *corev1.Node) (DrainRequest, error) {
	var d DrainRequest
	var err error
	if d.Leaving, err = core.DrainRequestOf(n); err != nil {
		return d, err
	}
	if d.Leaving != nil && d.Leaving.Reason == object.ReasonDrain && !n.Spec.Unschedulable {
		// The user has uncordoned the node.
		d.Leaving = nil
		d.Void = true
	}
	for _, c := range n.Status.Conditions {
		if core.EvictsPods(c.Type) && c.Status == corev1.ConditionTrue {
			d.Fault = c.Message
			if d.Fault == "" {
				d.Fault = string(c.Type)
			}
		}
	}
	return d, nil
}

// GoingDown reports whether the node's host is shutting down.
func (n *Node) GoingDown() bool {
	return n.Drain.Leaving != nil && n.Drain.Leaving.Reason == object.ReasonShutdown
}

package cache

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// Node is what the leader keeps of a Node. It is never modified.
type Node struct {
	uid        string
	version    uint64
	Place      scheduling.Node // Ready as the log says
	Known      bool            // it has said what it has
	Ready      corev1.ConditionStatus
	Reason     string
	Since      time.Time    // of ready, by this agent's clock
	NeverVotes bool         // it may not vote
	Drain      DrainRequest // of its Pods

	Capacity int64 // how many Pods it takes
	PodCIDRs int   // of addresses for them
}

func (n *Node) Lost() bool {
	return n.Ready == corev1.ConditionUnknown && n.Reason == object.ReasonNodeLost
}

// sameResources tells whether placement may take the one for the other.
func (n *Node) sameResources(o *Node) bool {
	a, b := &n.Place, &o.Place
	return a.Zone == b.Zone && a.CPU == b.CPU && a.Memory == b.Memory && a.Disk == b.Disk && a.Pods == b.Pods &&
		a.Ready == b.Ready && a.Cordoned == b.Cordoned && a.Drained == b.Drained && slices.Equal(a.Taints, b.Taints) && a.Unfit == b.Unfit && a.Fault == b.Fault && a.Slow == b.Slow && a.Leaving == b.Leaving && a.Users == b.Users && a.NoMemoryCgroup == b.NoMemoryCgroup && maps.Equal(a.Labels, b.Labels) && slices.Equal(a.Images, b.Images) && slices.Equal(a.Ports, b.Ports)
}

// SameHealth tells whether both are judged, and vote, alike.
func (n *Node) SameHealth(o *Node) bool {
	return n.uid == o.uid && n.Known == o.Known && n.Ready == o.Ready && n.Reason == o.Reason &&
		n.NeverVotes == o.NeverVotes && n.GoingDown() == o.GoingDown() && n.Place.Zone == o.Place.Zone
}

// gone tells whether the node's agent is away from a machine that lives.
func (n *Node) gone() bool {
	return n.Ready == corev1.ConditionUnknown && n.Reason == object.ReasonAgentGone
}

// Away tells whether a node's agent cannot be told what to run, though its machine
// lives.
func (n *Node) Away() bool {
	return n.gone() || n.Ready == corev1.ConditionUnknown && n.Reason == object.ReasonApart
}

func newNodeInfo(row *state.Row) (*Node, error) {
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil, err
	}
	have := n.Status.Allocatable
	if have == nil {
		have = n.Status.Capacity
	}
	out := &Node{
		uid: row.UID, version: row.Version, Known: len(have) > 0, NeverVotes: n.Labels[object.LabelVoter] == "never",
		Place: scheduling.Node{
			Name: n.Name, Zone: n.Labels[object.LabelZone], Labels: n.Labels, Taints: taintsOf(n), Cordoned: n.Spec.Unschedulable,
			CPU: have.Cpu().MilliValue(), Memory: have.Memory().Value(), Disk: have.StorageEphemeral().Value(), Users: podspec.OffersUsers(&n.Status), Pods: have.Pods().Value(),
			Ports: agentPorts(n),
		},
	}
	if out.Drain, err = DrainRequestOf(n); err != nil {
		return nil, err
	}
	out.Place.Leaving = out.GoingDown()
	out.Place.Drained = out.Drain.Leaving != nil && !out.Place.Leaving
	out.Place.Cordoned = out.Place.Cordoned || out.Place.Drained
	out.Capacity, out.PodCIDRs = n.Status.Capacity.Pods().Value(), len(object.PodCIDRs(n))
	for _, image := range n.Status.Images {
		out.Place.Images = append(out.Place.Images, image.Names...)
	}
	for _, c := range n.Status.Conditions {
		switch {
		case c.Type == corev1.NodeReady:
			out.Ready, out.Reason, out.Since = c.Status, c.Reason, c.LastTransitionTime.Time
		case c.Type == object.NodeDiskSlow:
			if out.Place.Slow = c.Status == corev1.ConditionTrue; out.Place.Slow {
				out.Place.Fault = cmp.Or(out.Place.Fault, core.FaultText(c.Type))
			}
		case c.Type == core.NodeMemoryCgroup:
			out.Place.NoMemoryCgroup = c.Status == corev1.ConditionFalse
		case core.Short(c.Type):
			// A machine that is short of something takes nothing more.
			if c.Status == corev1.ConditionTrue {
				out.Place.Unfit, out.Place.Fault = true, core.FaultText(c.Type)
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

// A DrainRequest is what a Node says of its Pods, as the log has it.
type DrainRequest struct {
	Leaving *object.DrainRequest // Pods are to leave; nil: they may stay
	Void    bool                 // what it says of leaving holds no longer
	Fault   string               // why the machine fails, empty if it does not
}

func DrainRequestOf(n *corev1.Node) (DrainRequest, error) {
	var d DrainRequest
	var err error
	if d.Leaving, err = core.DrainRequestOf(n); err != nil {
		return d, err
	}
	if d.Leaving != nil && d.Leaving.Reason == object.ReasonDrain && !n.Spec.Unschedulable {
		d.Leaving, d.Void = nil, true // a person wants it to have Pods again
	}
	for _, c := range n.Status.Conditions {
		if core.Faulty(c.Type) && c.Status == corev1.ConditionTrue {
			d.Fault = c.Message
			if d.Fault == "" {
				d.Fault = string(c.Type)
			}
		}
	}
	return d, nil
}

// GoingDown tells whether the node's machine is about to end.
func (n *Node) GoingDown() bool {
	return n.Drain.Leaving != nil && n.Drain.Leaving.Reason == object.ReasonShutdown
}

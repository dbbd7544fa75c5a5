package core

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// NodeKind describes Nodes.
func NodeKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Node", APIVersion: "v1", Short: "no", NoLabelIndex: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Default Immutable Status PodTemplate Scale Index RestoreStatus", Fields: nodeRules, Selectable: []string{"spec.unschedulable"},
	}, kind.Parts[corev1.Node]{Columns: nodeColumns, Validate: validateNode, Spec: func(n *corev1.Node) any { return &n.Spec }, Health: nodeHealth, Explain: explainNode})
}

var nodeRules = []schema.Rule{
	schema.Accept("spec.unschedulable"),
	schema.ClusterSets("status", "spec.podCIDR", "spec.podCIDRs", "spec.providerID"),
	schema.Accept("spec.taints.key", "spec.taints.value", "spec.taints.effect"),
	schema.ClusterSets("spec.taints.timeAdded"),
	schema.Refuse("it applies to in-place resizing, but skein replaces Pods when their resources change", "spec.podPreemptionPolicy"),
	schema.Refuse("it is deprecated in Kubernetes", "spec.externalID", "spec.configSource"),
}

func validateNode(p *schema.Problems, n *corev1.Node) {
	for _, name := range slices.Sorted(maps.Keys(n.Status.Capacity)) {
		amount := n.Status.Capacity[name]
		if count := amount.Value(); podspec.IsExtended(name) && (amount.CmpInt64(count) != 0 || count < 0 || count > podspec.MaxExtended) {
			p.Add(schema.Keyed("status.capacity", string(name)), "%s: must be a whole number from 0 to 1Pi", amount.String())
		}
	}
	seen := map[string]bool{}
	for i, t := range n.Spec.Taints {
		path := schema.Indexed("spec.taints", i)
		p.Each(path+".key", t.Key, validation.IsQualifiedName(t.Key))
		p.Each(path+".value", t.Value, validation.IsValidLabelValue(t.Value))
		podspec.ValidateTaintEffect(p, t.Effect, path)
		if id := t.Key + ":" + string(t.Effect); seen[id] {
			p.Add(path, "duplicate taint %s", schema.Clip(id))
		} else {
			seen[id] = true
		}
	}
}

// TaintText formats a taint as kubectl does: "team=data:NoSchedule".
func TaintText(t *corev1.Taint) string {
	if t.Value == "" {
		return t.Key + ":" + string(t.Effect)
	}
	return t.Key + "=" + t.Value + ":" + string(t.Effect)
}

var nodeColumns = []kind.ColumnOf[corev1.Node]{
	kind.NameColumn[corev1.Node](),
	{Name: "Status", Kubernetes: kubernetesNodeStatus, Cell: func(n *corev1.Node, _ *kind.TableOptions) string {
		status := NodeStatus(n)
		if n.Spec.Unschedulable {
			status += ",SchedulingDisabled"
		}
		for i := range n.Status.Conditions {
			if c := &n.Status.Conditions[i]; BlocksNewPods(c.Type) && c.Status == corev1.ConditionTrue {
				status += "," + string(c.Type)
			}
		}
		return status
	}},
	{Name: "Roles", Kubernetes: nodeRoles},
	{Name: "Voter", SkeinOnly: true, Cell: func(n *corev1.Node, _ *kind.TableOptions) string { return LabelText(n.Labels[LabelVoter]) }},
	{Name: "Leader", SkeinOnly: true, Cell: func(n *corev1.Node, _ *kind.TableOptions) string { return LabelText(n.Labels[LabelLeader]) }},
	{Name: "Pods", SkeinOnly: true, Cell: func(n *corev1.Node, opt *kind.TableOptions) string {
		if opt.PodsOn == nil {
			return "-"
		}
		return strconv.Itoa(opt.PodsOn(n.Name))
	}},
	kind.AgeColumn[corev1.Node](),
	{
		Name: "Version",
		Cell: func(n *corev1.Node, _ *kind.TableOptions) string {
			return kind.OrNone(n.Status.NodeInfo.KubeletVersion)
		},
		Kubernetes: func(n *corev1.Node, _ *kind.TableOptions) string { return n.Status.NodeInfo.KubeletVersion },
	},
	{Name: "Taints", SkeinOnly: true, Cell: func(n *corev1.Node, _ *kind.TableOptions) string {
		out := make([]string, len(n.Spec.Taints))
		for i := range n.Spec.Taints {
			out[i] = TaintText(&n.Spec.Taints[i])
		}
		return cmp.Or(strings.Join(out, ","), "-")
	}},
	{Name: "Address", Wide: true, SkeinOnly: true, Cell: func(n *corev1.Node, _ *kind.TableOptions) string { return kind.OrNone(nodeAddress(n)) }},
	{Name: "Zone", Wide: true, SkeinOnly: true, Cell: func(n *corev1.Node, _ *kind.TableOptions) string {
		return kind.OrNone(n.Labels[corev1.LabelTopologyZone])
	}},
	{Name: "CPU", Wide: true, SkeinOnly: true, Cell: func(n *corev1.Node, _ *kind.TableOptions) string { return n.Status.Allocatable.Cpu().String() }},
	{Name: "Memory", Wide: true, SkeinOnly: true, Cell: func(n *corev1.Node, _ *kind.TableOptions) string {
		return bytesize.Binary(n.Status.Allocatable.Memory().Value())
	}},
	addressColumn("Internal-IP", corev1.NodeInternalIP),
	addressColumn("External-IP", corev1.NodeExternalIP),
	{
		Name: "OS-Image", Wide: true,
		Cell: func(n *corev1.Node, _ *kind.TableOptions) string { return kind.OrNone(n.Status.NodeInfo.OSImage) },
		Kubernetes: func(n *corev1.Node, _ *kind.TableOptions) string {
			return cmp.Or(n.Status.NodeInfo.OSImage, kind.Unknown)
		},
	},
	{
		Name: "Kernel-Version", Wide: true,
		Cell: func(n *corev1.Node, _ *kind.TableOptions) string { return kind.OrNone(n.Status.NodeInfo.KernelVersion) },
		Kubernetes: func(n *corev1.Node, _ *kind.TableOptions) string {
			return cmp.Or(n.Status.NodeInfo.KernelVersion, kind.Unknown)
		},
	},
	{Name: "Container-Runtime", Wide: true, Kubernetes: func(n *corev1.Node, _ *kind.TableOptions) string {
		return cmp.Or(n.Status.NodeInfo.ContainerRuntimeVersion, kind.Unknown)
	}},
}

// LabelText formats a boolean label for a table cell.
func LabelText(v string) string {
	switch v {
	case "true":
		return "yes"
	case "":
		return "-"
	}
	return v
}

// Node labels and annotations.
const (
	LabelLeader         = "skein.dev/leader"    // computed for display, never stored: "true" or absent
	LabelVoter          = "skein.dev/voter"     // displayed as "true" or absent; a user may set "never"
	AnnotationKey       = "skein.dev/key"       // hex SHA-256 of the node's public key
	AnnotationAdvertise = "skein.dev/advertise" // ip:port
	// The base64 public key with which other nodes encrypt traffic to this node's Pods.
	AnnotationTunnelKey = "skein.dev/wireguard-key"
)

// nodeAddress returns the address at which other nodes reach n.
func nodeAddress(n *corev1.Node) string {
	for _, a := range n.Status.Addresses {
		if a.Type == corev1.NodeInternalIP {
			return a.Address
		}
	}
	return n.Annotations[AnnotationAdvertise]
}

// addressColumn returns the Kubernetes API's column for a node's first address of type t.
func addressColumn(name string, t corev1.NodeAddressType) kind.ColumnOf[corev1.Node] {
	return kind.ColumnOf[corev1.Node]{Name: name, Wide: true, Kubernetes: func(n *corev1.Node, _ *kind.TableOptions) string {
		if i := slices.IndexFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Type == t }); i >= 0 {
			return n.Status.Addresses[i].Address
		}
		return kind.None
	}}
}

func kubernetesNodeStatus(n *corev1.Node, _ *kind.TableOptions) string {
	status := "Unknown"
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			status = "NotReady"
			if c.Status == corev1.ConditionTrue {
				status = "Ready"
			}
		}
	}
	if n.Spec.Unschedulable {
		status += ",SchedulingDisabled"
	}
	return status
}

func nodeRoles(n *corev1.Node, _ *kind.TableOptions) string {
	roles := map[string]bool{n.Labels["kubernetes.io/role"]: true}
	for key := range n.Labels {
		if role, ok := strings.CutPrefix(key, "node-role.kubernetes.io/"); ok {
			roles[role] = true
		}
	}
	delete(roles, "")
	return kind.OrNone(strings.Join(slices.Sorted(maps.Keys(roles)), ","))
}

// Package networking describes the kinds that route traffic to Pods or restrict it, including those
// of the Kubernetes groups networking.k8s.io and discovery.k8s.io.
package networking

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// NetworkPolicyKind describes NetworkPolicies.
func NetworkPolicyKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "NetworkPolicy", APIVersion: "networking.k8s.io/v1", Plural: "networkpolicies", Short: "netpol", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable Status PodTemplate Scale Index Health RestoreStatus Explain", Fields: networkPolicyRules,
	}, kind.Parts[networkingv1.NetworkPolicy]{
		Columns: networkPolicyColumns, Default: defaultNetworkPolicy, Validate: validateNetworkPolicy,
		Spec: func(n *networkingv1.NetworkPolicy) any { return &n.Spec },
	})
}

// ResolvedNetworkPolicyKind describes ResolvedNetworkPolicies.
func ResolvedNetworkPolicyKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Selection", APIVersion: kind.Group, Namespaced: true, Internal: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing, Without: kind.WithoutParts,
	}, kind.Parts[ResolvedNetworkPolicy]{})
}

var networkPolicyRules = append(
	append([]schema.Rule{schema.Accept("spec.policyTypes")}, schema.LabelSelectorRules("spec.podSelector")...),
	append(policySideRules("spec.ingress", "from"), policySideRules("spec.egress", "to")...)...,
)

func policySideRules(path, peers string) []schema.Rule {
	out := schema.Within(path, []schema.Rule{schema.Accept("ports.protocol", "ports.port", "ports.endPort", peers+".ipBlock.cidr", peers+".ipBlock.except")})
	out = append(out, schema.LabelSelectorRules(path+"."+peers+".podSelector")...)
	return append(out, schema.LabelSelectorRules(path+"."+peers+".namespaceSelector")...)
}

func defaultNetworkPolicy(n *networkingv1.NetworkPolicy) {
	if len(n.Spec.PolicyTypes) == 0 {
		n.Spec.PolicyTypes = []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}
		if len(n.Spec.Egress) > 0 {
			n.Spec.PolicyTypes = append(n.Spec.PolicyTypes, networkingv1.PolicyTypeEgress)
		}
	}
	ports := func(list []networkingv1.NetworkPolicyPort) {
		for i := range list {
			schema.SetDefault(&list[i].Protocol, corev1.ProtocolTCP)
		}
	}
	for i := range n.Spec.Ingress {
		ports(n.Spec.Ingress[i].Ports)
	}
	for i := range n.Spec.Egress {
		ports(n.Spec.Egress[i].Ports)
	}
}

func validateNetworkPolicy(p *schema.Problems, n *networkingv1.NetworkPolicy) {
	if value, set := n.Annotations[composenet.AnnotationAddsToProject]; set {
		p.OneOf(schema.Keyed("metadata.annotations", composenet.AnnotationAddsToProject), value, "true", "false")
	}
	p.LabelSelector(&n.Spec.PodSelector, "spec.podSelector")
	for i, t := range n.Spec.PolicyTypes {
		p.OneOf(schema.Indexed("spec.policyTypes", i), string(t), "Ingress", "Egress")
		if slices.Contains(n.Spec.PolicyTypes[:i], t) {
			p.Add(schema.Indexed("spec.policyTypes", i), "duplicate name %q", schema.Clip(string(t)))
		}
	}
	if len(n.Spec.Ingress) > 0 && !slices.Contains(n.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
		p.Add("spec.ingress", "has no effect unless policyTypes includes Ingress")
	}
	if len(n.Spec.Egress) > 0 && !slices.Contains(n.Spec.PolicyTypes, networkingv1.PolicyTypeEgress) {
		p.Add("spec.egress", "has no effect unless policyTypes includes Egress")
	}
	for i, r := range n.Spec.Ingress {
		validatePolicySide(p, r.Ports, r.From, schema.Indexed("spec.ingress", i), "from")
	}
	for i, r := range n.Spec.Egress {
		validatePolicySide(p, r.Ports, r.To, schema.Indexed("spec.egress", i), "to")
	}
}

// LimitsIngress reports whether a NetworkPolicy restricts a Pod's incoming traffic.
func LimitsIngress(n *networkingv1.NetworkPolicy, pod *corev1.Pod) bool {
	match, err := metav1.LabelSelectorAsSelector(&n.Spec.PodSelector)
	return err == nil && n.Namespace == pod.Namespace && slices.Contains(n.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) && match.Matches(labels.Set(pod.Labels))
}

func validatePolicySide(p *schema.Problems, ports []networkingv1.NetworkPolicyPort, peers []networkingv1.NetworkPolicyPeer, path, side string) {
	for i, port := range ports {
		itemPath := schema.Indexed(path+".ports", i)
		p.OneOf(itemPath+".protocol", string(*port.Protocol), "TCP", "UDP")
		switch {
		case port.Port == nil:
			if port.EndPort != nil {
				p.Add(itemPath+".endPort", "requires port")
			}
		case port.Port.Type == intstr.String:
			p.Each(itemPath+".port", port.Port.StrVal, validation.IsValidPortName(port.Port.StrVal))
			if port.EndPort != nil {
				p.Add(itemPath+".endPort", "requires a numeric port")
			}
		default:
			p.Between(itemPath+".port", int64(port.Port.IntVal), 1, 65535)
			if port.EndPort != nil {
				p.Between(itemPath+".endPort", int64(*port.EndPort), int64(port.Port.IntVal), 65535)
			}
		}
	}
	for i, peer := range peers {
		itemPath := schema.Indexed(path+"."+side, i)
		switch {
		case peer.IPBlock != nil && (peer.PodSelector != nil || peer.NamespaceSelector != nil):
			p.Add(itemPath, "ipBlock cannot be combined with a selector")
		case peer.IPBlock != nil:
			validateIPBlock(p, peer.IPBlock, itemPath+".ipBlock")
		case peer.PodSelector == nil && peer.NamespaceSelector == nil:
			p.Add(itemPath, "must set podSelector, namespaceSelector or ipBlock")
		}
		p.LabelSelector(peer.PodSelector, itemPath+".podSelector")
		p.LabelSelector(peer.NamespaceSelector, itemPath+".namespaceSelector")
	}
}

func validateIPBlock(p *schema.Problems, b *networkingv1.IPBlock, path string) {
	cidr, err := netip.ParsePrefix(b.CIDR)
	if err != nil || !cidr.Addr().Is4() {
		p.Add(path+".cidr", "%q: must be an IPv4 prefix, such as 10.0.0.0/8", schema.Clip(b.CIDR))
		return
	}
	for i, text := range b.Except {
		except, err := netip.ParsePrefix(text)
		if err != nil || except.Bits() <= cidr.Bits() || !cidr.Contains(except.Addr()) {
			p.Add(schema.Indexed(path+".except", i), "%q: must be a prefix within %s", schema.Clip(text), b.CIDR)
		}
	}
}

// A ResolvedNetworkPolicy is a NetworkPolicy whose selectors the leader has resolved to addresses,
// because nodes only see their own Pods. It has the same name as the NetworkPolicy that controls
// it, and is stored as the kind Selection.
type ResolvedNetworkPolicy struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              ResolvedNetworkPolicySpec `json:"spec"`
}

// ResolvedNetworkPolicySpec holds the resolved rules of one NetworkPolicy.
type ResolvedNetworkPolicySpec struct {
	PodSelector metav1.LabelSelector `json:"podSelector"`
	Ingress     *[]ResolvedRule      `json:"ingress,omitempty"` // nil if ingress is unrestricted
	Egress      *[]ResolvedRule      `json:"egress,omitempty"`  // nil if egress is unrestricted
	// Isolated has an entry for each Pod whose ingress is restricted, keyed by the Pod's address.
	// The entry holds the Pod's named ports that are referenced by rules that admit the router.
	// Like ResolvedRule.Router, the field is set only while an Ingress in the namespace has rules.
	Isolated map[string]map[string]int32 `json:"isolated,omitempty"`
	// Limit makes Egress an upper bound for the other policies, instead of an addition to them.
	Limit bool `json:"limit,omitempty"`
	// InProject relates Ingress to what a project admits. If it is empty, Ingress replaces that.
	InProject ProjectRole `json:"inProject,omitempty"`
}

// A ProjectRole is the effect of a policy's ingress rules on the Pods of a project with a ProjectNetwork.
type ProjectRole string

const (
	// AddsToProject admits further clients.
	AddsToProject ProjectRole = "Adds"
	// PrecedesIsolation marks a policy by which the Compose converter has separated a project's networks
	// without a ProjectNetwork. An undo can bring it back, and it has no effect on an isolated project.
	PrecedesIsolation ProjectRole = "PrecedesIsolation"
)

// A ResolvedRule allows traffic from or to its peers on its ports.
type ResolvedRule struct {
	All    bool           `json:"all,omitempty"`    // matches all peers
	Peers  []string       `json:"peers,omitempty"`  // Pod addresses
	Blocks []string       `json:"blocks,omitempty"` // prefixes, with their exceptions removed
	Ports  []ResolvedPort `json:"ports,omitempty"`  // empty means all ports
	Router bool           `json:"router,omitempty"` // the peers of an ingress rule include the router
	// Named holds the named ports of an egress rule, resolved for each peer that has the name.
	Named []ResolvedNamedPort `json:"named,omitempty"`
}

// A ResolvedPort is a single port or the range from Port to EndPort. If Name is set, it is the
// selected Pod's own port with that name. If none of these is set, it matches every port of the
// protocol.
type ResolvedPort struct {
	Protocol string `json:"protocol"`
	Port     int32  `json:"port,omitempty"`
	EndPort  int32  `json:"endPort,omitempty"`
	Name     string `json:"name,omitempty"`
}

// A ResolvedNamedPort is the number that a port name resolves to on some peers.
type ResolvedNamedPort struct {
	Protocol string   `json:"protocol"`
	Port     int32    `json:"port"`
	Peers    []string `json:"peers"`
}

var networkPolicyColumns = []kind.ColumnOf[networkingv1.NetworkPolicy]{
	kind.NameColumn[networkingv1.NetworkPolicy](),
	{Name: "Pod-Selector", Cell: func(n *networkingv1.NetworkPolicy, _ *kind.TableOptions) string {
		return metav1.FormatLabelSelector(&n.Spec.PodSelector)
	}},
	kind.AgeColumn[networkingv1.NetworkPolicy](),
}

package service

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A policy is a NetworkPolicy with parsed selectors.
type policy struct {
	object            *networkingv1.NetworkPolicy
	ingress, egress   []rule
	isolates          labels.Selector // the Pods whose ingress is restricted
	selectsNamespaces bool            // some rule selects namespaces by label
	podPortPrefix     string          // see the function podPortPrefix
}

// A rule is a parsed ingress or egress rule.
type rule struct {
	all    bool
	peers  []peer
	blocks []networkingv1.IPBlock
	ports  []networkingv1.NetworkPolicyPort
}

// A peer selects Pods. If namespaces is nil, it selects only from the policy's namespace.
type peer struct{ namespaces, pods labels.Selector }

func compile(n *networkingv1.NetworkPolicy) (*policy, error) {
	p := &policy{object: n, isolates: labels.Nothing(), podPortPrefix: podPortPrefix(n)}
	if slices.Contains(n.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
		var err error
		if p.isolates, err = metav1.LabelSelectorAsSelector(&n.Spec.PodSelector); err != nil {
			return nil, err
		}
	}
	for _, r := range n.Spec.Ingress {
		s, err := p.compileRule(r.From, r.Ports)
		if err != nil {
			return nil, err
		}
		p.ingress = append(p.ingress, s)
	}
	for _, r := range n.Spec.Egress {
		s, err := p.compileRule(r.To, r.Ports)
		if err != nil {
			return nil, err
		}
		p.egress = append(p.egress, s)
	}
	return p, nil
}

func (p *policy) compileRule(peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) (rule, error) {
	s := rule{all: len(peers) == 0, ports: ports}
	for _, item := range peers {
		if item.IPBlock != nil {
			s.blocks = append(s.blocks, *item.IPBlock)
			continue
		}
		next := peer{pods: labels.Everything()}
		var err error
		if item.PodSelector != nil {
			if next.pods, err = metav1.LabelSelectorAsSelector(item.PodSelector); err != nil {
				return s, err
			}
		}
		if item.NamespaceSelector != nil {
			p.selectsNamespaces = true
			if next.namespaces, err = metav1.LabelSelectorAsSelector(item.NamespaceSelector); err != nil {
				return s, err
			}
		}
		s.peers = append(s.peers, next)
	}
	return s, nil
}

func (p *policy) matches(item peer, pod *cache.Pod, nsLabels map[string]string) bool {
	if item.namespaces == nil && pod.Key.Namespace != p.object.Namespace || item.namespaces != nil && !item.namespaces.Matches(labels.Set(nsLabels)) {
		return false
	}
	return item.pods.Matches(labels.Set(pod.Labels))
}

// concerns reports whether a Pod affects any rule. nsLabels are the labels of the Pod's namespace.
func (p *policy) concerns(pod *cache.Pod, nsLabels map[string]string) bool {
	for _, s := range p.egress { // a named port may resolve differently on each Pod
		if s.all && len(pod.Ports) > 0 && slices.ContainsFunc(s.ports, func(p networkingv1.NetworkPolicyPort) bool { return p.Port != nil && p.Port.Type == intstr.String }) {
			return true
		}
	}
	for _, s := range slices.Concat(p.ingress, p.egress) {
		if slices.ContainsFunc(s.peers, func(item peer) bool { return p.matches(item, pod, nsLabels) }) {
			return true
		}
	}
	return false
}

// reconcilePolicy updates the ResolvedNetworkPolicy of a NetworkPolicy.
func (w *Controller) reconcilePolicy(ctx context.Context, key state.Key) error {
	if key.Name == object.EgressLimitKey(key.Namespace).Name {
		return w.reconcileLimit(ctx, key.Namespace)
	}

	resolvedKey := state.Key{Kind: object.KindResolvedNetworkPolicy, Namespace: key.Namespace, Name: key.Name}
	want := w.resolvePolicy(key)
	row, exists := w.Store.Get(resolvedKey)
	var op *logv1.Op
	switch {
	case want == nil && !exists:
		return nil
	case want == nil:
		op = object.Remove(row, w.Now())
	default:
		expect := uint64(0)
		if exists {
			old, err := object.Decode[object.ResolvedNetworkPolicy](row)
			if err != nil {
				return err
			}
			if equalJSON(old.Spec, want.Spec) && equalJSON(old.OwnerReferences, want.OwnerReferences) {
				return nil
			}
			want.UID = old.UID
			want.CreationTimestamp = old.CreationTimestamp
			expect = row.Version
		} else {
			want.UID = types.UID(w.UID())
			want.CreationTimestamp = controller.Stamp(w.Now())
		}
		var err error
		if op, err = object.Put(want, expect); err != nil {
			return err
		}
	}
	_, err := w.Commit(ctx, []*logv1.Op{op})
	return err
}

// resolvePolicy computes the traffic that a NetworkPolicy allows, or returns nil if the policy was
// deleted.
func (w *Controller) resolvePolicy(key state.Key) *object.ResolvedNetworkPolicy {
	w.Cache.Lock()
	defer w.Cache.Unlock()
	p := w.policies[key]
	if p == nil {
		return nil
	}
	out := &object.ResolvedNetworkPolicy{ObjectMeta: metav1.ObjectMeta{
		Name: key.Name, Namespace: key.Namespace, OwnerReferences: []metav1.OwnerReference{object.ControllerRef(p.object)},
	}}
	out.Spec.PodSelector = p.object.Spec.PodSelector
	out.Spec.InProject = p.projectRole()
	for _, t := range p.object.Spec.PolicyTypes {
		rules := []object.ResolvedRule{}
		if t == networkingv1.PolicyTypeIngress {
			for _, s := range p.ingress {
				r := w.resolveRule(p, s, false)
				r.Ports = append(r.Ports, w.resolvePodPorts(p)...)
				rules = append(rules, r)
			}
			out.Spec.Ingress = &rules
		} else {
			for _, s := range p.egress {
				rules = append(rules, w.resolveRule(p, s, true))
			}
			out.Spec.Egress = &rules
		}
	}
	w.resolveForRouter(p, &out.Spec)
	return out
}

func (p *policy) projectRole() networking.ProjectRole {
	n := p.object
	if n.Annotations[composenet.AnnotationAddsToProject] == "true" {
		return networking.AddsToProject
	}

	// The policy of a network is named after the label that it selects.
	selectsOwnName := maps.Equal(n.Spec.PodSelector.MatchLabels, map[string]string{n.Name: "true"})
	ofNetwork := release.InProject(n.Namespace, n.Labels) && strings.HasPrefix(n.Name, "network-") && selectsOwnName
	if ofNetwork || p.podPortPrefix != "" {
		return networking.PrecedesIsolation
	}
	return ""
}

func (w *Controller) resolveRule(p *policy, s rule, egress bool) object.ResolvedRule {
	r := object.ResolvedRule{All: s.all}
	var peers []*cache.Pod
	for namespace, list := range w.Cache.ByNamespace {
		nsLabels := w.labelsOf(namespace)
		for _, item := range list {
			if item.Reachable() && slices.ContainsFunc(s.peers, func(sel peer) bool { return p.matches(sel, item, nsLabels) }) {
				peers = append(peers, item)
			}
		}
	}
	for _, item := range peers {
		r.Peers = append(r.Peers, item.Addr.String())
	}
	slices.Sort(r.Peers)
	r.Peers = slices.Compact(r.Peers) // host-network Pods share their node's address
	for _, b := range s.blocks {
		for _, part := range subtract(b) {
			r.Blocks = append(r.Blocks, part.String())
		}
	}
	slices.Sort(r.Blocks)
	for _, port := range s.ports {
		item := object.ResolvedPort{Protocol: string(*port.Protocol)}
		switch {
		case port.Port == nil:
		case port.Port.Type == intstr.Int:
			item.Port = port.Port.IntVal
			if port.EndPort != nil {
				item.EndPort = *port.EndPort
			}
		case egress:
			if s.all {
				peers = w.reachablePods()
			}
			r.Named = append(r.Named, resolveNamedPort(peers, port.Port.StrVal, *port.Protocol)...)
			continue
		default:
			item.Name = port.Port.StrVal
		}
		r.Ports = append(r.Ports, item)
	}
	if len(s.ports) > 0 && len(r.Ports) == 0 { // only named ports, so nothing else is allowed
		r.All = false
		r.Peers = nil
		r.Blocks = nil
	}
	return r
}

func (w *Controller) reachablePods() []*cache.Pod {
	var out []*cache.Pod
	for _, p := range w.Cache.Pods {
		if p.Reachable() {
			out = append(out, p)
		}
	}
	return out
}

// resolveNamedPort resolves a port name on each of the given Pods.
func resolveNamedPort(peers []*cache.Pod, name string, protocol corev1.Protocol) []object.ResolvedNamedPort {
	numbers := map[int32][]string{}
	for _, p := range peers {
		for _, port := range p.Ports {
			if port.Name == name && port.Protocol == protocol {
				numbers[port.Number] = append(numbers[port.Number], p.Addr.String())
			}
		}
	}
	var out []object.ResolvedNamedPort
	for number, addrs := range numbers {
		slices.Sort(addrs)
		out = append(out, object.ResolvedNamedPort{Protocol: string(protocol), Port: number, Peers: slices.Compact(addrs)})
	}
	slices.SortFunc(out, func(a, b object.ResolvedNamedPort) int { return int(a.Port) - int(b.Port) })
	return out
}

// subtract returns the prefixes that cover a block minus its exceptions.
func subtract(b networkingv1.IPBlock) []netip.Prefix {
	cidr, err := netip.ParsePrefix(b.CIDR)
	if err != nil {
		return nil
	}
	remaining := []netip.Prefix{cidr.Masked()}
	for _, text := range b.Except {
		excluded, err := netip.ParsePrefix(text)
		if err != nil {
			continue
		}
		excluded = excluded.Masked()
		var next []netip.Prefix
		for _, p := range remaining {
			next = append(next, excludePrefix(p, excluded)...)
		}
		remaining = next
	}
	return remaining
}

// excludePrefix returns the prefixes that cover p minus excluded, by halving p recursively.
func excludePrefix(p, excluded netip.Prefix) []netip.Prefix {
	switch {
	case !p.Overlaps(excluded):
		return []netip.Prefix{p}
	case excluded.Bits() <= p.Bits():
		return nil
	}
	low := netip.PrefixFrom(p.Addr(), p.Bits()+1)
	b := low.Addr().As4()
	b[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
	high := netip.PrefixFrom(netip.AddrFrom4(b), low.Bits())
	return append(excludePrefix(low, excluded), excludePrefix(high, excluded)...)
}

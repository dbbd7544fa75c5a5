package compose

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/internal/project/composenet"
)

// networksOf returns the keys of the networks that a service is attached to in the file.
func networksOf(s types.ServiceConfig) []string { return sortedKeys(s.Networks) }

// BridgeKey is the key of the network that stands in for Docker's default bridge within a project.
const BridgeKey = "default-bridge"

// attachedNetworks returns the keys of the networks on which a service resolves names, ordered by
// priority.
func (c *converter) attachedNetworks(s types.ServiceConfig) []string {
	if s.NetworkMode == composenet.DefaultBridge && c.net != nil && !c.predatesIsolation() {
		return []string{BridgeKey}
	}
	if len(s.Networks) == 0 {
		return []string{"default"}
	}
	return s.NetworksByPriority()
}

// networkName returns the name that Docker gives a network. Projects that use the same name share
// the network.
func (c *converter) networkName(key string) string {
	if name := c.project.Networks[key].Name; name != "" {
		return name
	}
	return c.project.Name + "_" + key
}

// isShared reports whether the file marks a network as one that other projects use too.
func (c *converter) isShared(key string) bool {
	return bool(c.project.Networks[key].External) || c.networkName(key) != c.project.Name+"_"+key
}

// needsIsolation reports whether the networks isolate services from each other or from the outside.
// If not, the project needs no NetworkPolicies.
func (c *converter) needsIsolation() bool {
	for _, a := range c.project.Services {
		if a.NetworkMode == "none" {
			return true
		}
		for _, name := range networksOf(a) {
			if c.isInternal(name) {
				return true
			}
		}
		for _, b := range c.project.Services {
			if len(a.Networks) > 0 && len(b.Networks) > 0 && !slices.ContainsFunc(networksOf(a), func(name string) bool { _, both := b.Networks[name]; return both }) {
				return true
			}
		}
	}
	return false
}

// networkLabel returns the label that marks this project's Pods on a network.
func networkLabel(key string) string { return "network-" + objectName(key) }

// sharedLabel returns the label that marks the Pods of all projects on a network. The hash
// distinguishes network names that objectName maps to the same string.
func (c *converter) sharedLabel(key string) string {
	name := c.networkName(key)
	sum := sha256.Sum256([]byte(name))
	return strings.Replace(fmt.Sprintf("network.compose.skein.dev/%s-%x", objectName(name), sum[:4]), "/-", "/", 1)
}

// byNameLabel marks the Pods that have a sharedLabel for each of their networks.
const byNameLabel = "network.compose.skein.dev/by-name"

// labelNetworks adds the labels that NetworkPolicies select. They are set even if the project has no
// policies, so that adding an isolated network does not restart the other services.
func (c *converter) labelNetworks(s types.ServiceConfig, labels map[string]string) {
	for _, key := range networksOf(s) {
		labels[networkLabel(key)] = "true"
		labels[c.sharedLabel(key)] = "true"
		labels[byNameLabel] = "true"
	}
}

// peers returns the NetworkPolicy peers for the members of a network.
func (c *converter) peers(key string) []networkingv1.NetworkPolicyPeer {
	peers := []networkingv1.NetworkPolicyPeer{{PodSelector: selecting(networkLabel(key), "true")}}
	// Any project can join a network as an external one. An earlier project keeps its policies as they are.
	mayBeJoined := c.net != nil && !c.predatesIsolation()
	if c.isShared(key) || mayBeJoined {
		peers = append(peers, networkingv1.NetworkPolicyPeer{NamespaceSelector: &metav1.LabelSelector{}, PodSelector: selecting(c.sharedLabel(key), "true")})
	}
	if c.project.Networks[key].External {
		// The Pods of projects applied by an older CLI have only networkLabel, so match them by
		// that label. Exclude newer Pods from this match, because unrelated networks can have the
		// same key.
		older := selecting(networkLabel(key), "true")
		older.MatchExpressions = []metav1.LabelSelectorRequirement{{Key: byNameLabel, Operator: metav1.LabelSelectorOpDoesNotExist}}
		peers = append(peers, networkingv1.NetworkPolicyPeer{NamespaceSelector: &metav1.LabelSelector{}, PodSelector: older})
	}
	return peers
}

// policies adds the NetworkPolicies for the project's networks.
func (c *converter) policies() {
	c.checkNetworks()
	if c.net == nil {
		c.policiesWithoutIsolation()
		return
	}

	for _, key := range sortedKeys(c.project.Networks) {
		c.out.obsoletePolicies = append(c.out.obsoletePolicies, networkLabel(key))
	}
	for _, name := range c.project.ServiceNames() {
		c.egressPolicy(c.project.Services[name])
	}
}

// policiesWithoutIsolation separates the services without a common network in a project that has no
// ProjectNetwork.
func (c *converter) policiesWithoutIsolation() {
	if !c.needsIsolation() {
		return
	}
	for _, key := range sortedKeys(c.project.Networks) {
		if c.used(key) {
			rule := networkingv1.NetworkPolicyIngressRule{From: c.peers(key)}
			c.policy(c.sources.at("networks", key), networkLabel(key), selecting(networkLabel(key), "true"), admitting(rule))
		}
	}
	for _, name := range c.project.ServiceNames() {
		c.publishedPolicy(c.project.Services[name])
		c.egressPolicy(c.project.Services[name])
		c.routerPolicy(c.project.Services[name])
	}
}

// checkNetworks warns about or refuses the network settings that behave differently than in Docker.
func (c *converter) checkNetworks() {
	for _, key := range sortedKeys(c.project.Networks) {
		if !c.used(key) {
			continue
		}
		c.checkIPAM(key)
		c.warnUnsealed(key)

		if bool(c.project.Networks[key].External) && c.dockerNetwork(key) == nil {
			at := c.sources.at("networks", key)
			c.warn(at, "the external network %s only connects projects in this cluster; it is not a host or Docker network", c.networkName(key))
		}
	}
	owners := map[string]string{}
	for _, name := range c.project.ServiceNames() {
		s := c.project.Services[name]
		for _, key := range networksOf(s) {
			config := s.Networks[key]
			if config == nil {
				continue
			}
			if config.Ipv4Address != "" {
				c.checkFixedAddress(s, key, owners)
			}
			if i := slices.IndexFunc(config.Aliases, func(alias string) bool { return strings.Contains(alias, ".") }); i >= 0 && c.isShared(key) {
				c.warn(c.sources.at("services", name, "networks", key, "aliases"), "the alias %s resolves only in this project, because it contains a dot", config.Aliases[i])
			}
		}
	}
}

// checkFixedAddress checks the ipv4_address of a service on a network. owners maps the addresses
// checked so far to their services.
func (c *converter) checkFixedAddress(s types.ServiceConfig, key string, owners map[string]string) {
	at := c.sources.at("services", s.Name, "networks", key, "ipv4_address")
	text := s.Networks[key].Ipv4Address
	addr, err := netip.ParseAddr(text)
	other, taken := owners[text]
	subnet, gateway := c.subnetOf(key)
	hasSubnet := subnet.IsValid() && !c.predatesIsolation()
	switch {
	case err != nil || !addr.Is4() || !addr.IsGlobalUnicast():
		c.refuse(at, "", "ipv4_address: %s is not a unicast IPv4 address", quote(text))
	case taken && other != s.Name:
		c.refuse(at, "", "ipv4_address: %s is already the address of %s", addr, other)
	case hasSubnet && addr == gateway:
		c.refuse(at, "", "ipv4_address: %s is the gateway of the network %s", addr, key)
	case hasSubnet && subnet.Contains(addr):
	case hasSubnet && len(c.project.Networks[key].Ipam.Config) == 1 && c.dockerNetwork(key) == nil:
		c.refuse(at, "", "ipv4_address: %s is outside the subnet %s of the network %s", addr, subnet, key)
	default:
		c.warn(at, "ipv4_address: only services in this project can reach %s at %s, and the service itself "+
			"cannot bind to that address", s.Name, addr)
	}
	owners[text] = s.Name
}

func (c *converter) used(network string) bool {
	for _, s := range c.project.Services {
		if _, ok := s.Networks[network]; ok {
			return true
		}
	}
	return false
}

// policy adds a NetworkPolicy that applies rules to the selected Pods.
func (c *converter) policy(at, name string, selector *metav1.LabelSelector, rules networkingv1.NetworkPolicySpec) {
	rules.PodSelector = *selector
	c.put(at, "networking.k8s.io/v1", "NetworkPolicy", &networkingv1.NetworkPolicy{ObjectMeta: c.meta(name, c.labels("")), Spec: rules})
}

// admitting returns the rules of a policy that admits only the traffic that rule matches.
func admitting(rule networkingv1.NetworkPolicyIngressRule) networkingv1.NetworkPolicySpec {
	return networkingv1.NetworkPolicySpec{
		PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
		Ingress:     []networkingv1.NetworkPolicyIngressRule{rule},
	}
}

func policyPort(port int32, protocol string) networkingv1.NetworkPolicyPort {
	return networkingv1.NetworkPolicyPort{Port: new(intstr.FromInt32(port)), Protocol: new(corev1.Protocol(protocol))}
}

// publishedPolicy adds a NetworkPolicy that allows traffic to the published ports of a service.
func (c *converter) publishedPolicy(s types.ServiceConfig) {
	if len(s.Ports) == 0 || len(s.Networks) == 0 || c.isSealed(s) {
		return
	}

	var rule networkingv1.NetworkPolicyIngressRule
	for _, port := range s.Ports {
		rule.Ports = append(rule.Ports, policyPort(toInt32(port.Target), protocolOf(port)))
	}
	app := objectName(s.Name)
	c.policy(c.sources.at("services", s.Name, "networks"), app+publishedSuffix, selecting("app", app), admitting(rule))
}

// egressPolicy limits a service whose networks are all internal to those networks, and closes one without a
// network.
func (c *converter) egressPolicy(s types.ServiceConfig) {
	if s.NetworkMode == "none" {
		c.confine(s, "network_mode", composenet.ClosedSuffix, networkingv1.NetworkPolicySpec{
			PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress, networkingv1.PolicyTypeEgress},
		})
		return
	}
	if !c.isSealed(s) {
		return
	}

	var peers []networkingv1.NetworkPolicyPeer
	for _, key := range networksOf(s) {
		peers = append(peers, c.peers(key)...)
	}
	c.confine(s, "networks", composenet.SealedSuffix, networkingv1.NetworkPolicySpec{
		PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeEgress},
		Egress:      []networkingv1.NetworkPolicyEgressRule{{To: peers}},
	})
}

// oneOffSuffix ends the name of the NetworkPolicy that confines the one-off Pods of a service.
const oneOffSuffix = "-run"

// confine adds the policies that apply rules to the replicas of a service and to its one-off Pods. key is the
// service's key that calls for them.
func (c *converter) confine(s types.ServiceConfig, key, suffix string, rules networkingv1.NetworkPolicySpec) {
	app := objectName(s.Name)
	at := c.sources.at("services", s.Name, key)
	c.policy(at, app+suffix, selecting("app", app), rules)
	if c.net != nil {
		c.policy(at, app+suffix+oneOffSuffix, selecting(composenet.LabelOneOffOf, app), rules)
	}
}

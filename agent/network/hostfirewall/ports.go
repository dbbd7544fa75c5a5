package hostfirewall

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/firewall"
)

// A publishedPort is a port of this node that leads to a Pod.
type publishedPort struct {
	firewall.Port
	Namespace string `json:"namespace"`
	Target    uint16 `json:"target"`
	// Direct means that a socket of the host has the port, so that the rules for incoming connections apply.
	Direct bool `json:"direct,omitempty"`
}

func (p publishedPort) composePort() composenet.Port {
	return composenet.Port{Number: p.Number, Protocol: strings.ToUpper(p.Protocol)}
}

func (k *Keeper) selectors() []state.Selector {
	return []state.Selector{
		{Kind: object.KindProjectNetwork},
		{Kind: object.KindService},
		{Kind: object.KindPod, Index: object.NodeIndex(k.cfg.Node)},
	}
}

// readPorts updates the Keeper's ports from the store, and reports whether they have changed.
func (k *Keeper) readPorts() bool {
	select {
	case <-k.cfg.Synced:
	default:
		return false
	}

	restricted := k.restrictedPorts()
	var published []publishedPort
	if k.bypassed {
		published = k.publishedPorts("")
	}

	changed := !slices.Equal(published, k.published)
	k.published = published
	if !slices.Equal(restricted, k.restricted) {
		changed = true
		k.restricted = restricted
		k.saveRestricted()
	}
	return changed
}

// restrictedPorts returns this node's ports that a firewall restricted when their projects moved from Docker.
func (k *Keeper) restrictedPorts() []publishedPort {
	var ports []publishedPort
	for _, row := range k.cfg.Store.List(object.KindProjectNetwork, "", "") {
		project, err := object.ProjectNetworkOf(k.cfg.Store, row.Key.Namespace)
		if err != nil || project == nil {
			continue // the data plane reports an invalid object
		}
		if origin := project.Spec.Origin; origin != nil && len(origin.RestrictedPorts) > 0 {
			ports = append(ports, k.restrictedPortsOf(row.Key.Namespace, origin)...)
		}
	}
	return sorted(ports)
}

func (k *Keeper) restrictedPortsOf(namespace string, origin *composenet.Origin) (ports []publishedPort) {
	unpublished := slices.Clone(origin.RestrictedPorts)
	for _, port := range k.publishedPorts(namespace) {
		unpublished = slices.DeleteFunc(unpublished, func(p composenet.Port) bool { return p == port.composePort() })
		if origin.Node == k.cfg.Node && origin.Restricts(port.composePort()) { // no other node opens it
			port.Direct = origin.Relayed
			ports = append(ports, port)
		}
	}

	if !k.usesHostNetwork(namespace) {
		return ports
	}
	for _, p := range unpublished {
		port := firewall.Port{Protocol: strings.ToLower(p.Protocol), Number: p.Number}
		ports = append(ports, publishedPort{Port: port, Namespace: namespace, Target: p.Number, Direct: true})
	}
	return ports
}

// usesHostNetwork reports whether a namespace has a Pod on this node's own network.
func (k *Keeper) usesHostNetwork(namespace string) bool {
	return slices.ContainsFunc(k.cfg.Store.List(object.KindPod, namespace, object.NodeIndex(k.cfg.Node)), func(row *state.Row) bool {
		pod, err := object.Decode[corev1.Pod](row)
		return err == nil && pod.Spec.HostNetwork
	})
}

// publishedPorts returns the ports of a namespace, or of all, that other machines can reach at this node.
func (k *Keeper) publishedPorts(namespace string) []publishedPort {
	var ports []publishedPort
	add := func(row *state.Row, protocol corev1.Protocol, number, target int32) {
		port := firewall.Port{Protocol: strings.ToLower(string(cmp.Or(protocol, corev1.ProtocolTCP))), Number: uint16(number)}
		if number != 0 {
			ports = append(ports, publishedPort{Port: port, Namespace: row.Key.Namespace, Target: uint16(target)})
		}
	}

	for _, row := range k.cfg.Store.List(object.KindService, namespace, "") {
		svc, err := object.Decode[corev1.Service](row)
		if err != nil {
			continue
		}
		for _, port := range svc.Spec.Ports {
			target := cmp.Or(port.TargetPort.IntVal, port.Port) // a name stands for a number that each Pod chooses
			if networking.Balanced(svc) || len(svc.Spec.ExternalIPs) > 0 {
				add(row, port.Protocol, port.Port, target)
			}
			add(row, port.Protocol, port.NodePort, target)
		}
	}

	for _, row := range k.cfg.Store.List(object.KindPod, namespace, object.NodeIndex(k.cfg.Node)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil || pod.Spec.HostNetwork {
			continue
		}
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			for _, port := range c.Ports {
				if addr, _ := netip.ParseAddr(port.HostIP); !addr.IsLoopback() { // zero for all addresses
					add(row, port.Protocol, port.HostPort, port.ContainerPort)
				}
			}
		}
	}
	return sorted(ports)
}

func sorted(ports []publishedPort) []publishedPort {
	slices.SortFunc(ports, func(a, b publishedPort) int {
		return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Target, b.Target))
	})
	return slices.Compact(ports)
}

func (k *Keeper) loadRestricted() {
	text, err := os.ReadFile(k.cfg.File)
	if err == nil {
		err = json.Unmarshal(text, &k.restricted)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.cfg.Logger.Warn("cannot read the restricted ports", "err", err)
	}
}

func (k *Keeper) saveRestricted() {
	text, err := json.Marshal(k.restricted)
	if err == nil {
		err = atomicfile.Write(k.cfg.File, text)
	}
	if err != nil {
		k.cfg.Logger.Warn("cannot record the restricted ports", "err", err)
	}
}

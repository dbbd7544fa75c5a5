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

// A publishedPort is a port that this node translates to a Pod's.
type publishedPort struct {
	firewall.Port
	Namespace string `json:"namespace"`
	Target    uint16 `json:"target"`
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

// restrictedPorts returns the ports that this node's rules for forwarded packets restricted when their
// projects moved from Docker.
func (k *Keeper) restrictedPorts() []publishedPort {
	var ports []publishedPort
	for _, row := range k.cfg.Store.List(object.KindProjectNetwork, "", "") {
		project, err := object.ProjectNetworkOf(k.cfg.Store, row.Key.Namespace)
		if err != nil || project == nil {
			continue // the data plane reports an invalid object
		}
		origin := project.Spec.Origin
		if origin == nil || origin.Node != k.cfg.Node || origin.Relayed || len(origin.RestrictedPorts) == 0 {
			continue
		}

		for _, port := range k.publishedPorts(row.Key.Namespace) {
			if origin.Restricts(port.composePort()) {
				ports = append(ports, port)
			}
		}
	}
	return sorted(ports)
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

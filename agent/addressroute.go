package agent

import (
	"fmt"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/addressroute"
	"github.com/skein-dev/skein/agent/network/addressprovider"
	"github.com/skein-dev/skein/agent/object/networking"
)

func (a *Agent) addressRouteConfig() addressroute.Config {
	return addressroute.Config{
		Dial: a.cfg.Host.DialOutward, Program: a.cfg.AddressProgram,
		Cluster: func() string { return fmt.Sprintf("%s-%d", a.id.ClusterID(), a.id.Generation().Number) },
	}
}

// nodeAddresses returns the extra entries for this node's status.addresses.
func (a *Agent) nodeAddresses() []corev1.NodeAddress {
	out := a.dataplane.NodeAddresses()
	if path := a.cfg.AddressProgram; path != "" && addressprovider.Executable(path) {
		out = append(out, corev1.NodeAddress{Type: networking.AddressProgram, Address: filepath.Base(path)})
	}
	return out
}

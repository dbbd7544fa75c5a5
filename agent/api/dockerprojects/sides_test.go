package dockerprojects

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/inspection"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func shopAndProxy() map[string][]*skeinv1.DockerContainer {
	return map[string][]*skeinv1.DockerContainer{
		"shop": {
			{Service: "web", Addresses: []string{"172.18.0.2"}, Gateways: []string{"172.18.0.1"}},
			{Service: "db", Addresses: []string{"172.18.0.3"}, Published: map[int32]int32{5432: 15432, 9: 9}, HostPorts: []int32{15432, 9}},
		},
		"proxy": {{Service: "traefik", Addresses: []string{"172.19.0.2"}, HostPorts: []int32{80}}},
	}
}

func TestLinksNameTheirServers(t *testing.T) {
	var connections []inspection.Connection
	for _, remote := range []string{"172.18.0.3:5432", "172.18.0.3:5432", "172.18.0.1:25", "172.19.0.2:80", "192.0.2.1:443"} {
		connections = append(connections, inspection.Connection{Service: "web", Remote: netip.MustParseAddrPort(remote)})
	}

	var got []string
	for _, l := range linksOf("shop", connections, shopAndProxy()) {
		got = append(got, fmt.Sprint(l.Client, " to ", l.Server, ":", l.Port))
	}
	if diff := cmp.Diff([]string{"web to service db:5432", "web to service traefik of project proxy:80", "web to the host:25"}, got); diff != "" {
		t.Error(diff)
	}
}

func TestHostPortsOmitThoseOfOtherContainers(t *testing.T) {
	got := hostPortsOf("shop", map[string][]int32{"web": {80, 8080}, "db": {5432}}, shopAndProxy())
	if diff := cmp.Diff([]int32{5432, 8080, 15432}, got); diff != "" {
		t.Error(diff)
	}
}

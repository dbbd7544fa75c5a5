package client

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/internal/protocol/apiservers"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// SharedServers returns the servers that do not depend on one node: the router's floating address,
// and then the managed names. The result is empty if the cluster has no leader.
func (c *Cluster) SharedServers(ctx context.Context) ([]string, error) {
	ctx, info := connect.NewClientContext(ctx)
	info.RequestHeader().Set(apiservers.HeaderList, "true")
	if _, err := c.Version(ctx, &skeinv1.VersionRequest{}); err != nil {
		return nil, err
	}
	var servers []string
	for _, address := range usable(info.ResponseHeader().Values(apiservers.HeaderShared)) {
		servers = append(servers, "https://"+address)
	}
	return servers, nil
}

// A KubeServer is the server for a kubeconfig, which can hold only one.
type KubeServer struct {
	URL    string
	Shared bool   // any node may answer, so only the certificates' common name is valid
	Notes  string // lines that explain the choice to the user; may be empty
}

// probeTimeout limits the test of whether this computer can reach a shared server.
const probeTimeout = 3 * time.Second

// KubeServer prefers a shared server that this computer can reach to the server in use. It keeps a
// server that the user gave explicitly, and the loopback address of a lab or a tunnel.
func (c *Cluster) KubeServer(ctx context.Context) (KubeServer, error) {
	local := strings.HasPrefix(c.Server, "unix://")
	if !local && !c.target.Learns() {
		return KubeServer{URL: c.Server}, nil
	}
	shared, err := c.SharedServers(ctx)
	if err != nil {
		return KubeServer{}, err
	}
	var notes string
	for _, server := range shared {
		// A kubeconfig from a node is meant for another computer, so a test here would prove nothing.
		if !local {
			if err := c.probe(ctx, server); err != nil {
				notes += "warning: not using " + describeShared(server) + ": " + err.Error() + "\n"
				continue
			}
		}
		notes += "The kubeconfig uses " + describeShared(server) + ", so it keeps working if a node fails.\n"
		return KubeServer{URL: server, Shared: true, Notes: notes}, nil
	}
	server := c.ActiveServer()
	if local {
		address, err := c.AdvertisedAddress(ctx)
		if err != nil {
			return KubeServer{}, err
		}
		server = "https://" + address
	}
	notes += "The kubeconfig uses " + server + ". If that is a single node, kubectl and Helm fail while it is down.\n"
	if len(shared) == 0 {
		notes += `hint: with a floating IP in an AddressPool, run "skein router set --address IP"; with a DNS zone, ` +
			`"skein dns set ZONE --api-name NAME"; then "skein ctx kubeconfig --write"` + "\n"
	} else {
		notes += `hint: allow the API's port at that address from this computer, then run "skein ctx kubeconfig --write"` + "\n"
	}
	return KubeServer{URL: server, Notes: notes}, nil
}

// probe returns an error unless a server belongs to the cluster and answers.
func (c *Cluster) probe(ctx context.Context, server string) error {
	_, transport, err := newTransport(c.target)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := transport.NewClientConn(ctx, "https", strings.TrimPrefix(server, "https://"))
	if err != nil {
		return err
	}
	return conn.Close()
}

func describeShared(server string) string {
	host, _, _ := net.SplitHostPort(strings.TrimPrefix(server, "https://")) // the address has been validated
	if _, err := netip.ParseAddr(host); err == nil {
		return "the floating address " + server
	}
	return "the managed name " + server
}

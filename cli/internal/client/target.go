package client

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Target is a cluster and the credentials for it.
type Target struct {
	*skeinv1.ClientContext
	// Only, if not empty, lists all servers that may be used. The first is the context's server.
	// Otherwise the client also uses the addresses that it has learned from the cluster.
	Only []string
	// Switched, if not nil, is called when the client moves to another server.
	Switched func(notice string)
	// Retrying, if not nil, makes the client repeat calls that a change of the leader interrupts. It is
	// called before a write is first repeated.
	Retrying func(notice string)
	// Dial, if not nil, replaces this computer's network and its proxy.
	Dial DialFunc
}

// A DialFunc opens a connection, like [net.Dialer.DialContext].
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// Learns reports whether the client uses addresses that the cluster reports. A loopback address is
// a lab or a tunnel, and the nodes' own addresses would lead to other hosts or to none.
func (t Target) Learns() bool {
	address, err := ServerAddress(t.GetServer())
	return len(t.Only) == 0 && err == nil && !isLoopback(address)
}

func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address) // the address has been validated
	if addr, err := netip.ParseAddr(host); err == nil {
		return addr.IsLoopback() || addr.IsUnspecified()
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	return host == "" || host == "localhost" || strings.HasSuffix(host, ".localhost")
}

// ChooseTarget returns the cluster that flags, environment variables or the current context select.
func ChooseTarget(c *cli.Context) (Target, error) {
	var only []string
	for server := range strings.SplitSeq(c.String("server"), ",") {
		only = append(only, strings.TrimSpace(server))
	}
	if c.String("server") == "" || c.String("socket") != "" {
		only = nil
	}
	settings, err := chooseSettings(c, only)
	return Target{ClientContext: settings, Only: only}, err
}

func chooseSettings(c *cli.Context, servers []string) (*skeinv1.ClientContext, error) {
	if path := c.String("socket"); path != "" {
		return &skeinv1.ClientContext{Server: "unix://" + path, Token: c.String("token")}, nil
	}
	target, err := chooseContext(c)
	if err != nil {
		return nil, err
	}
	if len(servers) > 0 {
		target.Server = servers[0]
	}
	if file := c.String("ca"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, clierr.Usage("", "read CA certificate: %s", err)
		}
		if string(pem) != target.GetCaPem() {
			target.CaPem = string(pem)
			target.Token = "" // never send this cluster's token to another cluster
		}
	}
	if token := c.String("token"); token != "" {
		target.Token = token
	}
	if target.GetServer() != "" {
		return target, nil
	}
	if _, err := os.Stat(DefaultSocket); err != nil {
		return nil, explainNoSocket(err, target.GetToken() != "")
	}
	target.Server = "unix://" + DefaultSocket
	return target, nil
}

const socketDeniedHint = `only root can use the socket: use sudo, or add a token with "skein ctx add"`

// explainNoSocket returns the error for a default socket that cannot be examined.
func explainNoSocket(err error, hasToken bool) *clierr.Failure {
	const prefix = "no cluster to connect to: "
	switch {
	case hasToken:
		return clierr.Failed("set SKEIN_SERVER or --server to a node's address, as https://HOST:7373", prefix+"a token is set, but no server")
	case errors.Is(err, os.ErrPermission):
		return &clierr.Failure{Message: "cannot use " + DefaultSocket + ": permission denied", Hint: socketDeniedHint, Code: clierr.ExitForbidden}
	case errors.Is(err, os.ErrNotExist):
		return clierr.Failed("run \"skein token create --role admin\" on a node, then run the printed command on this "+
			"computer; or start a local cluster with \"skeind lab up\"",
			prefix+"no context is selected and %s does not exist", DefaultSocket)
	}
	return clierr.Failed("", prefix+"no context is selected; %v", err)
}

// chooseContext returns a copy of the selected context, or an empty one if none is selected.
func chooseContext(c *cli.Context) (*skeinv1.ClientContext, error) {
	config, err := LoadConfig()
	if err != nil {
		return nil, err
	}
	name := c.String("context")
	if name == "" {
		name = config.GetCurrent()
	}
	if name == "" {
		return &skeinv1.ClientContext{}, nil
	}
	found, ok := FindContext(config, name)
	if !ok {
		return nil, ContextNotFound(config, name)
	}
	return found, nil
}

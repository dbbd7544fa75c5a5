package netprobe

import (
	"context"
	"net/netip"

	"github.com/skein-dev/skein/runtime/network"
)

// Connect opens and closes a TCP connection from the primary namespace of the Prober that uses dir.
// Unlike a connection from the host itself, this connection has to pass the host's firewall.
func Connect(ctx context.Context, dir string, to netip.AddrPort) error {
	namespaces, err := network.Open(dir)
	if err != nil {
		return err
	}
	conn, err := namespaces.Dial(ctx, namespaceNames[Primary], "tcp4", to.String())
	if err != nil {
		return err
	}
	return conn.Close()
}

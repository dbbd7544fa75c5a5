package hostnet

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"

	"github.com/skein-dev/skein/agent/auth/identity"
)

// Ports holds the agent's TCP and UDP listeners, which share one port number.
type Ports struct {
	Mux     *identity.Mux
	stream  net.Listener
	Packets net.PacketConn
}

// Listen opens the TCP and UDP ports at addr. verify checks the certificates of other nodes.
func Listen(ctx context.Context, network Network, addr netip.AddrPort, id *identity.Identity, verify func(string, crypto.PublicKey, string) error, log *slog.Logger) (*Ports, error) {
	stream, err := network.Listen(ctx, addr)
	if err != nil {
		return nil, err
	}
	packets, err := network.ListenPacket(ctx, addr)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("listen: %w", err), stream.Close())
	}
	return &Ports{Mux: identity.NewMux(stream, id, verify, log), stream: stream, Packets: packets}, nil
}

// Close closes both ports. It is not an error if they are already closed.
func (p *Ports) Close() error {
	var errs []error
	for _, err := range []error{p.stream.Close(), p.Packets.Close()} {
		if !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

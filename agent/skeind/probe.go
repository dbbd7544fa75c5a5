package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/protocol/hostinfo"
)

// probeInterval is the time between packets to a target. They repeat because the hosts do not start
// at the same instant.
const probeInterval = 250 * time.Millisecond

func probeCommand() *cli.Command {
	return &cli.Command{
		Name: "probe", Hidden: true,
		Usage: `exchange test packets with other hosts; used by "skein cluster"`,
		Action: func(c *cli.Context) error {
			var p hostinfo.Probe
			if err := json.NewDecoder(c.App.Reader).Decode(&p); err != nil {
				return fmt.Errorf("read the request: %w", err)
			}
			arrivals, err := runProbe(c.Context, p)
			if err != nil {
				return err
			}
			return json.NewEncoder(c.App.Writer).Encode(arrivals)
		},
	}
}

// runProbe sends packets to the targets and returns those that arrive from other hosts. It receives
// with a packet socket, which sees a packet before the host's firewall does. The result therefore
// describes the network between the hosts, even though their ports are not open yet.
func runProbe(ctx context.Context, p hostinfo.Probe) ([]hostinfo.Arrival, error) {
	ipv4 := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_IP))
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(ipv4))
	if err != nil {
		return nil, fmt.Errorf("open a packet socket: %w", err)
	}
	capture := os.NewFile(uintptr(fd), "packet socket")
	defer capture.Close()
	deadline := time.Now().Add(p.Duration)
	if err := capture.SetReadDeadline(deadline); err != nil {
		return nil, err
	}

	var senders sync.WaitGroup
	defer senders.Wait()
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for _, target := range p.Targets {
		payload := fmt.Appendf(nil, probeFormat, p.ID, p.Self, target.Host, target.Address)
		senders.Go(func() { sendProbes(ctx, "udp4", target.Address, payload) })
		if target.TCP {
			senders.Go(func() { sendProbes(ctx, "tcp4", target.Address, nil) })
		}
	}

	var arrivals []hostinfo.Arrival
	for packet := make([]byte, 256); ; {
		n, err := capture.Read(packet)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return arrivals, nil
		}
		if err != nil {
			return nil, err
		}
		if a, ok := parseProbe(p, packet[:n]); ok && !slices.Contains(arrivals, a) {
			arrivals = append(arrivals, a)
		}
	}
}

// sendProbes ignores errors: the receiver reports what arrives.
func sendProbes(ctx context.Context, network string, to netip.AddrPort, payload []byte) {
	dialer := net.Dialer{Timeout: probeInterval}
	for tick := time.Tick(probeInterval); ; {
		if conn, err := dialer.DialContext(ctx, network, to.String()); err == nil {
			_, _ = conn.Write(payload)
			conn.Close()
		}
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
	}
}

// probeFormat is the UDP payload: the test's ID, the sender, the receiver and its address.
const probeFormat = "skein probe %s %d %d %s\n"

// parseProbe decodes an IPv4 packet, and reports whether it is a probe for this host.
func parseProbe(p hostinfo.Probe, packet []byte) (hostinfo.Arrival, bool) {
	const minIPHeader, minTCPHeader, udpHeader, syn, ack = 20, 20, 8, 0x02, 0x10
	if len(packet) < minIPHeader {
		return hostinfo.Arrival{}, false
	}
	a := hostinfo.Arrival{Source: netip.AddrFrom4([4]byte(packet[12:16]))}
	body := packet[min(int(packet[0]&0x0f)*4, len(packet)):]
	switch protocol := packet[9]; {
	case protocol == unix.IPPROTO_TCP && len(body) >= minTCPHeader:
		a.TCP = true
		return a, binary.BigEndian.Uint16(body[2:]) == p.Port && body[13]&(syn|ack) == syn
	case protocol == unix.IPPROTO_UDP && len(body) > udpHeader:
		var id, address string
		var receiver int
		_, err := fmt.Sscanf(string(body[udpHeader:]), probeFormat, &id, &a.From, &receiver, &address)
		if err == nil {
			a.To, err = netip.ParseAddrPort(address)
		}
		return a, err == nil && id == p.ID && receiver == p.Self
	}
	return a, false
}

package bootstrap

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
)

// LocalAddress returns the address at which other nodes can reach this host: the source address of
// the route to the first routable join address, or else the host's first global unicast IPv4
// address.
func LocalAddress(ctx context.Context, join []string) (netip.Addr, error) {
	for _, peer := range join {
		conn, err := new(net.Dialer).DialContext(ctx, "udp", peer) // sends no packets
		if err != nil {
			continue
		}
		local := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr()
		_ = conn.Close() // nothing was sent
		return local.Unmap(), nil
	}
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return netip.Addr{}, fmt.Errorf("find this host's address: %w", err)
	}
	for _, a := range addrs {
		prefix, err := netip.ParsePrefix(a.String())
		if err == nil && prefix.Addr().Is4() && prefix.Addr().IsGlobalUnicast() {
			return prefix.Addr(), nil
		}
	}
	return netip.Addr{}, &UsageError{Text: "this host has no address that other nodes can reach", Hint: "specify one with --advertise"}
}

// JoinAddresses resolves the host:port addresses in join to ip:port addresses. It logs and skips
// those that are invalid or do not resolve.
func JoinAddresses(ctx context.Context, join []string, log *slog.Logger) []string {
	var out []string
	for _, text := range join {
		if _, err := netip.ParseAddrPort(text); err == nil {
			out = append(out, text)
			continue
		}
		host, port, err := net.SplitHostPort(text)
		if err != nil {
			log.Warn("invalid join address", "addr", text, "err", err)
			continue
		}
		found, err := net.DefaultResolver.LookupHost(ctx, host)
		if err != nil {
			log.Warn("cannot resolve join address", "addr", text, "err", err)
		}
		for _, ip := range found {
			out = append(out, net.JoinHostPort(ip, port))
		}
	}
	return out
}

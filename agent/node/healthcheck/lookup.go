package healthcheck

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// lookup resolves a probe's host as the Pod's processes would: with its hostAliases and
// resolv.conf, from its network namespace. The node's own resolver is not used.
func (t Target) lookup(ctx context.Context, host string) (string, error) {
	if _, err := netip.ParseAddr(host); err == nil {
		return host, nil
	}
	if strings.EqualFold(host, "localhost") {
		return "127.0.0.1", nil
	}
	for _, a := range t.Pod.Spec.HostAliases {
		if slices.ContainsFunc(a.Hostnames, func(name string) bool { return strings.EqualFold(name, host) }) {
			return a.IP, nil
		}
	}
	conf, err := dns.ClientConfigFromReader(strings.NewReader(t.Resolv))
	if err != nil {
		return "", err
	}
	if len(conf.Servers) == 0 {
		return "", fmt.Errorf("look up %s: the Pod has no nameserver", host)
	}
	for _, name := range conf.NameList(host) {
		var addr string
		var errs []error
		for _, server := range conf.Servers {
			if addr, err = t.query(ctx, net.JoinHostPort(server, conf.Port), name); err == nil {
				break
			}
			errs = append(errs, err)
		}
		switch {
		case addr != "":
			return addr, nil
		case len(errs) == len(conf.Servers):
			return "", fmt.Errorf("look up %s: %w", host, cause(errors.Join(errs...)))
		}
	}
	return "", fmt.Errorf("look up %s: no such name", host)
}

// query returns the first address that server has for name, or "" if it has none.
func (t Target) query(ctx context.Context, server, name string) (string, error) {
	conn, err := t.Driver.Dial(ctx, string(t.Pod.UID), "udp", server)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	answer, _, err := new(dns.Client).ExchangeWithConnContext(ctx, new(dns.Msg).SetQuestion(name, dns.TypeA), &dns.Conn{Conn: conn})
	if err != nil {
		return "", err
	}
	if answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError {
		return "", errors.New("nameserver returned " + dns.RcodeToString[answer.Rcode])
	}
	for _, record := range answer.Answer {
		if a, ok := record.(*dns.A); ok {
			return a.A.String(), nil
		}
	}
	return "", nil
}

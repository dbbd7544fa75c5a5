// Package nameserver runs Knot DNS as the primary name server of some zones, for tests.
package nameserver

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/miekg/dns"
	"github.com/vishvananda/netlink"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

const (
	// Addr is where Start listens on the lab's switch.
	Addr = "10.213.0.254:53"
	// KeyName is the name of the TSIG key that may update all zones. Its algorithm is hmac-sha256.
	KeyName = "skein"

	// ownerKey is the key of Add and Remove. It has the same secret, and is never revoked.
	ownerKey     = "owner"
	startTimeout = 30 * time.Second
)

// A Server is a running knotd. Each zone starts with an SOA record, an NS record and the address of
// ns.ZONE.
type Server struct {
	Addr   string // HOST:PORT
	Secret string // of the TSIG key, in base64

	// Subtree limits the key KeyName to a name and those below it, and ReadOnly to queries. They take
	// effect with the next Restart.
	Subtree  string
	ReadOnly bool

	dir    string
	zones  []string
	listen []netip.AddrPort
	do     func(func() error) error // runs a function in the server's network namespace
	cmd    *exec.Cmd
}

// Start starts a server in the namespace of a lab's switch, with its files in dir. The agents send
// their own queries through the switch to the name servers in the host's resolv.conf, so the server
// also answers at those addresses. The caller must call Stop.
func Start(ctx context.Context, lab, dir string, zones ...string) (*Server, error) {
	s := &Server{Addr: Addr, dir: dir, zones: zones, do: place.Node(lab, "switch").Do, listen: []netip.AddrPort{netip.MustParseAddrPort(Addr)}}
	err := s.do(func() error {
		resolvers, err := ClaimResolvers()
		s.listen = append(s.listen, resolvers...)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("start knotd: %w", err)
	}
	return s.start(ctx)
}

// StartLocal is like Start, but listens on a free loopback port and needs no lab.
func StartLocal(ctx context.Context, dir string, zones ...string) (*Server, error) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	addr := l.Addr().String()
	if err := l.Close(); err != nil {
		return nil, err
	}
	s := &Server{Addr: addr, dir: dir, zones: zones, do: func(f func() error) error { return f() }}
	s.listen = []netip.AddrPort{netip.MustParseAddrPort(addr)}
	return s.start(ctx)
}

// ClaimResolvers assigns the addresses of the name servers in the host's resolv.conf to a lab's
// switch, and returns them. It must run in the switch's namespace.
func ClaimResolvers() ([]netip.AddrPort, error) {
	config, err := dns.ClientConfigFromFile("/etc/resolv.conf")
	if err != nil {
		return nil, err
	}
	bridge, err := netlink.LinkByName("br0")
	if err != nil {
		return nil, err
	}
	var claimed []netip.AddrPort
	for _, server := range config.Servers {
		ip, err := netip.ParseAddr(server)
		if err != nil || !ip.Is4() || ip.IsLoopback() {
			continue // queries to such an address never leave the node
		}
		if err := netlink.AddrReplace(bridge, &netlink.Addr{IPNet: netlink.NewIPNet(ip.AsSlice())}); err != nil {
			return nil, err
		}
		claimed = append(claimed, netip.AddrPortFrom(ip, 53))
	}
	return claimed, nil
}

func (s *Server) start(ctx context.Context) (*Server, error) {
	s.Secret = base64.StdEncoding.EncodeToString([]byte(rand.Text()))
	for _, zone := range s.zones {
		text := fmt.Sprintf("$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 1\n@ NS ns\nns A %s\n", s.listen[0].Addr())
		if err := os.WriteFile(filepath.Join(s.dir, zone+".zone"), []byte(text), 0o600); err != nil {
			return nil, err
		}
	}
	if err := s.run(ctx, s.Secret); err != nil {
		return nil, err
	}
	return s, nil
}

// Restart stops the server if it is running, and starts it with the same records. From then on, it
// accepts the key KeyName only with the given secret.
func (s *Server) Restart(ctx context.Context, secret string) error {
	s.Stop()
	return s.run(ctx, secret)
}

func (s *Server) run(ctx context.Context, secret string) error {
	var config strings.Builder
	fmt.Fprintf(&config, "server:\n  rundir: %q\n  udp-workers: 1\n  tcp-workers: 2\n  background-workers: 1\n", s.dir)
	for _, addr := range s.listen {
		fmt.Fprintf(&config, "  listen: %s@%d\n", addr.Addr(), addr.Port())
	}
	fmt.Fprintf(&config, "database:\n  storage: %q\n  journal-db-max-size: 32M\n  timer-db-max-size: 8M\nkey:\n", s.dir)
	fmt.Fprintf(&config, "  - id: %s\n    algorithm: hmac-sha256\n    secret: %s\n", KeyName, secret)
	fmt.Fprintf(&config, "  - id: %s\n    algorithm: hmac-sha256\n    secret: %s\n", ownerKey, s.Secret)
	action := "update"
	if s.ReadOnly {
		action = "transfer"
	}
	fmt.Fprintf(&config, "acl:\n  - id: owner\n    key: %s\n    action: update\n", ownerKey)
	fmt.Fprintf(&config, "  - id: cluster\n    key: %s\n    action: %s\n", KeyName, action)
	if s.Subtree != "" {
		fmt.Fprintf(&config, "    update-owner: name\n    update-owner-match: sub-or-equal\n    update-owner-name: %s.\n", s.Subtree)
	}
	config.WriteString("zone:\n")
	for _, zone := range s.zones {
		fmt.Fprintf(&config, "  - domain: %s\n    storage: %q\n    acl: [owner, cluster]\n    zonefile-sync: -1\n", zone, s.dir)
	}
	path, logPath := filepath.Join(s.dir, "knot.conf"), filepath.Join(s.dir, "knot.log")
	if err := os.WriteFile(path, []byte(config.String()), 0o600); err != nil {
		return err
	}
	log, err := os.Create(logPath)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command("knotd", "-c", path)
	cmd.Stdout = log
	cmd.Stderr = log
	if err := s.do(cmd.Start); err != nil {
		return fmt.Errorf("start knotd, from the Debian package knot: %w", err)
	}
	s.cmd = cmd
	end := time.Now().Add(startTimeout)
	for _, zone := range s.zones {
		for {
			found, err := s.Query(ctx, zone, "SOA")
			if len(found) > 0 {
				break
			}
			if time.Now().After(end) || ctx.Err() != nil {
				s.Stop()
				out, readErr := os.ReadFile(logPath)
				return errors.Join(fmt.Errorf("knotd does not serve %s: %s", zone, out), err, readErr)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	return nil
}

// Stop stops the server. Its records remain for Restart.
func (s *Server) Stop() {
	if s.cmd != nil {
		_ = s.cmd.Process.Signal(syscall.SIGKILL) // each update is already in the journal
		_ = s.cmd.Wait()
		s.cmd = nil
	}
}

// Config returns the settings with which the test's own process can update a zone.
func (s *Server) Config(zone string) dnsprovider.Config {
	return dnsprovider.Config{Type: dnsprovider.RFC2136, Zone: zone, Endpoint: s.Addr, KeyName: KeyName, Token: s.Secret, Dial: s.dial}
}

func (s *Server) dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = s.do(func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

func (s *Server) exchange(ctx context.Context, msg *dns.Msg) (*dns.Msg, error) {
	conn, err := s.dial(ctx, "tcp", s.Addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	client := dns.Client{Timeout: 10 * time.Second, TsigSecret: map[string]string{ownerKey + ".": s.Secret}}
	reply, _, err := client.ExchangeWithConnContext(ctx, msg, &dns.Conn{Conn: conn})
	if err == nil && reply.Rcode != dns.RcodeSuccess && reply.Rcode != dns.RcodeNameError {
		err = fmt.Errorf("knotd answered %s", dns.RcodeToString[reply.Rcode])
	}
	return reply, err
}

// Query returns the sorted values of the answer to a query, as any client gets it. The quotes
// around a TXT value are removed.
func (s *Server) Query(ctx context.Context, name string, t dnsprovider.Type) ([]string, error) {
	reply, err := s.exchange(ctx, new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.StringToType[string(t)]))
	if err != nil {
		return nil, err
	}
	var values []string
	for _, rr := range reply.Answer {
		if h := rr.Header(); dns.TypeToString[h.Rrtype] == string(t) {
			values = append(values, strings.Trim(strings.TrimPrefix(rr.String(), h.String()), `"`))
		}
	}
	slices.Sort(values)
	return values, nil
}

// Add adds a record as the zone's owner would. The record is a line of a zone file, such as
// "www.example.com. 60 CNAME example.com.".
func (s *Server) Add(ctx context.Context, zone, record string) error {
	return s.update(ctx, zone, record, (*dns.Msg).Insert)
}

// Remove removes a record.
func (s *Server) Remove(ctx context.Context, zone, record string) error {
	return s.update(ctx, zone, record, (*dns.Msg).Remove)
}

func (s *Server) update(ctx context.Context, zone, record string, op func(*dns.Msg, []dns.RR)) error {
	rr, err := dns.NewRR(record)
	if err != nil {
		return err
	}
	msg := new(dns.Msg).SetUpdate(dns.Fqdn(zone))
	op(msg, []dns.RR{rr})
	_, err = s.exchange(ctx, msg.SetTsig(ownerKey+".", dns.HmacSHA256, 300, time.Now().Unix()))
	return err
}

package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
)

// packetPipe makes one end of a net.Pipe look like a packet connection.
type packetPipe struct{ net.Conn }

func (d packetPipe) ReadFrom(b []byte) (int, net.Addr, error) {
	n, err := d.Read(b)
	return n, nil, err
}
func (d packetPipe) WriteTo(b []byte, _ net.Addr) (int, error) { return d.Write(b) }

// resolver returns a Server with one UDP-only upstream. If answer returns nil, the query is lost.
func resolver(answer func(req *dns.Msg) *dns.Msg) *Server {
	return New(Config{
		Domain: "cluster.local", Upstreams: func() []string { return []string{"192.0.2.53:53"} },
		Dial: func(_ context.Context, network, _ string) (net.Conn, error) {
			if network != "udp" {
				return nil, errors.New("refused")
			}
			ours, theirs := net.Pipe()
			go func() {
				defer theirs.Close()
				b := make([]byte, dns.MaxMsgSize)
				n, err := theirs.Read(b)
				req := new(dns.Msg)
				if err != nil || req.Unpack(b[:n]) != nil {
					return
				}
				if out := answer(req); out != nil {
					if wire, err := out.Pack(); err == nil {
						_, _ = theirs.Write(wire) // the client may have given up
					}
				}
				_, _ = theirs.Read(b) // wait for the client to close; UDP has no EOF
			}()
			return packetPipe{ours}, nil
		},
	})
}

func queryA(s *Server, name string) *dns.Msg {
	req := new(dns.Msg)
	req.SetQuestion(name, dns.TypeA)
	return s.answer(netip.MustParseAddr("10.64.0.1"), req)
}

func TestForwardRetriesLostPackets(t *testing.T) {
	for lost := range 4 {
		t.Run(fmt.Sprint(lost, " lost"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var queries atomic.Int64
				s := resolver(func(req *dns.Msg) *dns.Msg {
					if queries.Add(1) <= int64(lost) {
						return nil
					}
					return replyWithA(req)
				})
				start := time.Now()
				if m := queryA(s, "example.com."); len(m.Answer) != 1 || time.Since(start) >= 5*time.Second {
					t.Errorf("after %v got response %v, want one A record within 5s", time.Since(start), m)
				}
				synctest.Wait()
			})
		})
	}
}

func TestTimeoutIsNotCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var silent, healthy atomic.Bool
		silent.Store(true)
		s := resolver(func(req *dns.Msg) *dns.Msg {
			switch {
			case silent.Load():
				return nil
			case healthy.Load():
				return replyWithA(req)
			}
			return new(dns.Msg).SetRcode(req, dns.RcodeServerFailure)
		})
		if m := queryA(s, "example.com."); m.Rcode != dns.RcodeServerFailure {
			t.Errorf("with a silent upstream, got %v, want SERVFAIL", m)
		}
		silent.Store(false)
		healthy.Store(true)
		if m := queryA(s, "example.com."); len(m.Answer) != 1 {
			t.Errorf("after the upstream recovered, got %v, want one A record", m)
		}
		healthy.Store(false)
		start := time.Now()
		if m := queryA(s, "example.org."); m.Rcode != dns.RcodeServerFailure || time.Since(start) > 0 {
			t.Errorf("with a failing upstream, after %v got %v, want an immediate SERVFAIL", time.Since(start), m)
		}
		synctest.Wait()
	})
}

func TestUpstreamWithoutEDNS(t *testing.T) {
	for name, refuse := range map[string]func(req *dns.Msg) *dns.Msg{
		"FORMERR": func(req *dns.Msg) *dns.Msg { return new(dns.Msg).SetRcode(req, dns.RcodeFormatError) },
		"FORMERR without question": func(req *dns.Msg) *dns.Msg {
			out := new(dns.Msg).SetRcode(req, dns.RcodeFormatError)
			out.Question = nil
			return out
		},
		"NOTIMP":  func(req *dns.Msg) *dns.Msg { return new(dns.Msg).SetRcode(req, dns.RcodeNotImplemented) },
		"dropped": func(*dns.Msg) *dns.Msg { return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := resolver(func(req *dns.Msg) *dns.Msg {
					if req.IsEdns0() != nil {
						return refuse(req)
					}
					return replyWithA(req)
				})
				if m := queryA(s, "example.com."); len(m.Answer) != 1 {
					t.Errorf("got response %v, want one A record", m)
				}
				synctest.Wait()
			})
		})
	}
}

func TestTruncatedResponseWithoutTCP(t *testing.T) {
	up := upstream(t, func(req *dns.Msg) *dns.Msg {
		out := replyWithA(req)
		out.Truncated = true
		return out
	})
	_, addr := start(t, Config{Upstreams: func() []string { return []string{up} }})
	for network, truncated := range map[string]bool{"udp": true, "tcp": false} {
		if m := query(t, network, addr, "example.com.", dns.TypeA); len(m.Answer) != 1 || m.Truncated != truncated {
			t.Errorf("over %s, got %v, want one record and the truncated flag only over UDP", network, m)
		}
	}
}

func TestServiceDoesNotShadowDomain(t *testing.T) {
	var outside atomic.Bool
	outside.Store(true)
	up := upstream(t, func(req *dns.Msg) *dns.Msg {
		if outside.Load() {
			return replyWithA(req)
		}
		return new(dns.Msg).SetRcode(req, dns.RcodeServerFailure)
	})
	s := New(Config{Domain: "cluster.local", Upstreams: func() []string { return []string{up} }})
	s.Set(entries())
	if m := queryA(s, "web.default."); len(m.Answer) != 1 {
		t.Errorf("query for an existing public domain returned %v, want one A record", m)
	}
	outside.Store(false)
	for _, name := range []string{"db.shop.", "db.shop.svc.", "web."} { // NXDOMAIN instead of SERVFAIL
		if m := queryA(s, name); m.Rcode != dns.RcodeNameError || len(m.Ns) != 1 || m.Ns[0].Header().Rrtype != dns.TypeSOA {
			t.Errorf("query for %s with a failing upstream returned %v, want NXDOMAIN with an SOA record", name, m)
		}
	}
}

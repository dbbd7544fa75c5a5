package certificate

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/skein-dev/skein/agent/object/ingress"
)

const (
	// propagationTimeout limits the wait for a zone's name servers.
	propagationTimeout = 2 * time.Minute
	// anycastDelay is an additional wait at providers whose name servers have many instances. The
	// leader reaches only the nearest ones.
	anycastDelay   = 5 * time.Second
	queryTimeout   = 2 * time.Second
	maxNameServers = 16
)

// awaitNameServers waits until all authoritative servers of a zone serve a record. It queries them
// directly, because a resolver would cache a negative answer.
//
// After propagationTimeout it returns the servers that do not, but no error: with split-horizon DNS
// or a firewall, the CA may see a record that this node cannot.
func (w *worker) awaitNameServers(ctx context.Context, record ingress.ChallengeRecord) (unconfirmed string, err error) {
	end := time.Now().Add(propagationTimeout)
	var pending []string
	for delay := 100 * time.Millisecond; ; delay = min(2*delay, 2*time.Second) {
		if len(pending) == 0 {
			pending = w.nameServers(ctx, record.Zone)
		}
		unconfirmed = "the name servers of " + record.Zone + " (the leader cannot look them up)"
		if len(pending) > 0 {
			var wg sync.WaitGroup
			for i, server := range pending {
				wg.Go(func() {
					if w.serves(ctx, server, record) {
						pending[i] = ""
					}
				})
			}
			wg.Wait()
			pending = slices.DeleteFunc(pending, func(server string) bool { return server == "" })
			if len(pending) == 0 {
				return "", nil
			}
			unconfirmed = strings.Join(pending, ", ")
		}
		if !time.Now().Before(end) {
			w.Log.Warn("requesting validation although the record is not visible", "name", record.Name, "servers", unconfirmed)
			return unconfirmed, nil
		}
		waiting := "the TXT record " + record.Name + " to appear at " + unconfirmed
		if _, _, err := w.update(ctx, nil, func(c *ingress.TLSCertificate) { c.Status.Waiting = waiting }); err != nil {
			return "", err
		}
		if !sleep(ctx, delay) {
			return "", ctx.Err()
		}
	}
}

// nameServers returns the sorted names of a zone's servers, or nil if the lookup fails.
func (w *worker) nameServers(ctx context.Context, zone string) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	records, _ := w.cfg.DNS.Resolver.LookupNS(ctx, zone+".") // the caller reports the missing result
	for _, ns := range records {
		names = append(names, strings.ToLower(strings.TrimSuffix(ns.Host, ".")))
	}
	slices.Sort(names)
	return names[:min(len(names), maxNameServers)]
}

// serves reports whether a name server has the record at each of its addresses that answers. One
// answer is enough, because the node may have no route to the others, as without IPv6.
func (w *worker) serves(ctx context.Context, server string, record ingress.ChallengeRecord) bool {
	lookupCtx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	addresses, _ := w.cfg.DNS.Resolver.LookupNetIP(lookupCtx, "ip", server+".") // without addresses, the result is false
	addresses = addresses[:min(len(addresses), maxAddresses)]
	replies := make([]*dns.Msg, len(addresses))
	var wg sync.WaitGroup
	for i, addr := range addresses {
		wg.Go(func() {
			reply, err := w.queryTXT(ctx, "udp", addr, record.Name)
			if errors.Is(err, errTruncated) {
				reply, err = w.queryTXT(ctx, "tcp", addr, record.Name)
			}
			if err == nil {
				replies[i] = reply
			}
		})
	}
	wg.Wait()
	replies = slices.DeleteFunc(replies, func(reply *dns.Msg) bool { return reply == nil })
	return len(replies) > 0 && !slices.ContainsFunc(replies, func(reply *dns.Msg) bool {
		return !slices.ContainsFunc(reply.Answer, func(rr dns.RR) bool {
			txt, ok := rr.(*dns.TXT)
			return ok && strings.Join(txt.Txt, "") == record.Value
		})
	})
}

var errTruncated = errors.New("the answer is truncated")

func (w *worker) queryTXT(ctx context.Context, network string, server netip.Addr, name string) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	conn, err := w.cfg.DNS.Dial(ctx, network, netip.AddrPortFrom(server.Unmap(), 53).String())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	query := new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.TypeTXT)
	query.RecursionDesired = false
	reply, _, err := new(dns.Client).ExchangeWithConnContext(ctx, query, &dns.Conn{Conn: conn})
	if reply != nil && reply.Truncated {
		return nil, errTruncated
	}
	return reply, err
}

package providers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

// tsigFudge is the allowed difference between the clocks, in seconds.
const tsigFudge = 300

// rfc2136 sends queries and dynamic updates to a primary name server over TCP. Queries are signed
// too, so that a server with several views answers from the one that it updates.
type rfc2136 struct{ cfg dnsprovider.Config }

func (p *rfc2136) get(ctx context.Context, name string) ([]record, error) {
	s, err := p.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer s.close()

	if name != p.cfg.Zone {
		for _, candidate := range append(parents(p.cfg.Zone, name), name) {
			if err := s.checkUndelegated(candidate); err != nil {
				return nil, err
			}
		}
	}

	name = dns.Fqdn(name)
	var records []record
	for _, typ := range []uint16{dns.TypeCNAME, dns.TypeA, dns.TypeAAAA, dns.TypeTXT} {
		reply, err := s.query(name, typ)
		switch {
		case err != nil:
			return nil, err
		case reply.Rcode != dns.RcodeSuccess && reply.Rcode != dns.RcodeNameError:
			return nil, rcodeError(reply)
		case !reply.Authoritative:
			return nil, errors.New("the name server's answer is not authoritative")
		}
		for _, rr := range reply.Answer {
			if h := rr.Header(); h.Rrtype == typ && strings.EqualFold(h.Name, name) {
				records = append(records, newRecord(dns.TypeToString[typ], int(h.Ttl), strings.TrimPrefix(rr.String(), h.String())))
			}
		}
		if reply.Rcode == dns.RcodeNameError || typ == dns.TypeCNAME && len(records) > 0 {
			break
		}
	}
	if len(records) == 0 {
		return nil, nil
	}
	// The answers may have been synthesized from a wildcard. Prerequisites of updates do not match
	// wildcards (RFC 2136, section 1.1.3), so an update without changes reveals whether the name exists.
	probe := new(dns.Msg).SetUpdate(s.zone)
	probe.NameUsed([]dns.RR{&dns.ANY{Hdr: dns.RR_Header{Name: name}}})
	reply, err := s.exchange(probe)
	if err != nil || reply.Rcode == dns.RcodeNameError {
		return nil, err
	}
	return records, updateError(reply)
}

func (p *rfc2136) update(ctx context.Context, change dnsprovider.Change) error {
	name := dns.Fqdn(change.Name)
	msg := new(dns.Msg).SetUpdate(dns.Fqdn(p.cfg.Zone))
	alias := []dns.RR{&dns.CNAME{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeCNAME}}}
	if change.ReplaceAlias {
		msg.RemoveRRset(alias)
	} else if len(change.Add) > 0 { // otherwise the server would ignore the new records and report success
		msg.RRsetNotUsed(alias)
	}

	for i, value := range slices.Concat(change.Add, change.Remove) {
		rr, err := dns.NewRR(fmt.Sprintf("%s %d IN %s %s", name, seconds(change.TTL), change.Type, recordData(change.Type, value)))
		if err != nil {
			return err
		}
		// An update is atomic. New values are removed first, because Knot does not change the TTL of
		// a record that exists.
		msg.Remove([]dns.RR{dns.Copy(rr)})
		if i < len(change.Add) {
			msg.Insert([]dns.RR{rr})
		}
	}

	denied := p.send(ctx, msg)
	if !errors.Is(denied, dnsprovider.ErrUnauthorized) {
		return denied
	}

	// Servers use the same codes whether the key may update no name or only other names. In the
	// second case, they accept an update without changes.
	if err := p.send(ctx, new(dns.Msg).SetUpdate(dns.Fqdn(p.cfg.Zone))); err != nil {
		return err
	}
	return refused("the name server does not allow the key to change these records")
}

// send sends an update over a connection of its own, because a server may close it after a refusal.
func (p *rfc2136) send(ctx context.Context, msg *dns.Msg) error {
	s, err := p.connect(ctx)
	if err != nil {
		return err
	}
	defer s.close()
	reply, err := s.exchange(msg)
	if err != nil {
		return err
	}
	return updateError(reply)
}

func updateError(reply *dns.Msg) error {
	switch reply.Rcode {
	case dns.RcodeSuccess:
		return nil
	case dns.RcodeYXRrset:
		return errAlias
	case dns.RcodeRefused, dns.RcodeNotAuth:
		return unauthorized("the name server does not allow the key to make this update")
	}
	return rcodeError(reply)
}

func rcodeError(reply *dns.Msg) error {
	return fmt.Errorf("the name server answered %s", cmp.Or(dns.RcodeToString[reply.Rcode], "with an unknown code"))
}

// A session is a connection to the name server.
type session struct {
	ctx                    context.Context
	conn                   net.Conn
	close                  func()
	zone                   string
	key, algorithm, secret string
}

// connect opens a session and checks that the server has the zone. Servers use the same codes for
// an unknown zone and for a forbidden update.
func (p *rfc2136) connect(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	conn, err := p.cfg.Dial(ctx, "tcp", p.cfg.NameServer())
	if err != nil {
		cancel()
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	s := &session{
		ctx: ctx, conn: conn, close: cancel, zone: dns.Fqdn(p.cfg.Zone), key: dns.CanonicalName(p.cfg.KeyName),
		algorithm: dns.Fqdn(cmp.Or(p.cfg.KeyAlgorithm, dnsprovider.DefaultKeyAlgorithm)), secret: p.cfg.Token,
	}
	reply, err := s.query(s.zone, dns.TypeSOA)
	switch {
	case err != nil:
	case reply.Rcode == dns.RcodeServerFailure:
		err = rcodeError(reply)
	case !reply.Authoritative || !hasRecord(reply.Answer, s.zone, dns.TypeSOA):
		err = noZone(reply)
	default:
		return s, nil
	}
	cancel()
	return nil, err
}

func hasRecord(section []dns.RR, name string, typ uint16) bool {
	return slices.ContainsFunc(section, func(rr dns.RR) bool {
		return rr.Header().Rrtype == typ && strings.EqualFold(rr.Header().Name, name)
	})
}

// noZone returns dnsprovider.ErrNoZone, with the zone that contains the name if the reply has it.
func noZone(reply *dns.Msg) error {
	for _, rr := range reply.Ns {
		if h := rr.Header(); h.Rrtype == dns.TypeSOA && len(reply.Answer) == 0 {
			return fmt.Errorf("%w; the name is part of zone %s", dnsprovider.ErrNoZone, strings.TrimSuffix(h.Name, "."))
		}
	}
	return dnsprovider.ErrNoZone
}

// checkUndelegated returns an error if a name is the top of a child zone. The name's parent must be
// in the session's zone. A server that has both zones answers from the child, but applies updates
// to the parent.
func (s *session) checkUndelegated(name string) error {
	fqdn := dns.Fqdn(name)
	delegated := &dnsprovider.DelegatedError{Zone: name}

	reply, err := s.query(fqdn, dns.TypeSOA)
	switch {
	case errors.Is(err, dnsprovider.ErrUnauthorized): // the session's zone has accepted the key
		return delegated
	case err != nil:
		return err
	case hasRecord(reply.Answer, fqdn, dns.TypeCNAME): // the rest of the reply is about its target
		return nil
	case reply.Rcode != dns.RcodeSuccess && reply.Rcode != dns.RcodeNameError:
		return refused(rcodeError(reply).Error() + " to a query for " + name)
	case !reply.Authoritative, hasRecord(reply.Answer, fqdn, dns.TypeSOA):
		return delegated
	}
	return nil
}

func (s *session) query(name string, typ uint16) (*dns.Msg, error) {
	msg := new(dns.Msg).SetQuestion(name, typ)
	msg.RecursionDesired = false
	return s.exchange(msg)
}

// exchange sends a signed message. It returns the reply if that is authentic or reports an error.
func (s *session) exchange(msg *dns.Msg) (*dns.Msg, error) {
	// A dns.Conn includes the previous message's signature in the next one, so it cannot be reused.
	conn := &dns.Conn{Conn: s.conn, TsigSecret: map[string]string{s.key: s.secret}}
	if err := conn.WriteMsg(msg.SetTsig(s.key, s.algorithm, tsigFudge, time.Now().Unix())); err != nil {
		return nil, cmp.Or(s.ctx.Err(), err)
	}
	reply, err := conn.ReadMsg()
	if reply == nil {
		return nil, fmt.Errorf("no answer from the name server: %w", cmp.Or(s.ctx.Err(), err))
	}
	switch tsig := reply.IsTsig(); {
	case tsig != nil && tsig.Error == dns.RcodeBadTime:
		return nil, errors.New("the clocks of the name server and of this node differ by more than 5 minutes")
	case tsig != nil && tsig.Error == dns.RcodeBadKey:
		return nil, unauthorized("the name server does not accept a key of this name and algorithm for the request (BADKEY)")
	case tsig != nil && tsig.Error != dns.RcodeSuccess:
		return nil, unauthorized("the TSIG secret is wrong (" + dns.RcodeToString[int(tsig.Error)] + ")")
	case reply.Rcode == dns.RcodeNotAuth || reply.Rcode == dns.RcodeRefused || reply.Rcode == dns.RcodeServerFailure:
		return reply, nil // servers do not always sign these
	case err != nil:
		return nil, fmt.Errorf("invalid answer from the name server: %w", err)
	case tsig == nil || reply.Id != msg.Id:
		return nil, errors.New("the name server did not sign its answer")
	}
	return reply, nil
}

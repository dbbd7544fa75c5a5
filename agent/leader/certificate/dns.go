package certificate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/leader/certificate/acmeclient"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/ingress"
)

const (
	maxAliases = 8 // CNAME records that are followed
	maxRecords = 8 // records in a status
	recordTTL  = time.Minute
)

// DNSConfig holds the dependencies of DNS challenges. They are used only if a DNSZone exists.
type DNSConfig struct {
	Resolver Resolver
	// Dial connects to providers and to authoritative name servers. It defaults to outward.Dial.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	Open func(dnsprovider.Config) (dnsprovider.Provider, error) // defaults to providers.New
}

// A Resolver is the node's recursive resolver. It is implemented by *net.Resolver.
type Resolver interface {
	LookupCNAME(ctx context.Context, name string) (string, error)
	LookupNS(ctx context.Context, name string) ([]*net.NS, error)
	LookupNetIP(ctx context.Context, network, name string) ([]netip.Addr, error)
}

// A dnsChallenge is the place where a host's challenge is answered.
type dnsChallenge struct {
	name     string
	zone     *dnszone.DNSZone
	provider dnsprovider.Provider
	// unconfirmed lists the name servers that did not serve the record when validation started.
	unconfirmed string
}

// A noZoneError means that no zone can answer a host's challenge.
type noZoneError struct{ text string }

func (e *noZoneError) Error() string { return e.text }

// A zoneError is a failure of a zone's provider.
type zoneError struct {
	zone string
	err  error
}

// Error omits the provider's address, which only administrators may see.
func (e *zoneError) Error() string {
	cause := e.err.Error()
	if errors.Is(e.err, dnsprovider.ErrRefused) { // a test of the zone would pass
		return fmt.Sprintf("zone %s: %s; an administrator must allow the zone's token to change that name", e.zone, cause)
	}
	if errors.As(e.err, new(*url.Error)) || errors.As(e.err, new(*net.OpError)) {
		cause = "the provider cannot be reached"
	}
	return fmt.Sprintf(`zone %[1]s: %[2]s; an administrator can check it with "skein dns test %[1]s"`, e.zone, cause)
}

func (e *zoneError) Unwrap() error { return e.err }

func challengeName(host string) string { return "_acme-challenge." + strings.TrimPrefix(host, "*.") }

// noZone returns the error for a wildcard whose challenge name is in no usable zone.
func (w *worker) noZone(t target) error { return w.noZoneAt(t, challengeName(w.host)) }

// noZoneAt is like noZone for name, which is the challenge name or the target of its CNAME record.
func (w *worker) noZoneAt(t target, name string) error {
	z, _ := zones.For(w.Store, name, t.access.namespace)
	cause := fmt.Sprintf(`an administrator can add the zone of %s with "skein dns add"`, strings.TrimPrefix(name, "_acme-challenge."))
	switch {
	case z == nil:
	case z.Spec.Deleting:
		cause = "zone " + z.Name + " is being removed"
	case t.access.namespace == "":
		cause = "zone " + z.Name + " cannot be used, because another namespace owns this host or one that it matches"
	default:
		cause = fmt.Sprintf(`namespace %s may not use zone %s; an administrator can allow it with "skein dns set %[2]s --namespaces"`,
			t.access.namespace, z.Name)
	}
	if name != challengeName(w.host) {
		cause = challengeName(w.host) + " is an alias of " + name + "; " + cause
	}
	return &noZoneError{"a wildcard certificate requires DNS validation; " + cause + "; otherwise put your own certificate in a Secret " +
		"and name it in the Ingress's tls.secretName, or use the local CA with the annotation " + ingress.AnnotationTLS + ": local"}
}

func (m *Manager) openZone(z *dnszone.DNSZone) (dnsprovider.Provider, error) {
	cfg, err := zones.Config(m.Store, m.Sealer, z)
	if err != nil {
		return nil, err
	}
	cfg.Dial = m.cfg.DNS.Dial
	return m.cfg.DNS.Open(cfg)
}

// locate follows the CNAME records from the host's challenge name to the name that the CA will
// read. In the namespace's zones it asks the provider, because the node's resolver may have an
// outdated answer or a different view. It also verifies the token before an order is placed.
func (w *worker) locate(ctx context.Context, t target) (*dnsChallenge, error) {
	if t.access.zones == "" {
		return nil, w.noZone(t)
	}
	name := challengeName(w.host)
	for range maxAliases {
		z, _ := zones.For(w.Store, name, t.access.namespace)
		if !usable(z, t.access.namespace) {
			next, err := w.lookupAlias(ctx, name, w.noZoneAt(t, name))
			if err != nil {
				return nil, err
			}
			name = next
			continue
		}
		provider, err := w.openZone(z)
		if err != nil {
			return nil, &zoneError{z.Name, err}
		}
		sets, err := provider.Get(ctx, name)
		if child, ok := errors.AsType[*dnsprovider.DelegatedError](err); ok {
			text := fmt.Sprintf(`%s is delegated to zone %s; an administrator can add that zone with "skein dns add"`, name, child.Zone)
			if name, err = w.lookupAlias(ctx, name, &noZoneError{text}); err != nil {
				return nil, err
			}
			continue
		}
		if err != nil {
			return nil, &zoneError{z.Name, err}
		}
		i := slices.IndexFunc(sets, func(s dnsprovider.RecordSet) bool { return s.Type == dnsprovider.CNAME })
		if i < 0 {
			return &dnsChallenge{name: name, zone: z, provider: provider}, nil
		}
		name = sets[i].Values[0]
	}
	return nil, &noZoneError{"the CNAME records from " + challengeName(w.host) + " form a loop or too long a chain"}
}

// lookupAlias returns the target of the CNAME record of a name that is in no usable zone. Its error
// is or wraps noZone.
func (w *worker) lookupAlias(ctx context.Context, name string, noZone error) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()

	next, err := w.cfg.DNS.Resolver.LookupCNAME(ctx, name+".")
	if dnsErr, ok := errors.AsType[*net.DNSError](err); err != nil && (!ok || !dnsErr.IsNotFound) {
		return "", fmt.Errorf("the leader cannot look up a CNAME record for %s, and %w", name, noZone)
	}

	next = strings.ToLower(strings.TrimSuffix(next, "."))
	if next == "" || next == name {
		return "", noZone
	}
	return next, nil
}

// orderThroughDNS places one order with a DNS challenge. The next sync removes its record.
func (w *worker) orderThroughDNS(ctx context.Context, t target) error {
	challenge, err := w.locate(ctx, t)
	if err != nil {
		return err
	}
	err = w.order(ctx, t, acmeclient.DNS01, challenge)
	if err != nil && challenge.unconfirmed != "" {
		return fmt.Errorf("%w; the leader did not see the record at %s either", err, challenge.unconfirmed)
	}
	return err
}

// publish adds the record of a challenge and waits for the zone's name servers.
func (w *worker) publish(ctx context.Context, challenge *dnsChallenge, value string) error {
	record := ingress.ChallengeRecord{Zone: challenge.zone.Name, Name: challenge.name, Value: value}
	if _, _, err := w.update(ctx, nil, func(c *ingress.TLSCertificate) {
		s := &c.Status
		s.Records = append(slices.DeleteFunc(s.Records, func(r ingress.ChallengeRecord) bool { return sameRecord(r, record) }), record)
		s.Records = s.Records[max(0, len(s.Records)-maxRecords):]
		s.Waiting = "the provider of zone " + record.Zone + " to add " + record.Name
	}); err != nil {
		return err
	}
	change := dnsprovider.Change{Name: record.Name, Type: dnsprovider.TXT, TTL: recordTTL, Add: []string{value}}
	if err := challenge.provider.Update(ctx, change); err != nil {
		return &zoneError{record.Zone, err}
	}
	var err error
	if challenge.unconfirmed, err = w.awaitNameServers(ctx, record); err != nil {
		return err
	}
	if challenge.zone.Spec.Provider != dnsprovider.RFC2136 && !sleep(ctx, anycastDelay) {
		return ctx.Err()
	}
	_, err = w.setStage(ctx, ingress.OrderValidating, nil)
	return err
}

func sameRecord(a, b ingress.ChallengeRecord) bool { return a.Name == b.Name && a.Value == b.Value }

// cleanupState schedules the retries of removeRecords.
type cleanupState struct {
	failures int
	next     time.Time
	access   access // at the last failure
}

// delay returns the time until the next retry, which is at most maxDelay.
func (s *cleanupState) delay() time.Duration {
	if s.failures == 0 {
		return maxDelay
	}
	return time.Until(s.next)
}

// removeRecords removes the records of earlier orders, including those of earlier leaders. A
// failure of the provider is recorded in the status, and does not prevent the next order.
func (w *worker) removeRecords(ctx context.Context, t target) error {
	c, _, err := w.read()
	if err != nil {
		return err
	}
	fresh := slices.ContainsFunc(c.Status.Records, func(r ingress.ChallengeRecord) bool { return r.Error == "" })
	if len(c.Status.Records) > 0 && !fresh && w.cleanup.failures > 0 && w.cleanup.delay() > 0 && w.cleanup.access == t.access {
		return nil
	}
	var left []ingress.ChallengeRecord
	delay := min(time.Minute<<min(w.cleanup.failures, 6), time.Hour)
	for _, r := range c.Status.Records {
		if err := w.removeRecord(ctx, r); err != nil {
			if limit, ok := errors.AsType[*dnsprovider.RateLimitError](err); ok {
				delay = max(delay, limit.RetryAfter)
			}
			r.Error = clip(&zoneError{r.Zone, err})
			left = append(left, r)
		}
	}
	if len(left) == 0 {
		w.cleanup = cleanupState{}
	} else {
		w.cleanup = cleanupState{w.cleanup.failures + 1, time.Now().Add(delay), t.access}
	}
	if len(c.Status.Records) == 0 || ctx.Err() != nil {
		return ctx.Err()
	}
	_, _, err = w.update(ctx, nil, func(c *ingress.TLSCertificate) { c.Status.Records = left })
	return err
}

func (w *worker) removeRecord(ctx context.Context, r ingress.ChallengeRecord) error {
	z := zones.Get(w.Store, r.Zone)
	if z == nil {
		w.Log.Warn("cannot remove the record of a DNS challenge, because its zone was removed", "zone", r.Zone, "name", r.Name)
		return nil
	}
	provider, err := w.openZone(z)
	if err != nil {
		return err
	}

	err = provider.Update(ctx, dnsprovider.Change{Name: r.Name, Type: dnsprovider.TXT, Remove: []string{r.Value}})
	if !errors.Is(err, dnsprovider.ErrRefused) {
		return err
	}

	// The provider has probably refused to add the record too.
	sets, readErr := provider.Get(ctx, r.Name)
	if readErr != nil || slices.ContainsFunc(sets, func(s dnsprovider.RecordSet) bool { return slices.Contains(s.Values, r.Value) }) {
		return err
	}
	return nil
}

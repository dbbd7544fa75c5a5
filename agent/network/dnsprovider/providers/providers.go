// Package providers implements dnsprovider.Provider for Cloudflare, Hetzner and RFC 2136. It is
// separate so that packages that only validate settings do not link the clients.
package providers

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/internal/network/outward"
)

const (
	// requestTimeout limits one request. callTimeout limits a call, which may consist of several
	// requests and of waiting for the provider to complete them.
	requestTimeout = 15 * time.Second
	callTimeout    = 2 * time.Minute
)

// New validates cfg and returns its Provider. It does not contact the provider. A Provider needs no
// closing, and saves requests if it is reused.
func New(cfg dnsprovider.Config) (dnsprovider.Provider, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	cfg.Token = strings.TrimSpace(cfg.Token)
	if cfg.Dial == nil {
		cfg.Dial = outward.Dial
	}
	p := &provider{cfg: cfg}
	switch cfg.Type {
	case dnsprovider.Cloudflare:
		p.backend = withDelegations(newCloudflare(cfg), cfg.Zone)
	case dnsprovider.Hetzner:
		p.backend = withDelegations(newHetzner(cfg), cfg.Zone)
	default:
		p.backend = &rfc2136{cfg}
	}
	return p, nil
}

// A backend speaks one provider's protocol. Its arguments are already checked.
type backend interface {
	// get returns the records of a name in any order. It may include other types.
	get(ctx context.Context, name string) ([]record, error)
	update(ctx context.Context, change dnsprovider.Change) error
}

// A record is one value of a record set.
type record struct {
	typ   dnsprovider.Type
	ttl   time.Duration
	value string
}

// newRecord converts data, which is in the syntax of zone files, to the form of RecordSet.Values.
func newRecord(typ string, ttl int, data string) record {
	r := record{dnsprovider.Type(typ), time.Duration(ttl) * time.Second, data}
	if r.typ == dnsprovider.TXT {
		r.value = unquoteTXT(data)
	} else if ip, err := netip.ParseAddr(data); err == nil {
		r.value = ip.String()
	} else {
		r.value = strings.ToLower(strings.TrimSuffix(data, "."))
	}
	return r
}

// recordData is the inverse of newRecord for the types that can be changed.
func recordData(typ dnsprovider.Type, value string) string {
	if typ == dnsprovider.TXT {
		return quoteTXT(value)
	}
	return value
}

// A provider adds what all backends share: checks, a deadline, and errors without the token.
type provider struct {
	cfg     dnsprovider.Config
	backend backend
}

func (p *provider) Get(ctx context.Context, name string) ([]dnsprovider.RecordSet, error) {
	if err := dnsprovider.CheckName(p.cfg.Zone, name); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	records, err := p.backend.get(ctx, name)
	if err != nil {
		return nil, p.redact(fmt.Errorf("read the records of %s: %w", name, err))
	}
	var sets []dnsprovider.RecordSet
	for _, typ := range []dnsprovider.Type{dnsprovider.A, dnsprovider.AAAA, dnsprovider.CNAME, dnsprovider.TXT} {
		set := dnsprovider.RecordSet{Type: typ}
		for _, r := range records {
			if r.typ == typ {
				set.TTL = max(set.TTL, r.ttl)
				set.Values = append(set.Values, r.value)
			}
		}

		set.Values = distinct(set.Values)
		if len(set.Values) > 0 {
			sets = append(sets, set)
		}
	}
	return sets, nil
}

func (p *provider) Update(ctx context.Context, change dnsprovider.Change) error {
	if err := change.Check(p.cfg.Zone); err != nil {
		return err
	}
	change.Add = slices.DeleteFunc(distinct(change.Add), func(v string) bool { return slices.Contains(change.Remove, v) })
	change.Remove = distinct(change.Remove)
	change.TTL = max(change.TTL, dnsprovider.MinTTL(p.cfg.Type))
	if len(change.Add)+len(change.Remove) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := p.backend.update(ctx, change); err != nil {
		return p.redact(fmt.Errorf("change the %s records of %s: %w", change.Type, change.Name, err))
	}
	return nil
}

func distinct(values []string) []string { return slices.Compact(slices.Sorted(slices.Values(values))) }

func seconds(d time.Duration) int { return int(d / time.Second) }

// redact removes the token from an error, because a server may quote the request.
func (p *provider) redact(err error) error {
	return &redactedError{strings.ReplaceAll(err.Error(), p.cfg.Token, "[token]"), err}
}

type redactedError struct {
	text  string
	cause error
}

func (e *redactedError) Error() string { return e.text }
func (e *redactedError) Unwrap() error { return e.cause }

var errAlias = refused("the name has a CNAME record")

// refused returns dnsprovider.ErrRefused with the provider's reason.
func refused(reason string) error { return fmt.Errorf("%w: %s", dnsprovider.ErrRefused, reason) }

// unauthorized returns dnsprovider.ErrUnauthorized with the provider's reason.
func unauthorized(reason string) error {
	return fmt.Errorf("%w: %s", dnsprovider.ErrUnauthorized, cmp.Or(reason, "no reason given"))
}

package dnszones

import (
	"context"
	"errors"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/internal/delivery"
	"github.com/skein-dev/skein/internal/dnsprovider"
	"github.com/skein-dev/skein/internal/dnsprovider/providers"
)

const (
	verifyTimeout  = 40 * time.Second
	cleanupTimeout = 20 * time.Second
)

// verify creates, reads and deletes a TXT record.
func (s *Server) verify(ctx context.Context, z *dnszone.DNSZone, settings dnsprovider.Config) error {
	settings.Dial = s.Cfg.DialOutward
	p, err := providers.New(settings)
	if err != nil {
		return err
	}
	name := "_skein-test." + z.Name
	value := []string{"skein-test=" + s.Cfg.UID()}
	if z.Spec.CertificatesOnly { // the key may be limited to such names
		name = "_acme-challenge." + z.Name
	}
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	if err := p.Update(ctx, dnsprovider.Change{Name: name, Type: dnsprovider.TXT, TTL: z.Spec.TTL.Duration, Add: value}); err != nil {
		return err
	}
	sets, err := p.Get(ctx, name)
	if err == nil && !slices.ContainsFunc(sets, func(set dnsprovider.RecordSet) bool { return slices.Contains(set.Values, value[0]) }) {
		err = errors.New("the provider accepted a record for " + name + ", but does not return it")
	}
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	return errors.Join(err, p.Update(cleanup, dnsprovider.Change{Name: name, Type: dnsprovider.TXT, Remove: value}))
}

// unusable returns the error for a failure of verify.
func (s *Server) unusable(z *dnszone.DNSZone, err error, hint, suffix string) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint,
		"node %s cannot write to DNS zone %s: %s%s", s.Cfg.Name, z.Name, delivery.Line(err.Error(), 500), suffix)
}

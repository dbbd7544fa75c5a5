package dnszones

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/dnsprovider/providers"
	"github.com/skein-dev/skein/agent/object/dnszone"
)

const (
	verifyTimeout  = 40 * time.Second
	cleanupTimeout = 20 * time.Second
)

// maxTestNames limits the names at which verify tries to write.
const maxTestNames = 4

func (s *Server) open(settings dnsprovider.Config) (dnsprovider.Provider, error) {
	settings.Dial = s.Cfg.DialOutward
	return providers.New(settings)
}

// testNames returns the names at which a test record may be written. A key may be limited to a
// subtree, so they include names below the zone's hosts. Those hosts have records already: a record
// below any other host would hide that host from a wildcard.
func testNames(z *dnszone.DNSZone) []string {
	if z.Spec.CertificatesOnly { // the key may be limited to such names
		return []string{"_acme-challenge." + z.Name}
	}

	names := []string{"_skein-test." + z.Name}
	for _, n := range z.Status.Names {
		name := "_skein-test." + strings.TrimPrefix(n.Name, "*.")
		if len(n.Addresses) > 0 && !slices.Contains(names, name) && dnsprovider.CheckName(z.Name, name) == nil {
			names = append(names, name)
		}
	}
	return names[:min(len(names), maxTestNames)]
}

// verify checks that the provider accepts a token for a zone. It returns a warning, but no error, if
// the token may change only other names than those of the test records.
func (s *Server) verify(ctx context.Context, z *dnszone.DNSZone, settings dnsprovider.Config) (warning string, _ error) {
	p, err := s.open(settings)
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	names := testNames(z)
	for _, name := range names {
		change := dnsprovider.Change{Name: name, Type: dnsprovider.TXT, TTL: z.Spec.TTL.Duration, Add: []string{"skein-test=" + s.Cfg.UID()}}
		switch err := p.Update(ctx, change); {
		case errors.Is(err, dnsprovider.ErrRefused):
			continue
		case err != nil:
			return "", err
		}

		if err := readAndDelete(ctx, p, name, change.Add); !errors.As(err, new(*dnsprovider.DelegatedError)) {
			return "", err
		}
	}
	return fmt.Sprintf(`the token may not write a test record at %s; if it is limited to some names, "skein status" reports each host that it may not change`,
		strings.Join(names, " or ")), nil
}

// readAndDelete checks that a test record exists, and deletes it.
func readAndDelete(ctx context.Context, p dnsprovider.Provider, name string, value []string) error {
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

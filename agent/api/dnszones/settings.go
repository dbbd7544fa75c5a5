package dnszones

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/network/idn"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	maxZones      = 100
	maxNamespaces = 1000
	maxEndpoint   = 2000
)

// secretName returns the name of a zone's Secret. A zone's own name may be too long for that.
func secretName(zone string) string {
	sum := sha256.Sum256([]byte(zone))
	return "skein-dns-" + hex.EncodeToString(sum[:8])
}

// apply validates the settings of a request and copies them to a zone.
func apply(z *dnszone.DNSZone, set *skeinv1.ZoneSettings) (err error) {
	spec := &z.Spec
	if set == nil {
		set = &skeinv1.ZoneSettings{}
	}
	if len(set.GetNamespaces()) > maxNamespaces {
		return backend.BadRequest("a zone can list at most %d namespaces", maxNamespaces)
	}
	if len(set.GetNamespaces()) > 0 {
		spec.Namespaces = slices.Compact(slices.Sorted(slices.Values(set.GetNamespaces())))
	}
	for _, name := range spec.Namespaces {
		if name != dnszone.AllNamespaces && len(validation.IsDNS1123Label(name)) > 0 {
			return backend.BadRequest("invalid namespace %.80q", name)
		}
	}
	if set.TtlSeconds != nil {
		spec.TTL.Duration = time.Duration(min(max(set.GetTtlSeconds(), 0), 1<<30)) * time.Second
	}
	if least := dnsprovider.MinTTL(spec.Provider); spec.TTL.Duration < least || spec.TTL.Duration > zones.MaxTTL {
		return backend.BadRequest("the TTL must be between %.0f and %.0f seconds for %s", least.Seconds(), zones.MaxTTL.Seconds(), spec.Provider)
	}
	spec.CertificatesOnly = *cmp.Or(set.CertificatesOnly, &spec.CertificatesOnly)
	spec.Private = *cmp.Or(set.Private, &spec.Private)
	if set.ApiName != nil {
		if spec.APIName, err = idn.ToASCII(set.GetApiName()); err != nil {
			return backend.BadRequest("%v", err)
		}
	}
	switch {
	case spec.APIName == "":
	case len(validation.IsDNS1123Subdomain(spec.APIName)) > 0 || dnsprovider.CheckName(z.Name, spec.APIName) != nil:
		return backend.BadRequest("invalid API name %.80q: use a name in the zone, such as cluster.%s", spec.APIName, z.Name)
	case spec.CertificatesOnly:
		return backend.BadRequest("a zone that is only used for certificates cannot have an API name")
	}
	return nil
}

// dropped returns the names that have records and that a changed zone no longer plans.
func (s *Server) dropped(z *dnszone.DNSZone) (names []string) {
	plan := zones.NewPlan(s.Cfg.Consensus.Store(), z, s.Cfg.Now())
	for _, n := range z.Status.Names {
		if _, planned := plan.Names[n.Name]; !planned && len(n.Addresses) > 0 {
			names = append(names, n.Name)
		}
	}
	return names
}

// UpdateZone implements DNSService.
func (s *Server) UpdateZone(ctx context.Context, req *skeinv1.UpdateZoneRequest) (*skeinv1.UpdateZoneResponse, error) {
	z, err := s.zone(req.GetName())
	if err != nil {
		return nil, err
	}
	out := &skeinv1.UpdateZoneResponse{}
	z, err = s.request(ctx, z.Name, func(z *dnszone.DNSZone) error {
		err := apply(z, req.GetSettings())
		out.Deleted = s.dropped(z)
		return err
	})
	out.Zone = s.info(z)
	return out, err
}

// AddZone stores a zone and its Secret in one transaction.
func (s *Server) AddZone(ctx context.Context, req *skeinv1.AddZoneRequest) (*skeinv1.AddZoneResponse, error) {
	name, err := idn.ToASCII(req.GetName())
	switch {
	case err != nil:
		return nil, backend.BadRequest("%v", err)
	case len(validation.IsDNS1123Subdomain(name)) > 0:
		return nil, backend.BadRequest("invalid zone %.80q: use a domain name such as example.com", req.GetName())
	case len(req.GetEndpoint()+req.GetProvider()+req.GetKeyName()+req.GetKeyAlgorithm()) > maxEndpoint:
		return nil, backend.BadRequest("the provider's settings are longer than %d bytes", maxEndpoint)
	case s.Cfg.Sealer == nil:
		return nil, store.ErrNoSealer
	}
	z, err := s.newZone(name, req, zones.Get(s.Cfg.Consensus.Store(), name))
	if err != nil {
		return nil, err
	}
	token := strings.TrimSpace(req.GetToken())
	if err := zones.ConfigWith(z, token).Validate(); err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	warning, err := s.verify(ctx, z, zones.ConfigWith(z, token))
	if err != nil {
		return nil, s.unusable(z, err, "check the zone's name, and that the token may edit its records", "; nothing was changed")
	}
	out := &skeinv1.AddZoneResponse{}
	edit := func(live object.Object) (_ object.Object, err error) {
		old, exists := live.(*dnszone.DNSZone)
		if z, err = s.newZone(name, req, old); err == nil {
			out.Replaced = exists
			out.Deleted = s.dropped(z)
		}
		return z, err
	}
	putToken := func(*store.Result) ([]*logv1.Op, error) {
		return s.PutSystemSecret(secretName(name), map[string][]byte{zones.KeyToken: []byte(token)})
	}
	if _, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{}, store.Change{Key: zones.Key(name), Edit: edit, Also: putToken}); err != nil {
		return nil, err
	}
	out.Zone = s.info(s.await(ctx, name, z.Spec.Revision))
	addWarning(out.GetZone(), warning)
	return out, nil
}

// newZone returns the zone that a request describes. old is the stored zone, or nil; it is modified.
// A replacement keeps the settings that the request omits, and always brings its own token.
func (s *Server) newZone(name string, req *skeinv1.AddZoneRequest, old *dnszone.DNSZone) (*dnszone.DNSZone, error) {
	z := old
	switch {
	case old != nil && !req.GetReplace():
		return nil, backend.Errorf(connect.CodeAlreadyExists, backend.ExitFailed, `replace its token with --replace, or change it with "skein dns set"`, "DNS zone %s already exists", name)
	case old != nil:
	case len(s.Cfg.Consensus.Store().List(dnszone.KindName, "", "")) >= maxZones:
		return nil, backend.BadRequest("a cluster can have at most %d DNS zones", maxZones)
	case req.GetProvider() == "":
		return nil, backend.BadRequest("a new zone requires --provider: %s", strings.Join(dnsprovider.Types(), ", "))
	default:
		z = &dnszone.DNSZone{ObjectMeta: s.NewMeta("", name), Spec: dnszone.Spec{
			Namespaces: []string{cmp.Or(req.GetDefaultNamespace(), metav1.NamespaceDefault)}, TTL: metav1.Duration{Duration: zones.DefaultTTL},
		}}
	}
	spec := &z.Spec
	if req.GetProvider() != "" && req.GetProvider() != spec.Provider {
		spec.Provider = req.GetProvider()
		spec.Endpoint = ""
		spec.KeyName = ""
		spec.KeyAlgorithm = ""
		spec.TTL.Duration = max(spec.TTL.Duration, dnsprovider.MinTTL(spec.Provider))
	}
	spec.Endpoint = cmp.Or(req.GetEndpoint(), spec.Endpoint)
	spec.KeyName = cmp.Or(req.GetKeyName(), spec.KeyName)
	spec.KeyAlgorithm = cmp.Or(req.GetKeyAlgorithm(), spec.KeyAlgorithm)
	spec.Secret = secretName(name)
	revise(z)
	if err := zones.ConfigWith(z, "").ValidateSettings(); err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	return z, apply(z, req.GetSettings())
}

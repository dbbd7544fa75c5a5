// Package dnszones serves DNSService, which manages DNSZones and their tokens. The leader's package
// dnsrecords writes the records.
package dnszones

import (
	"context"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/idn"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// leaderTimeout limits how long a call waits for the leader to change the records.
const leaderTimeout = 8 * time.Second

// Server implements DNSService.
type Server struct {
	*backend.Server
	skeinv1connect.UnimplementedDNSServiceHandler
}

// New returns a Server.
func New(b *backend.Server) *Server { return &Server{Server: b} }

// Register registers DNSService.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterDNSServiceHandler(server, s)
}

func notFound(name string) error {
	return backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list the zones with "skein dns ls"`, "DNS zone %.80q not found", name)
}

func (s *Server) zone(name string) (*dnszone.DNSZone, error) {
	ascii, err := idn.ToASCII(name)
	if err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	if z := zones.Get(s.Cfg.Consensus.Store(), ascii); z != nil {
		return z, nil
	}
	return nil, notFound(name)
}

// request edits a zone and has the leader check all its names. It returns the zone as it is after
// that check, after an error of the provider, or after leaderTimeout. The result is nil if the zone
// has been deleted.
func (s *Server) request(ctx context.Context, name string, edit func(*dnszone.DNSZone) error) (*dnszone.DNSZone, error) {
	var revision int64
	_, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{}, store.Change{Key: zones.Key(name), Edit: func(live object.Object) (object.Object, error) {
		z, exists := live.(*dnszone.DNSZone)
		if !exists {
			return nil, notFound(name)
		}
		revision = revise(z)
		return z, edit(z)
	}})
	if err != nil {
		return nil, err
	}
	return s.await(ctx, name, revision), nil
}

// revise starts a new revision of a zone, and returns it.
func revise(z *dnszone.DNSZone) int64 {
	z.Spec.Revision++
	z.Status.Error = ""
	z.Status.Rejected = false
	return z.Spec.Revision
}

func (s *Server) await(ctx context.Context, name string, revision int64) *dnszone.DNSZone {
	stored := s.Cfg.Consensus.Store()
	watch := stored.Changed(state.Selector{Kind: dnszone.KindName})
	defer watch.Close()
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for {
		z := zones.Get(stored, name)
		if z == nil || z.Status.Revision >= revision || z.Status.Error != "" || ctx.Err() != nil {
			return z
		}
		select {
		case <-watch.C():
		case <-ctx.Done():
		}
	}
}

// info describes a zone. It returns nil for nil.
func (s *Server) info(z *dnszone.DNSZone) *skeinv1.ZoneInfo {
	if z == nil {
		return nil
	}
	spec := &z.Spec
	plan := zones.NewPlan(s.Cfg.Consensus.Store(), z, s.Cfg.Now())
	out := &skeinv1.ZoneInfo{
		Name: z.Name, Provider: spec.Provider, Endpoint: spec.Endpoint, Paused: spec.Paused, Deleting: spec.Deleting, Error: z.Status.Error,
		Warnings: plan.AllWarnings(z),
		Settings: &skeinv1.ZoneSettings{
			Namespaces: spec.Namespaces, TtlSeconds: new(int64(spec.TTL.Seconds())), CertificatesOnly: &spec.CertificatesOnly, Private: &spec.Private, ApiName: &spec.APIName,
		},
	}
	for _, r := range plan.Reports(z) {
		record := &skeinv1.ZoneRecord{Name: r.Name, Addresses: r.Addresses, Pending: r.Pending, Problem: r.Problem, Hint: r.Hint}
		if n := zones.Stored(z, r.Name); n != nil && n.Conflict == dnszone.Failed && r.Failing {
			record.Problem = n.Detail
			if !n.Refused {
				record.Hint = ""
			}
		}
		out.Records = append(out.Records, record)
	}
	for _, r := range spec.Replaced {
		out.Replaced = append(out.Replaced, replacementInfo(r))
	}
	return out
}

// ListZones implements DNSService.
func (s *Server) ListZones(context.Context, *skeinv1.ListZonesRequest) (*skeinv1.ListZonesResponse, error) {
	out := &skeinv1.ListZonesResponse{}
	for _, z := range zones.List(s.Cfg.Consensus.Store()) {
		out.Zones = append(out.Zones, s.info(z))
	}
	return out, nil
}

// TestZone implements DNSService.
func (s *Server) TestZone(ctx context.Context, req *skeinv1.TestZoneRequest) (*skeinv1.TestZoneResponse, error) {
	z, err := s.zone(req.GetName())
	if err != nil {
		return nil, err
	}
	settings, err := zones.Config(s.Cfg.Consensus.Store(), s.Cfg.Sealer, z)
	var warning string
	if err == nil {
		warning, err = s.verify(ctx, z, settings)
	}
	if err != nil {
		// The leader would otherwise notice only at its next check. The test's error matters more.
		_, _ = s.request(ctx, z.Name, func(*dnszone.DNSZone) error { return nil })
		return nil, s.unusable(z, err, `correct the settings or the token with "skein dns add `+z.Name+` --replace"`, "")
	}
	z, err = s.request(ctx, z.Name, func(*dnszone.DNSZone) error { return nil })
	out := &skeinv1.TestZoneResponse{Zone: s.info(z), Refused: warning != ""}
	addWarning(out.GetZone(), warning)
	return out, err
}

// addWarning adds a warning, which may be empty, to a zone, which may be nil.
func addWarning(z *skeinv1.ZoneInfo, warning string) {
	if z != nil && warning != "" {
		z.Warnings = append(z.Warnings, warning)
	}
}

// TakeOverZone implements DNSService.
func (s *Server) TakeOverZone(ctx context.Context, req *skeinv1.TakeOverZoneRequest) (*skeinv1.TakeOverZoneResponse, error) {
	z, err := s.zone(req.GetName())
	if err != nil {
		return nil, err
	}
	z, err = s.request(ctx, z.Name, func(z *dnszone.DNSZone) error {
		z.Spec.Paused = false
		z.Spec.TakeOver = z.Spec.Revision
		return nil
	})
	return &skeinv1.TakeOverZoneResponse{Zone: s.info(z)}, err
}

// RemoveZone implements DNSService.
func (s *Server) RemoveZone(ctx context.Context, req *skeinv1.RemoveZoneRequest) (*skeinv1.RemoveZoneResponse, error) {
	z, err := s.zone(req.GetName())
	if err != nil {
		return nil, err
	}
	out := &skeinv1.RemoveZoneResponse{}
	for _, n := range z.Status.Names {
		if len(n.Addresses) > 0 {
			out.Names = append(out.Names, n.Name)
		}
	}
	if req.GetDeleteRecords() {
		z, err := s.request(ctx, z.Name, func(z *dnszone.DNSZone) error {
			z.Spec.Deleting = true
			return nil
		})
		if err != nil || z == nil {
			return out, err
		}
		reason := "the provider is slow"
		if i := slices.IndexFunc(z.Status.Names, func(n dnszone.Name) bool { return n.Refused }); i >= 0 {
			reason = z.Status.Names[i].Detail
		}
		if z.Status.Error != "" {
			reason = z.Status.Error
		}
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitPending,
			`the leader keeps trying; to remove the zone and leave its records, run "skein dns rm `+z.Name+`"`,
			"the records of DNS zone %s are not deleted yet: %s", z.Name, reason)
	}
	change := store.Deletion(object.KeyOf(z), store.DeleteOptions{Direct: true})
	change.Also = func(*store.Result) (ops []*logv1.Op, _ error) {
		if secret, ok := s.Cfg.Consensus.Store().Get(zones.SecretKey(z)); ok {
			ops = append(ops, object.Remove(secret, s.Cfg.Now()))
		}
		return ops, nil
	}
	_, err = s.Store.Change(ctx, s.Writer(ctx), store.Options{}, change)
	return out, err
}

package dnszones

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/network/idn"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	maxReplaced    = 100 // entries in a zone's Spec.Replaced
	replaceTimeout = 40 * time.Second
)

// ReplaceRecords implements DNSService. It stores the name's records in the zone, and marks the name.
// The leader then changes the addresses, as for any name that the cluster owns.
func (s *Server) ReplaceRecords(ctx context.Context, req *skeinv1.ReplaceRecordsRequest) (*skeinv1.ReplaceRecordsResponse, error) {
	z, err := s.zone(req.GetZone())
	if err != nil {
		return nil, err
	}
	name, err := idn.ToASCII(req.GetName())
	if err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	want, err := s.desiredRecords(z, name)
	if err != nil {
		return nil, err
	}

	// The client must not be able to interrupt the replacement of a CNAME record.
	changeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), replaceTimeout)
	defer cancel()

	t := &takeover{name: name, marker: zones.MarkerPrefix + s.Cfg.Cluster.ID, ttl: z.Spec.TTL.Duration, want: want}
	if err := s.read(changeCtx, z, t); err != nil {
		return nil, s.unusable(z, err, "skein dns test "+z.Name, "; nothing was changed")
	}

	out := &skeinv1.ReplaceRecordsResponse{Marker: t.marker}
	old := dnszone.Replacement{Name: name, Time: metav1.NewTime(s.Cfg.Now().Truncate(time.Second)), Records: t.foreignRecords()}
	if len(old.Records) > 0 {
		if err := s.remember(ctx, z.Name, old); err != nil {
			return nil, err
		}
		if err := t.claim(changeCtx); err != nil {
			// The CNAME record may already be deleted, so the leader must check the name now. The
			// provider's error matters more than that of the request.
			_, _ = s.request(ctx, z.Name, func(*dnszone.DNSZone) error { return nil })
			return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed,
				"check the name at the provider; before this command, it had: "+strings.Join(old.Records, ", "),
				"cannot replace the records of %s: %s", name, delivery.Line(err.Error(), 500))
		}
		out.Replaced = replacementInfo(old)
	}

	z, err = s.request(ctx, z.Name, func(*dnszone.DNSZone) error { return nil })
	if err != nil {
		return nil, err
	}

	out.Zone = s.info(z)
	if out.Zone != nil {
		out.Zone.Records = slices.DeleteFunc(out.Zone.Records, func(r *skeinv1.ZoneRecord) bool { return r.GetName() != name })
	}
	return out, nil
}

// desiredRecords returns the records that a name should get, or an error if they would not lead its
// visitors to the cluster.
func (s *Server) desiredRecords(z *dnszone.DNSZone, name string) (zones.Records, error) {
	plan := zones.NewPlan(s.Cfg.Consensus.Store(), z, s.Cfg.Now())
	want, planned := plan.Names[name]
	private := slices.ContainsFunc(want.Addresses(), func(text string) bool {
		a, err := netip.ParseAddr(text)
		return err != nil || !zones.IsPublic(a)
	})

	var problem, hint string
	switch {
	case z.Spec.Paused:
		problem = "the zone is paused after a restore"
		hint = fmt.Sprintf(`if this cluster replaces the original, run "skein dns takeover %s" first`, z.Name)
	case plan.Denied[name] != "":
		problem = "its namespace may not use the zone"
		hint = zones.AllowCommand(z, plan.Denied[name])
	case !planned:
		problem = "it is not a host for which the cluster keeps records in DNS zone " + z.Name
		hint = `deploy the site first; "skein dns ls" lists the hosts`
	case len(want.Addresses()) == 0:
		problem = "no node can serve it"
		hint = "skein router status"
	case private && !z.Spec.Private:
		problem = "it would get private addresses, which the internet cannot reach"
		hint = `"skein dns ls" shows how to publish other addresses, or to allow these`
	default:
		return want, nil
	}
	return want, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, "cannot replace the records of %.253q, because %s; nothing was changed", name, problem)
}

// read sets the provider and the current records of a takeover.
func (s *Server) read(ctx context.Context, z *dnszone.DNSZone, t *takeover) error {
	settings, err := zones.Config(s.Cfg.Consensus.Store(), s.Cfg.Sealer, z)
	if err != nil {
		return err
	}
	if t.provider, err = s.open(settings); err != nil {
		return err
	}

	t.sets, err = t.provider.Get(ctx, t.name)
	return err
}

// remember adds an entry to a zone's Spec.Replaced.
func (s *Server) remember(ctx context.Context, zone string, old dnszone.Replacement) error {
	_, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{}, store.Change{Key: zones.Key(zone), Edit: func(live object.Object) (object.Object, error) {
		z, exists := live.(*dnszone.DNSZone)
		if !exists {
			return nil, notFound(zone)
		}

		list := slices.DeleteFunc(slices.Clone(z.Spec.Replaced), func(r dnszone.Replacement) bool {
			return r.Name == old.Name && slices.Equal(r.Records, old.Records)
		})
		list = append(list, old)
		z.Spec.Replaced = list[max(0, len(list)-maxReplaced):]
		return z, nil
	}})
	return err
}

func replacementInfo(r dnszone.Replacement) *skeinv1.ZoneReplacement {
	return &skeinv1.ZoneReplacement{Name: r.Name, TimeUnix: r.Time.Unix(), Records: r.Records}
}

// A takeover gives one name to the cluster.
type takeover struct {
	name   string
	marker string
	ttl    time.Duration
	want   zones.Records

	provider dnsprovider.Provider
	sets     []dnsprovider.RecordSet // before the takeover
}

func (t *takeover) set(typ dnsprovider.Type) dnsprovider.RecordSet {
	if i := slices.IndexFunc(t.sets, func(set dnsprovider.RecordSet) bool { return set.Type == typ }); i >= 0 {
		return t.sets[i]
	}
	return dnsprovider.RecordSet{}
}

func (t *takeover) otherMarkers() []string {
	return slices.DeleteFunc(slices.Clone(t.set(dnsprovider.TXT).Values), func(text string) bool {
		return text == t.marker || !strings.HasPrefix(text, zones.MarkerPrefix)
	})
}

// foreignRecords returns the records that the takeover replaces, as lines of a zone file.
func (t *takeover) foreignRecords() (lines []string) {
	marked := slices.Contains(t.set(dnsprovider.TXT).Values, t.marker)
	if marked && len(t.otherMarkers()) == 0 && len(t.set(dnsprovider.CNAME).Values) == 0 {
		return nil
	}

	for _, set := range t.sets {
		values := set.Values
		format := "%s"
		switch set.Type {
		case dnsprovider.CNAME:
			format = "%s."
		case dnsprovider.TXT:
			values = t.otherMarkers()
			format = "%q"
		}
		for _, value := range values {
			lines = append(lines, fmt.Sprintf("%s. %.0f %s "+format, t.name, set.TTL.Seconds(), set.Type, value))
		}
	}
	return lines
}

// claim marks the name. A marker cannot exist next to a CNAME record, so claim first replaces such a
// record with addresses.
func (t *takeover) claim(ctx context.Context) error {
	if len(t.set(dnsprovider.CNAME).Values) > 0 {
		change := dnsprovider.Change{Name: t.name, Type: dnsprovider.A, TTL: t.ttl, Add: t.want.A.Addresses, ReplaceAlias: true}
		if len(change.Add) == 0 {
			change.Type = dnsprovider.AAAA
			change.Add = t.want.AAAA.Addresses
		}
		if err := t.provider.Update(ctx, change); err != nil {
			return err
		}
	}

	ttl := cmp.Or(t.set(dnsprovider.TXT).TTL, t.ttl) // that of the name's other TXT records
	return t.provider.Update(ctx, dnsprovider.Change{Name: t.name, Type: dnsprovider.TXT, TTL: ttl, Add: []string{t.marker}, Remove: t.otherMarkers()})
}

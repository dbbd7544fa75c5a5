package providers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

// hetznerRefill is the delay after the rate limit is exceeded. Hetzner grants one more request per
// second, so the time at which it reports the limit to be fully reset is far too late.
const hetznerRefill = 15 * time.Second

// hetzner uses the zones of the Hetzner Cloud API. Each change there is an asynchronous action.
type hetzner struct {
	client *hcloud.Client
	zone   *hcloud.Zone
}

func newHetzner(cfg dnsprovider.Config) *hetzner {
	poll := hcloud.ExponentialBackoffWithOpts(hcloud.ExponentialBackoffOpts{Base: 250 * time.Millisecond, Multiplier: 2, Cap: 2 * time.Second})
	return &hetzner{zone: &hcloud.Zone{Name: cfg.Zone}, client: hcloud.NewClient(
		hcloud.WithEndpoint(cmp.Or(cfg.Endpoint, hcloud.Endpoint)), hcloud.WithToken(cfg.Token), hcloud.WithApplication("skein", ""),
		hcloud.WithHTTPClient(newHTTPClient(cfg)), hcloud.WithRetryOpts(hcloud.RetryOpts{}), hcloud.WithPollOpts(hcloud.PollOpts{BackoffFunc: poll}),
	)}
}

// relative returns a name as the API spells it.
func (h *hetzner) relative(name string) string {
	if name == h.zone.Name {
		return "@"
	}
	return strings.TrimSuffix(name, "."+h.zone.Name)
}

func (h *hetzner) list(ctx context.Context, name string) ([]*hcloud.ZoneRRSet, error) {
	var sets []*hcloud.ZoneRRSet
	for page := 1; page <= maxPages; page++ {
		opts := hcloud.ZoneRRSetListOpts{Name: h.relative(name), ListOpts: hcloud.ListOpts{Page: page, PerPage: 50}}
		found, resp, err := h.client.Zone.ListRRSets(ctx, h.zone, opts)
		switch {
		case hcloud.IsError(err, hcloud.ErrorCodeNotFound):
			return nil, fmt.Errorf("%w in the token's project", dnsprovider.ErrNoZone)
		case err != nil:
			return nil, hetznerError(resp, err)
		case resp.StatusCode != http.StatusOK:
			return nil, fmt.Errorf("unexpected response with status %d", resp.StatusCode)
		}

		sets = append(sets, found...)
		if resp.Meta.Pagination == nil || resp.Meta.Pagination.NextPage == 0 {
			return sets, nil
		}
	}
	return nil, fmt.Errorf("the name has more than %d pages of records", maxPages)
}

func (h *hetzner) get(ctx context.Context, name string) ([]record, error) {
	sets, err := h.list(ctx, name)
	if err != nil {
		return nil, err
	}
	var records []record
	var zone *hcloud.Zone // read only if a set has the zone's default TTL
	for _, set := range sets {
		if set.TTL == nil && zone == nil {
			var resp *hcloud.Response
			if zone, resp, err = h.client.Zone.GetByName(ctx, h.zone.Name); err != nil || zone == nil {
				return nil, hetznerError(resp, cmp.Or(err, dnsprovider.ErrNoZone))
			}
		}
		if set.TTL == nil {
			set.TTL = &zone.TTL
		}
		for _, r := range set.Records {
			if set.Type == hcloud.ZoneRRSetTypeCNAME && !strings.HasSuffix(r.Value, ".") {
				r.Value = strings.TrimPrefix(r.Value+"."+h.zone.Name, "@.")
			}
			records = append(records, newRecord(string(set.Type), *set.TTL, r.Value))
		}
	}
	return records, nil
}

func (h *hetzner) update(ctx context.Context, change dnsprovider.Change) error {
	sets, err := h.list(ctx, change.Name)
	if err != nil {
		return err
	}
	target := &hcloud.ZoneRRSet{Zone: h.zone, Name: h.relative(change.Name), Type: hcloud.ZoneRRSetType(change.Type)}
	missing := slices.Clone(change.Add)
	ttl := seconds(change.TTL)
	var add, remove []hcloud.ZoneRRSetRecord
	var alias *hcloud.ZoneRRSet
	otherTTL := false
	for _, set := range sets {
		if set.Type == hcloud.ZoneRRSetTypeCNAME && len(change.Add) > 0 {
			if !change.ReplaceAlias {
				return errAlias
			}
			alias = &hcloud.ZoneRRSet{Zone: h.zone, Name: target.Name, Type: set.Type, Records: set.Records}
		}
		if set.Type != target.Type {
			continue
		}
		otherTTL = len(change.Add) > 0 && (set.TTL == nil || *set.TTL != ttl)
		for _, r := range set.Records {
			value := newRecord(string(set.Type), 0, r.Value).value
			missing = slices.DeleteFunc(missing, func(v string) bool { return v == value })
			if slices.Contains(change.Remove, value) {
				remove = append(remove, r)
			}
		}
	}
	for _, value := range missing {
		add = append(add, hcloud.ZoneRRSetRecord{Value: recordData(change.Type, value)})
	}
	wait := func(action *hcloud.Action, resp *hcloud.Response, err error) error {
		if hcloud.IsError(err, hcloud.ErrorCodeProtected, hcloud.ErrorCodeInvalidInput, hcloud.ErrorCodeUniquenessError) {
			return refused(err.Error())
		}
		if err != nil {
			return hetznerError(resp, err)
		}
		if action == nil || action.ID == 0 {
			return fmt.Errorf("unexpected response with status %d", resp.StatusCode)
		}
		return hetznerError(nil, h.client.Action.WaitFor(ctx, action))
	}
	if alias != nil {
		err = wait(h.client.Zone.RemoveRRSetRecords(ctx, alias, hcloud.ZoneRRSetRemoveRecordsOpts{Records: alias.Records}))
	}
	if err == nil && otherTTL { // the API refuses to add records with a TTL that differs from the set's
		err = wait(h.client.Zone.ChangeRRSetTTL(ctx, target, hcloud.ZoneRRSetChangeTTLOpts{TTL: &ttl}))
	}
	if err == nil && len(add) > 0 {
		err = wait(h.client.Zone.AddRRSetRecords(ctx, target, hcloud.ZoneRRSetAddRecordsOpts{Records: add, TTL: &ttl}))
	}
	if err == nil && len(remove) > 0 {
		err = wait(h.client.Zone.RemoveRRSetRecords(ctx, target, hcloud.ZoneRRSetRemoveRecordsOpts{Records: remove}))
	}
	return err
}

// hetznerError converts an error of the client to one of package dnsprovider, if there is one for
// it. resp may be nil.
func hetznerError(resp *hcloud.Response, err error) error {
	if apiErr := (hcloud.Error{}); errors.As(err, &apiErr) {
		resp = apiErr.Response()
	}
	if err == nil || resp == nil || resp.Response == nil {
		return err
	}
	switch {
	case resp.StatusCode == http.StatusTooManyRequests:
		return rateLimited(resp.Header, hetznerRefill)
	case resp.StatusCode == http.StatusUnauthorized || hcloud.IsError(err, hcloud.ErrorCodeForbidden, "token_readonly"):
		return unauthorized(err.Error())
	}
	return err
}

package dnsrecords

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object/dnszone"
)

// maxDetail limits text from the provider in a zone's status, in bytes.
const maxDetail = 300

// A job brings the records of one name to their desired state.
type job struct {
	provider dnsprovider.Provider
	marker   string
	name     string
	want     zones.Records
	ttl      time.Duration
	remove   bool  // delete the records and the marker
	takeOver bool  // replace the markers of other clusters
	revision int64 // of the zone's spec
	// published holds the addresses in the zone's status.
	published []string

	sets map[dnsprovider.Type]dnsprovider.RecordSet // as last read
}

// read reads the name's records, and returns whether it has this cluster's marker, and the sorted
// markers of other clusters.
func (j *job) read(ctx context.Context) (marked bool, others []string, _ error) {
	sets, err := j.provider.Get(ctx, j.name)
	j.sets = map[dnsprovider.Type]dnsprovider.RecordSet{}
	for _, set := range sets {
		j.sets[set.Type] = set
	}
	for _, text := range j.sets[dnsprovider.TXT].Values {
		if text == j.marker {
			marked = true
		} else if strings.HasPrefix(text, zones.MarkerPrefix) {
			others = append(others, text)
		}
	}
	return marked, others, err
}

func (j *job) addresses() []string {
	return slices.Concat(j.sets[dnsprovider.A].Values, j.sets[dnsprovider.AAAA].Values)
}

// run returns the new state of the name. An error that applies only to this name is part of that
// state, so the returned error may apply to the whole zone.
func (j *job) run(ctx context.Context) (dnszone.Name, error) {
	out, err := j.reconcile(ctx)
	child, delegated := errors.AsType[*dnsprovider.DelegatedError](err)
	switch {
	case delegated && j.remove: // no record of this zone is visible there
		return dnszone.Name{Name: j.name}, nil
	case delegated:
		out = dnszone.Name{Name: j.name, ChildZone: child.Zone}
	case errors.Is(err, dnsprovider.ErrRefused):
		out = dnszone.Name{Name: j.name, Refused: true, Addresses: j.published}
	default:
		return out, err
	}

	out.Conflict = dnszone.Failed
	out.Detail = delivery.Line(err.Error(), maxDetail)
	return out, nil
}

func (j *job) reconcile(ctx context.Context) (dnszone.Name, error) {
	out := dnszone.Name{Name: j.name}
	conflict := func(c dnszone.Conflict, values []string) dnszone.Name {
		return dnszone.Name{Name: j.name, Conflict: c, Detail: delivery.Line(strings.Join(values, ", "), maxDetail)}
	}
	marked, others, err := j.read(ctx)
	// Two markers remain if a cluster was interrupted while it marked the name. The lower one wins.
	owned := marked && (len(others) == 0 || j.marker < others[0])
	switch alias := j.sets[dnsprovider.CNAME].Values; {
	case err != nil:
		return out, err
	case j.remove:
		if owned {
			err = j.publish(ctx, zones.Records{})
		}
		if marked && err == nil {
			err = j.unmark(ctx)
		}
		return out, err
	case len(alias) > 0:
		return conflict(dnszone.Alias, alias), nil
	case len(others) > 0 && j.takeOver:
		if err := j.mark(ctx, others); err != nil {
			return out, err
		}
	case owned:
	case len(others) > 0:
		if marked {
			err = j.unmark(ctx)
		}
		return conflict(dnszone.OtherCluster, others), err
	case len(j.addresses()) > 0:
		return conflict(dnszone.Unmarked, j.addresses()), nil
	default:
		if err := j.mark(ctx, nil); err != nil {
			return out, err
		}
		// Providers have no conditional writes, so check that the name was not claimed meanwhile.
		switch _, others, err := j.read(ctx); {
		case err != nil:
			return out, err
		case len(others) > 0 && j.marker < others[0] && len(j.addresses()) == 0:
			return conflict(dnszone.OtherCluster, others), nil // the other cluster withdraws before the next check
		case len(others) > 0:
			return conflict(dnszone.OtherCluster, others), j.unmark(ctx)
		case len(j.addresses()) > 0:
			return conflict(dnszone.Unmarked, j.addresses()), j.unmark(ctx)
		}
	}
	out.Addresses = j.want.Resolve(j.addresses())
	return out, j.publish(ctx, j.want)
}

// mark adds the marker and removes others. It keeps the TTL of the name's other TXT records.
func (j *job) mark(ctx context.Context, others []string) error {
	ttl := cmp.Or(j.sets[dnsprovider.TXT].TTL, j.ttl)
	return j.provider.Update(ctx, dnsprovider.Change{Name: j.name, Type: dnsprovider.TXT, TTL: ttl, Add: []string{j.marker}, Remove: others})
}

func (j *job) unmark(ctx context.Context) error {
	return j.provider.Update(ctx, dnsprovider.Change{Name: j.name, Type: dnsprovider.TXT, Remove: []string{j.marker}})
}

// publish changes the addresses. It deletes a set last, so that the name always has an address.
func (j *job) publish(ctx context.Context, want zones.Records) error {
	types := []dnsprovider.Type{dnsprovider.A, dnsprovider.AAAA}
	sets := map[dnsprovider.Type]zones.Set{dnsprovider.A: want.A, dnsprovider.AAAA: want.AAAA}
	if len(want.A.Addresses) == 0 {
		slices.Reverse(types)
	}
	for _, t := range types {
		set := sets[t]
		have := j.sets[t]
		change := dnsprovider.Change{Name: j.name, Type: t, TTL: j.ttl, Add: without(set.Addresses, have.Values), Remove: without(have.Values, set.Addresses)}
		if have.TTL != j.ttl {
			change.Add = set.Addresses
		}
		if set.Keep || len(change.Add)+len(change.Remove) == 0 {
			continue
		}
		if err := j.provider.Update(ctx, change); err != nil {
			return err
		}
	}
	return nil
}

// without returns the values of list that are not in other.
func without(list, other []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(v string) bool { return slices.Contains(other, v) })
}

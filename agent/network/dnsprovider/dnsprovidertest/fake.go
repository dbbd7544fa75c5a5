// Package dnsprovidertest provides an in-memory dnsprovider.Provider, and mocks of the providers'
// HTTP APIs.
package dnsprovidertest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

// A Fake is a zone in memory. It is safe for concurrent use.
type Fake struct {
	zone string

	mu      sync.Mutex
	names   map[string]map[dnsprovider.Type]dnsprovider.RecordSet
	hook    Hook
	calls   int
	changes []dnsprovider.Change
}

// A Hook runs at the start of each call, without a lock, so it may block. An error fails the call.
// change is nil for Get.
type Hook func(ctx context.Context, name string, change *dnsprovider.Change) error

// NewFake returns an empty zone.
func NewFake(zone string) *Fake {
	return &Fake{zone: zone, names: map[string]map[dnsprovider.Type]dnsprovider.RecordSet{}}
}

// SetHook replaces the hook. A nil hook removes it.
func (f *Fake) SetHook(hook Hook) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hook = hook
}

// Fail makes all calls return err, until it is called with nil. It replaces the hook.
func (f *Fake) Fail(err error) {
	f.SetHook(func(context.Context, string, *dnsprovider.Change) error { return err })
}

// Set replaces a record set, as the zone's owner would. Without values, it deletes the set.
func (f *Fake) Set(name string, t dnsprovider.Type, ttl time.Duration, values ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.set(name, dnsprovider.RecordSet{Type: t, TTL: ttl, Values: values})
}

func (f *Fake) set(name string, set dnsprovider.RecordSet) {
	if len(set.Values) == 0 {
		delete(f.names[name], set.Type)
		if len(f.names[name]) == 0 {
			delete(f.names, name)
		}
		return
	}
	if f.names[name] == nil {
		f.names[name] = map[dnsprovider.Type]dnsprovider.RecordSet{}
	}
	set.Values = slices.Compact(slices.Sorted(slices.Values(set.Values)))
	f.names[name][set.Type] = set
}

// Values returns the sorted values of a record set.
func (f *Fake) Values(name string, t dnsprovider.Type) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.names[name][t].Values)
}

// Names returns the sorted names that have records.
func (f *Fake) Names() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Sorted(maps.Keys(f.names))
}

// Changes returns the changes that Update has applied.
func (f *Fake) Changes() []dnsprovider.Change {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.changes)
}

// Calls returns the number of calls to Get and Update, including those that failed.
func (f *Fake) Calls() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.calls
}

func (f *Fake) begin(ctx context.Context, name string, change *dnsprovider.Change) error {
	f.mu.Lock()
	f.calls++
	hook := f.hook
	f.mu.Unlock()
	if hook != nil {
		if err := hook(ctx, name, change); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// Get implements dnsprovider.Provider.
func (f *Fake) Get(ctx context.Context, name string) ([]dnsprovider.RecordSet, error) {
	if err := dnsprovider.CheckName(f.zone, name); err != nil {
		return nil, err
	}
	if err := f.begin(ctx, name, nil); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var sets []dnsprovider.RecordSet
	for _, t := range slices.Sorted(maps.Keys(f.names[name])) {
		set := f.names[name][t]
		set.Values = slices.Clone(set.Values)
		sets = append(sets, set)
	}
	return sets, nil
}

// Update implements dnsprovider.Provider.
func (f *Fake) Update(ctx context.Context, change dnsprovider.Change) error {
	if err := change.Check(f.zone); err != nil {
		return err
	}
	if err := f.begin(ctx, change.Name, &change); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	set := f.names[change.Name][change.Type]
	set.Type = change.Type
	if change.ReplaceAlias {
		f.set(change.Name, dnsprovider.RecordSet{Type: dnsprovider.CNAME})
	}
	if len(change.Add) > 0 {
		if _, alias := f.names[change.Name][dnsprovider.CNAME]; alias {
			return fmt.Errorf("%w: %s has a CNAME record", dnsprovider.ErrRefused, change.Name)
		}
		set.TTL = change.TTL
	}
	set.Values = slices.DeleteFunc(slices.Concat(set.Values, change.Add), func(v string) bool { return slices.Contains(change.Remove, v) })
	f.set(change.Name, set)
	f.changes = append(f.changes, change)
	return nil
}

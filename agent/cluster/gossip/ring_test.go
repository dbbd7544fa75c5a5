package gossip

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func zoneOf(zones int) func(string) string {
	return func(name string) string {
		if zones == 0 {
			return ""
		}
		return fmt.Sprintf("z%d", hashString("zone of "+name)%uint64(zones))
	}
}

func names(n int) []string {
	list := make([]string, n)
	for i := range list {
		list[i] = nodeName(i)
	}
	return list
}

func TestRingProperties(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		all := names(rapid.IntRange(1, 40).Draw(t, "nodes"))
		zone := zoneOf(rapid.IntRange(0, 4).Draw(t, "zones"))
		r := NewRing(all, zone)
		shuffled := rapid.Permutation(append(all, all[0])).Draw(t, "order")
		if other := NewRing(shuffled, zone); other.Hash() != r.Hash() || other.Len() != len(all) {
			t.Fatalf("reordering or repeating names changed the ring")
		}
		want := min(4, len(all)-1)
		for _, name := range all {
			observers := r.Observers(name)
			if len(observers) != want || slices.Contains(observers, name) {
				t.Fatalf("%s in a ring of %d has observers %v, want min(4, N-1) other nodes", name, len(all), observers)
			}
			slices.Sort(observers)
			if len(slices.Compact(observers)) != want {
				t.Fatalf("%s has duplicate observers: %v", name, observers)
			}
			for _, o := range observers {
				if !r.Observes(o, name) || !slices.Contains(r.Observed(o), name) {
					t.Fatalf("Observers, Observes and Observed disagree on whether %s observes %s", o, name)
				}
			}
			inZone := map[string]int{}
			for _, o := range observers {
				inZone[zone(o)]++
			}
			// A zone may exceed its share only if no node in another zone is left.
			for z, count := range inZone {
				if z == "" || count <= (want+1)/2 {
					continue
				}
				for _, o := range all {
					if o != name && zone(o) != z && !slices.Contains(observers, o) {
						t.Fatalf("%s has %d of %d observers in %s, though %s is in %s", name, count, want, z, o, zone(o))
					}
				}
			}
		}
	})
}

func TestAddingNodeAffectsOnlyNeighbors(t *testing.T) {
	before := NewRing(names(200), nil)
	after := NewRing(append(names(200), "newcomer"), nil)
	changed := 0
	for _, name := range names(200) {
		if !slices.Equal(before.Observers(name), after.Observers(name)) {
			changed++
		}
	}
	if changed != 4 {
		t.Errorf("adding a node changed the observers of %d nodes, want 4", changed)
	}
}

func TestObserversAreSpreadEvenly(t *testing.T) {
	r := NewRing(names(1000), nil)
	for _, name := range names(1000) {
		if got := len(r.Observed(name)); got != 4 {
			t.Errorf("%s observes %d nodes, want 4", name, got)
		}
	}
}

func TestDomainsChangeRingHash(t *testing.T) {
	plain, zoned := NewRing(names(9), nil), NewRing(names(9), zoneOf(3))
	if plain.Hash() == zoned.Hash() {
		t.Error("rings with different observers have the same hash")
	}
}

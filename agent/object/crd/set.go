package crd

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"
)

// A Set holds the definitions of one moment. It is immutable. Except for Stored, its methods see
// only established definitions.
type Set struct {
	version uint64
	stored  []*Definition
	all     []*Definition
	byName  map[string]*Definition
	byKind  map[schema.GroupKind]*Definition
}

// newSet returns the set of the stored definitions and of the built-in ones that they do not hide.
func newSet(version uint64, stored []*Definition) *Set {
	s := &Set{version: version, stored: stored, byName: map[string]*Definition{}, byKind: map[schema.GroupKind]*Definition{}}
	for _, d := range slices.Concat(builtins(), stored) {
		if d.Established {
			s.byName[d.Name] = d
		}
	}
	s.all = slices.SortedFunc(maps.Values(s.byName), func(a, b *Definition) int { return cmp.Compare(a.Name, b.Name) })
	for _, d := range s.all {
		if other := s.byKind[d.GroupKind()]; other == nil || d.Created.Before(other.Created) {
			s.byKind[d.GroupKind()] = d
		}
	}
	return s
}

// With returns a set in which the given definitions are added or replaced. See [Pending].
func (s *Set) With(defs ...*Definition) *Set { return newSet(s.version, slices.Concat(s.stored, defs)) }

// Version increases whenever a Registry returns a different Set. It is local to that Registry.
func (s *Set) Version() uint64 { return s.version }

// All returns the definitions, sorted by name. The caller must not modify the slice.
func (s *Set) All() []*Definition { return s.all }

// Stored returns the stored definitions, established or not. The caller must not modify the slice.
func (s *Set) Stored() []*Definition { return s.stored }

// Named returns the definition with the given name, or nil.
func (s *Set) Named(name string) *Definition { return s.byName[name] }

// ForKind returns the definition of a kind, or nil.
func (s *Set) ForKind(kind schema.GroupKind) *Definition { return s.byKind[kind] }

// Lookup returns the definition that a user's word names, or nil. The word is a plural, singular,
// kind or short name in any case. It may be followed by ".GROUP" or ".VERSION.GROUP", and the group
// may be abbreviated. If several definitions match, Lookup returns the first result of Matches.
func (s *Set) Lookup(word string) *Definition {
	if all := s.Matches(word); len(all) > 0 {
		return all[0]
	}
	return nil
}

// Matches returns all definitions that a word may name; see Lookup. Those that match by a short name
// come last. If the word has a complete group, abbreviations are not considered.
func (s *Set) Matches(word string) []*Definition {
	name, qualifier, _ := strings.Cut(strings.ToLower(word), ".")
	version, rest, _ := strings.Cut(qualifier, ".")
	var exact, full, short []*Definition
	for _, d := range s.all {
		n := &d.Names
		isFull := name == n.Plural || name == n.Singular || strings.EqualFold(name, n.Kind)
		if !isFull && !slices.Contains(n.ShortNames, name) {
			continue
		}
		group := qualifier
		if d.Version(version) != nil && !strings.HasPrefix(d.Group, qualifier) {
			group = rest
		}
		switch {
		case group == d.Group:
			exact = append(exact, d)
		case !strings.HasPrefix(d.Group, group):
		case isFull:
			full = append(full, d)
		default:
			short = append(short, d)
		}
	}
	if len(exact) > 0 {
		return exact
	}
	return append(full, short...)
}

// InCategory returns the definitions that belong to a category, such as "all".
func (s *Set) InCategory(category string) []*Definition {
	return slices.DeleteFunc(slices.Clone(s.all), func(d *Definition) bool { return !slices.Contains(d.Names.Categories, category) })
}

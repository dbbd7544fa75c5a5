package replication

import "fmt"

// An origin is a local volume that is being read.
type origin struct {
	Member
	store *Store
	at    Location
	ident identity
}

func (s *Store) origin(m Member) (o origin, err error) {
	if err := validateNames(m.ID); err != nil {
		return o, err
	}
	o = origin{Member: m, store: s}
	if s.Locate != nil {
		if o.at, err = s.Locate(m.ID); err != nil {
			return o, err
		}
	}
	if o.at.Dir == "" {
		o.at = Location{Dir: s.volumePath(m.ID), Index: s.volumePath(m.ID, indexFile)}
	}
	o.ident, err = o.owned()
	return o, err
}

// owned returns the identity of the volume, or an error if it may not be sent.
func (o *origin) owned() (identity, error) {
	ident, err := readIdentity(o.at.Dir, o.ID)
	if o.at.Dir != o.store.volumePath(o.ID) {
		ident.Generation = o.Generation
	}
	if err == nil && ident.Generation != o.Generation {
		err = fmt.Errorf("volume %s has generation %d on this node, not %d: %w", o.ID, ident.Generation, o.Generation, ErrGeneration)
	}
	return ident, err
}

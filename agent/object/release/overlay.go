package release

import "slices"

// An Overlay lists the storage that has no snapshot. The closed run of a Trial writes to a layer above it,
// which is always discarded.
type Overlay struct {
	ID        string   `json:"id"`                  // unique, and safe as the name of a file
	HostPaths []string `json:"hostPaths,omitempty"` // that either version mounts writable
	Claims    []string `json:"claims,omitempty"`    // directory volumes, and volumes that the release adds
}

// HasClaim reports whether a claim gets a layer. o may be nil.
func (o *Overlay) HasClaim(name string) bool { return o != nil && slices.Contains(o.Claims, name) }

// Names returns the host paths and the claims for a message. o may be nil.
func (o *Overlay) Names() []string {
	if o == nil {
		return nil
	}
	return slices.Concat(o.HostPaths, o.Claims)
}

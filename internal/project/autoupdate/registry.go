package autoupdate

import (
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Query names a tag in a registry.
type Query struct {
	Reference     string
	Keys          [][]byte // the project's credentials, in the format of Docker's config.json
	Architectures []string // of the nodes
}

// Variants describes one image for each architecture that can run it.
type Variants map[string]Variant

// A Variant is the part of an image that the nodes of one architecture run.
type Variant struct {
	Manifest     string // digest
	ID           string // the digest of the configuration
	Architecture string // as the image declares it; amd64 nodes also run 386 images, for example
	Config       *skeinv1.ImageConfig
	Build        Build
}

// SameImage reports whether two variants run the same files with the same configuration. An image that
// has passed through Docker has another manifest than in its registry.
func (v Variant) SameImage(other Variant) bool {
	sameID := v.ID != "" && v.ID == other.ID
	return sameID || v.Manifest == other.Manifest
}

// A RetryError is a temporary failure of a registry.
type RetryError struct {
	Err   error
	After time.Duration // from Retry-After, or 0
}

func (e *RetryError) Error() string { return e.Err.Error() }
func (e *RetryError) Unwrap() error { return e.Err }

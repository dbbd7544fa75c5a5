// Package imagepull defines how a node requests an image. The requester (agent/node) and the
// provider (agent/node/images) share these types because they may not import each other.
package imagepull

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/image"
)

// A Request asks for an image to be present on this node.
type Request struct {
	Reference string
	Namespace string // the Pod's namespace, whose own images take precedence
	Digest    string // if set, overrides the digest that Reference resolves to
	Policy    corev1.PullPolicy
	Keys      [][]byte // registry credentials, in Docker's config format
	Watch     Watcher  // may be nil
	// Exact makes the request fail if the pinned or recorded digest no longer exists. Otherwise, the
	// tag's current image takes its place.
	Exact bool
}

// ErrNoSubstitute marks the failure of an Exact request whose digest was not found.
var ErrNoSubstitute = errors.New("another version could damage the data")

// A Watcher receives the events of a request.
type Watcher interface {
	// Pulling is called when a download starts.
	Pulling(progress *image.Progress)
	// Stale is called when the registry is unreachable and the last known digest is used.
	Stale(err error)
	// Gone is called when the requested digest is no longer available and the reference's
	// current digest is used instead.
	Gone(requested, current string)
}

// An Error explains why an image is not present.
type Error struct {
	Reason string // as in Kubernetes: ErrImagePull, ErrImageNeverPull or InvalidImageName
	// Temporary is true for a failure that may resolve itself, such as an unreachable registry or a
	// full disk. A rollout keeps waiting after a temporary failure. Any other failure makes the
	// rollout fail.
	Temporary bool
	// RetryAfter is positive if the registry is limiting requests, or has named a time to retry.
	RetryAfter time.Duration
	Err        error
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

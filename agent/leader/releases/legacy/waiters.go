package legacy

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
)

// waiterTimeout is how long a client is remembered after its last request.
const waiterTimeout = time.Minute

// Waiters protects a project from clients that name no base. They choose their digests before they wait
// for another release, and would return the images that it has replaced. The zero value is ready for use.
type Waiters struct {
	mu      sync.Mutex
	clients map[client]*waiter
}

// A client has no ID between two attempts.
type client struct{ namespace, user, id string }

type waiter struct {
	images []release.Image // that the project has had during the wait
	seen   time.Time
}

// Saw records a request for a reservation, and whether it has to wait.
func (w *Waiters) Saw(h *release.History, user, id string, waits bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.clients == nil {
		w.clients = map[client]*waiter{}
	}
	maps.DeleteFunc(w.clients, func(_ client, other *waiter) bool { return time.Since(other.seen) > waiterTimeout })

	key := client{h.Namespace, user, id}
	if w.clients[key] == nil {
		retry := client{h.Namespace, user, ""}
		w.clients[key] = cmp.Or(w.clients[retry], &waiter{})
		delete(w.clients, retry)
	}
	w.clients[key].seen = time.Now()
	if waits {
		w.clients[key].add(h)
	}
}

// ExpectRetry records that a submission has to wait. Its client continues with another ID.
func (w *Waiters) ExpectRetry(h *release.History, user, id string) {
	w.Saw(h, user, id, true)

	w.mu.Lock()
	defer w.mu.Unlock()
	if found := w.clients[client{h.Namespace, user, id}]; found != nil {
		w.clients[client{h.Namespace, user, ""}] = found
	}
}

// add records the images of the newest release, and those that it is replacing.
func (w *waiter) add(h *release.History) {
	count := 1
	if !accepted.IsLive(h) {
		count = 2
	}

	for _, r := range h.Releases[max(0, len(h.Releases)-count):] {
		for _, image := range r.Images {
			if image.Digest != "" && !slices.Contains(w.images, image) {
				w.images = append(w.images, image)
			}
		}
	}
}

// Check refuses a request that uses an image which was replaced while its client waited.
func (w *Waiters) Check(h *release.History, user, id string, uses func(release.Image) bool) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	for _, image := range cmp.Or(w.clients[client{h.Namespace, user, id}], &waiter{}).images {
		current := accepted.Digests(h, podspec.FamiliarImage(image.Reference))
		replaced := len(current) > 0 && !slices.Contains(current, image.Digest)
		if replaced && uses(image) {
			return history.Refuse("run the command again; a newer skein command does that by itself",
				"another release has replaced the image %s while this apply was waiting", image.Reference)
		}
	}
	return nil
}

package history

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/object/release"
)

// waiterTimeout is how long a client is remembered after its last request.
const waiterTimeout = time.Minute

// Waiters remembers what each apply has waited for, so that it does not reverse the result unknowingly.
// The zero value is ready for use.
type Waiters struct {
	mu      sync.Mutex
	clients map[client]*waiter
}

// A client has no ID between two attempts.
type client struct{ namespace, user, id string }

type waiter struct {
	trials []string // IDs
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

// add records an active trial.
func (w *waiter) add(h *release.History) {
	if h.Trial.Active() && !slices.Contains(w.trials, h.Trial.ID) {
		w.trials = append(w.trials, h.Trial.ID)
	}
}

// CheckVerdicts refuses a request whose images would reverse a trial for which its client has waited: by
// returning to the version before one that has passed, or by installing a failed one without a trial.
func (w *Waiters) CheckVerdicts(h *release.History, user, id string, images []release.Image, asTrial bool) error {
	w.mu.Lock()
	defer w.mu.Unlock()

	current := accepted.History(h).Head()
	for _, trialID := range cmp.Or(w.clients[client{h.Namespace, user, id}], &waiter{}).trials {
		tried := h.Newest(func(r *release.Release) bool { return r.ID == trialID })
		if tried == nil {
			continue // it has changed nothing
		}
		previous := cmp.Or(h.Numbered(tried.Number-1), &release.Release{})

		for _, image := range images {
			isNew := slices.Contains(tried.Images, image) && !slices.Contains(previous.Images, image)
			isOld := usesTag(previous, image) && !usesTag(tried, image)
			switch {
			case current.ID != tried.ID && slices.Contains(current.Images, image):
			case isOld && tried.Verdict == release.VerdictPassed:
				return Refuse("update your files; to run that image on the present data anyway, run the command again",
					"%s has replaced the image %s of service %s while this apply was waiting", h.Label(tried.Number), image.Reference, image.Service)
			case isNew && tried.Verdict == release.VerdictFailed && !asTrial:
				return Refuse(`"`+h.Command("history")+`" shows the cause; to try it again, add --trial`,
					"the image %s has failed the trial of %s while this apply was waiting", image.Reference, h.Label(tried.Number))
			}
		}
	}
	return nil
}

// usesTag reports whether the service of an image has its reference in a release, with any digest.
func usesTag(r *release.Release, image release.Image) bool {
	return slices.ContainsFunc(r.Images, func(other release.Image) bool {
		return other.Service == image.Service && other.Reference == image.Reference
	})
}

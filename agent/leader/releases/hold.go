package releases

import (
	"fmt"
	"maps"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// holdTimeout is how long a hold lasts without a request of its client.
const holdTimeout = 15 * time.Second

// A hold gives one client the exclusive use of a project, while it prepares a release and while it
// watches that. Holds are in memory. A release in progress keeps its hold across a change of leader,
// because it is in the History.
type hold struct {
	id, user string
	renewed  time.Time
	watching bool // the client has submitted its release
}

func (h hold) valid() bool { return time.Since(h.renewed) < holdTimeout }

// An obstacle is what a request has to wait for. The zero value is none.
type obstacle struct {
	what string
	hint string // how to end it; may be empty
}

func (o obstacle) exists() bool { return o.what != "" }

// A claimant is a request that needs a project or a Deployment for itself.
type claimant struct {
	id, user string
	withData bool // it is an undo with data
}

// acquire takes or renews the hold for the owner of a History, unless it returns an obstacle. Without an
// ID, it only checks.
func (c *Controller) acquire(key state.Key, who claimant) (obstacle, error) {
	running := false
	for _, row := range c.term.Store.List(release.KindHistory, key.Namespace, "") {
		if key.Name != release.ProjectHistory && row.Key.Name != release.ProjectHistory && row.Key != key {
			continue // Deployments do not exclude each other
		}

		h, err := object.Decode[release.History](row)
		if err != nil {
			return obstacle{}, err
		}

		running = running || h.Run.Active() || h.Trial.Undecided()
		found, err := c.obstacleIn(h, who)
		if found.exists() || err != nil {
			return found, err
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	current := c.holds[key.Namespace]
	needed := running || !current.watching
	if current.id != who.id && current.valid() && needed {
		return obstacle{what: "another command by " + current.user}, nil
	}

	if who.id != "" {
		maps.DeleteFunc(c.holds, func(_ string, other hold) bool { return !other.valid() })
		watching := current.id == who.id && current.watching
		c.holds[key.Namespace] = hold{id: who.id, user: who.user, renewed: time.Now(), watching: watching}
	}
	return obstacle{}, nil
}

// acquireToWrite is like acquire for an apply that is about to replace the project's run. That run may
// have begun a step since the apply first got its hold.
func (c *Controller) acquireToWrite(h *history, id, user string) (obstacle, error) {
	found, err := c.acquire(h.key(), claimant{id: id, user: user})
	if found.exists() || err != nil {
		return found, err
	}

	if h.Pending() != nil {
		return obstacle{what: "a snapshot of " + h.Subject()}, nil
	}
	return c.uninterruptible(h.History, false)
}

func (c *Controller) obstacleIn(h *release.History, who claimant) (obstacle, error) {
	mismatched, err := c.holdsMismatchedCode(h)
	if err != nil {
		return obstacle{}, err
	}

	head := h.Head()
	own := h.Newest(func(r *release.Release) bool { return who.id != "" && r.ID == who.id })
	byClient := head != nil && head.Outcome == release.InProgress && h.Undo == nil && h.RunOf(head) == nil

	switch {
	case h.Trial != nil && h.Trial.ID == who.id:
		return obstacle{}, nil
	case h.Trial.Active() && !h.Trial.IsStuck():
		return obstacle{what: describeTrial(h)}, nil
	case h.Undo != nil && !h.Undo.Stuck(), mismatched && !who.withData:
		return obstacle{what: fmt.Sprintf("an undo of %s by %s", h.Subject(), h.Undo.User)}, nil
	case own == head && own != nil:
		return obstacle{}, nil
	case own != nil, byClient:
		return obstacle{what: describeRelease(h, head)}, nil
	case !h.Run.Active(), h.RunOf(head) == nil, c.isHolder(h.Namespace, who.id):
		return obstacle{}, nil
	case !h.Run.IsUndo() && c.holdLeft(h.Namespace, h.Run.ID) > 0:
		return obstacle{what: describeRelease(h, head)}, nil
	}
	return c.uninterruptible(h, who.withData)
}

func describeRelease(h *release.History, r *release.Release) string {
	return fmt.Sprintf("%s by %s", h.Label(r.Number), r.User)
}

// uninterruptible returns the step of a History's run that no other release may interrupt. An undo with
// data may stop a migration, because it discards the migration's writes.
func (c *Controller) uninterruptible(h *release.History, withData bool) (obstacle, error) {
	run := h.RunOf(h.Head())
	if !run.Active() {
		return obstacle{}, nil
	}

	name := describeRelease(h, h.Head())
	if len(run.In(release.StepReturning)) > 0 {
		return obstacle{what: "the rollback of " + name}, nil
	}
	for _, f := range run.Files {
		if f.InFlight() {
			return obstacle{what: "the write of " + f.Path + " in " + name}, nil
		}
	}

	for _, s := range run.In(release.StepPreparing, release.StepUpdating) {
		if !s.Migration || withData {
			continue
		}

		status, err := c.newObserver(h.Namespace).status(s)
		if err != nil {
			return obstacle{}, err
		}

		backsOff := len(status.Started) > 0 && !status.Running
		if status.Health == plan.Progressing && !status.Blocked && !backsOff {
			hint := fmt.Sprintf(`to stop it, run "skein delete job/%s -n %s"`, s.Workload.Name, h.Namespace)
			return obstacle{what: "service " + s.Service + " of " + name, hint: hint}, nil
		}
	}
	return obstacle{}, nil
}

func (c *Controller) holdOf(namespace string) hold {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.holds[namespace]
}

func (c *Controller) isHolder(namespace, id string) bool {
	current := c.holdOf(namespace)
	return current.valid() && current.id == id
}

// hasSuccessor reports whether another client is preparing a release to replace the run with an ID. That
// run then begins no further step, because the client relies on what it has read.
func (c *Controller) hasSuccessor(namespace, id string) bool {
	current := c.holdOf(namespace)
	return current.valid() && current.id != id && !current.watching
}

func (c *Controller) markWatching(namespace, id string) {
	c.editHold(namespace, id, func(h *hold) { h.watching = true })
}

func (c *Controller) dropHold(namespace, id string) {
	c.editHold(namespace, id, func(h *hold) { h.renewed = time.Time{} })
}

func (c *Controller) editHold(namespace, id string, edit func(*hold)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if current, ok := c.holds[namespace]; ok && current.id == id {
		edit(&current)
		c.holds[namespace] = current
	}
}

// holdsMismatchedCode reports whether a stuck undo has reverted a project's data, but not its
// workloads. Only another undo with data may replace it, because anything else would start those
// workloads before it has changed them.
func (c *Controller) holdsMismatchedCode(h *release.History) (bool, error) {
	u := h.Undo
	if u == nil || !u.Stuck() || !u.WithData() || !h.IsProject() {
		return false, nil
	}

	live, err := c.projectObjects(h.Namespace, workloadKinds)
	if err != nil || len(live) == 0 {
		return false, err
	}
	target := h.Numbered(u.To)
	return target == nil || target.Fingerprint != fingerprintOf(live), nil
}

// holdLeft returns how much longer the client of a release may stay silent.
func (c *Controller) holdLeft(namespace, id string) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()

	renewed := c.start
	if current := c.holds[namespace]; current.id == id {
		renewed = current.renewed
	}
	return holdTimeout - time.Since(renewed)
}

func checkID(id string) error {
	if id == "" || len(id) > maxID {
		return refuse("", "the request needs an ID of at most %d bytes", maxID)
	}
	return nil
}

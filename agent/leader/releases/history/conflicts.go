package history

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// Conflicts decides which request may change a project.
type Conflicts struct {
	Waiters Waiters

	term  *controller.Term
	live  *observe.Cluster
	start time.Time // of the term

	mu           sync.Mutex
	reservations map[string]reservation // by namespace
}

// NewConflicts returns the Conflicts for one term.
func NewConflicts(term *controller.Term, live *observe.Cluster) *Conflicts {
	return &Conflicts{term: term, live: live, start: time.Now(), reservations: map[string]reservation{}}
}

// An Obstacle is what a request has to wait for. The zero value is none.
type Obstacle struct {
	What string
	Hint string // how to end it; may be empty
	// Interruptible is true for a trial or an automatic update that no client is watching.
	Interruptible bool
}

// Exists reports whether the request must wait.
func (o Obstacle) Exists() bool { return o.What != "" }

// A Claimant is a request that needs a project or a Deployment for itself.
type Claimant struct {
	ID, User     string
	WithData     bool // it is an undo with data
	AwaitsUpdate bool // it does not replace an automatic update
}

// Acquire takes or renews the reservation for the owner of a History, unless it returns an obstacle. Without an
// ID, it only checks.
func (c *Conflicts) Acquire(key state.Key, who Claimant) (Obstacle, error) {
	if err := c.checkOwner(key.Namespace); err != nil {
		return Obstacle{}, err
	}

	placed, err := object.PlacementOf(c.term.Store, key.Namespace)
	if err != nil {
		return Obstacle{}, err
	}
	if placed != nil && placed.Status.Move.Active() {
		return Obstacle{What: placed.Status.Move.Describe()}, nil
	}

	running := false
	for _, row := range c.term.Store.List(release.KindHistory, key.Namespace, "") {
		if key.Name != release.ProjectHistory && row.Key.Name != release.ProjectHistory && row.Key != key {
			continue // Deployments do not exclude each other
		}

		h, err := object.Decode[release.History](row)
		if err != nil {
			return Obstacle{}, err
		}

		running = running || h.Run.Active() || h.Trial.Undecided()
		found, err := c.obstacleIn(h, who)
		if found.Exists() || err != nil {
			return found, err
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	current := c.reservations[key.Namespace]
	needed := running || !current.watching
	if current.id != who.ID && current.valid() && needed {
		return Obstacle{What: "another command by " + current.user}, nil
	}

	if who.ID != "" {
		maps.DeleteFunc(c.reservations, func(_ string, other reservation) bool { return !other.valid() })
		watching := current.id == who.ID && current.watching
		c.reservations[key.Namespace] = reservation{id: who.ID, user: who.User, renewed: time.Now(), watching: watching}
	}
	return Obstacle{}, nil
}

// checkOwner refuses any change of a project that Docker owns, or that is on its way there.
func (c *Conflicts) checkOwner(namespace string) error {
	p, err := object.DockerProjectOf(c.term.Store, namespace)
	if p == nil {
		return err
	}
	if reason, hint := p.Refusal(); reason != "" {
		return Refuse(hint, "%s", reason)
	}
	return nil
}

// AcquireToCommit is like Acquire for a request that commits h. That commit conflicts with the move of a path
// that begins in between. The move's own commit checks the History in turn, so only one of them succeeds.
func (c *Conflicts) AcquireToCommit(h *Copy, who Claimant) (Obstacle, error) {
	// Acquire reads the placement later, so it sees every move that this version has.
	if row, exists := c.term.Store.Get(object.PlacementKey(h.Namespace)); exists {
		h.conditions = append(h.conditions, object.Check(row.Key, row.Version))
	}
	return c.Acquire(h.Key(), who)
}

// AcquireToWrite is like AcquireToCommit for an apply that is about to replace the project's run. That run
// may have begun a step since the apply first got its reservation.
func (c *Conflicts) AcquireToWrite(h *Copy, id, user string) (Obstacle, error) {
	found, err := c.AcquireToCommit(h, Claimant{ID: id, User: user})
	if found.Exists() || err != nil {
		return found, err
	}

	if h.Pending() != nil {
		return Obstacle{What: "a snapshot of " + h.Subject()}, nil
	}
	return c.Uninterruptible(h.History, false)
}

func (c *Conflicts) obstacleIn(h *release.History, who Claimant) (Obstacle, error) {
	mismatched, err := c.hasMismatchedCode(h)
	if err != nil {
		return Obstacle{}, err
	}

	head := h.Head()
	own := h.Newest(func(r *release.Release) bool { return who.ID != "" && r.ID == who.ID })

	switch {
	case h.Trial != nil && h.Trial.ID == who.ID:
		return Obstacle{}, nil
	case h.Hold.Is(release.HoldChecking):
		return Obstacle{What: "the check of what last ran in " + h.Subject()}, nil
	case h.Trial.Undecided():
		hint := `to undo the trial, run "` + h.Command("abort") + `"`
		return Obstacle{What: trial.Describe(h), Hint: hint, Interruptible: own == nil && c.HasUnwatchedTrial(h)}, nil
	case h.Trial.Active() && !h.Trial.IsStuck():
		return Obstacle{What: trial.Describe(h)}, nil
	case h.Undo != nil && !h.Undo.Stuck(), mismatched && !who.WithData:
		return Obstacle{What: fmt.Sprintf("an undo of %s by %s", h.Subject(), h.Undo.User)}, nil
	case own == head && own != nil:
		return Obstacle{}, nil
	case own != nil:
		return Obstacle{What: describeRelease(h, head)}, nil
	case !h.Run.Active(), h.Run.ID == who.ID, c.isReservedBy(h.Namespace, who.ID):
		return Obstacle{}, nil
	case h.RunOf(head) == nil:
		return c.Uninterruptible(h, who.WithData)
	case who.AwaitsUpdate && RunsUpdate(h):
		return Obstacle{What: describeRelease(h, head), Interruptible: true}, nil
	case !h.Run.IsUndo() && c.ReservationLeft(h.Namespace, h.Run.ID) > 0:
		return Obstacle{What: describeRelease(h, head)}, nil
	}
	return c.Uninterruptible(h, who.WithData)
}

// HasUnwatchedTrial reports whether a History has an undecided trial that no client is watching.
func (c *Conflicts) HasUnwatchedTrial(h *release.History) bool {
	if !h.Trial.Undecided() {
		return false
	}
	return h.Trial.Unattended || c.ReservationLeft(h.Namespace, h.Trial.ID) <= 0
}

// RunsUpdate reports whether the newest release is an automatic update that is still running.
func RunsUpdate(h *release.History) bool {
	return h.RunOf(h.Head()).Active() && h.Head().Origin == release.ByUpdate
}

func describeRelease(h *release.History, r *release.Release) string {
	return fmt.Sprintf("%s by %s", h.Label(r.Number), r.User)
}

// DescribeRun names the run of a History for a request that waits for it.
func DescribeRun(h *release.History) string {
	if r := h.Numbered(h.Run.Number); r != nil {
		return describeRelease(h, r)
	}
	return "another command"
}

// Uninterruptible returns the step of a History's run that no other release may interrupt. An undo with
// data may stop a migration, because it discards the migration's writes.
func (c *Conflicts) Uninterruptible(h *release.History, withData bool) (Obstacle, error) {
	run := h.Run
	if !run.Active() {
		return Obstacle{}, nil
	}

	name := DescribeRun(h)
	if len(run.In(release.StepReturning)) > 0 {
		return Obstacle{What: "the rollback of " + name}, nil
	}
	for _, f := range run.Files {
		if f.InFlight() {
			return Obstacle{What: "the write of " + f.Path + " in " + name}, nil
		}
	}

	for _, s := range run.In(release.StepPreparing, release.StepUpdating) {
		if !s.Migration || withData {
			continue
		}

		status, err := c.live.NewObserver(h.Namespace).Status(s)
		if err != nil {
			return Obstacle{}, err
		}

		backsOff := len(status.Started) > 0 && !status.Running
		if status.Health == plan.Progressing && !status.Blocked && !backsOff {
			hint := fmt.Sprintf(`to stop it, run "skein delete job/%s -n %s"`, s.Workload.Name, h.Namespace)
			return Obstacle{What: "service " + s.Service + " of " + name, Hint: hint}, nil
		}
	}
	return Obstacle{}, nil
}

// hasMismatchedCode reports whether a stuck undo has reverted a project's data, but not its
// workloads. Only another undo with data may replace it, because anything else would start those
// workloads before it has changed them.
func (c *Conflicts) hasMismatchedCode(h *release.History) (bool, error) {
	u := h.Undo
	if u == nil || !u.Stuck() || !u.WithData() || !h.IsProject() {
		return false, nil
	}

	live, err := c.live.ProjectObjects(h.Namespace, observe.WorkloadKinds)
	if err != nil || len(live) == 0 {
		return false, err
	}
	target := h.Numbered(u.To)
	return u.RevertsDirectories() || target == nil || target.Fingerprint != plan.Fingerprint(live), nil
}

// HasOpenWork reports whether an earlier command would still change the live project, or a hold keeps
// it from running. A request for
// exactly the live project must then replace it.
func HasOpenWork(h *Copy) bool {
	if h.Undo != nil || h.Trial.Active() || h.Hold != nil {
		return true
	}
	if !h.Run.Active() || h.Run.Halt != nil {
		return false
	}
	return slices.ContainsFunc(h.Run.In(release.StepPending, release.StepPreparing), (*release.Step).Changes)
}

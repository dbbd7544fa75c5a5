package releases

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func enterPhase(t *release.Trial, phase release.TrialPhase) {
	t.Phase = phase
	t.Waiting = ""
	t.Stuck = ""
	t.Up = nil
}

// abortTrial rejects a trial for a reason that does not blame its version.
func (c *Controller) abortTrial(h *history, reason string) error {
	return c.rejectTrial(h, release.VerdictAborted, &release.Problem{Cause: release.CauseInterrupted, Message: clip(reason)})
}

// rejectTrial records the verdict against an undecided trial, and begins the shortest way back.
func (c *Controller) rejectTrial(h *history, verdict release.Verdict, problem *release.Problem) error {
	t := h.Trial
	t.Verdict = verdict
	t.Problem = problem
	h.Run = nil

	in, err := c.liveInput(h.Namespace)
	if err != nil {
		return err
	}
	if t.In(release.TrialStarting) {
		enterPhase(t, release.TrialUndoing)
		tried := h.Head()
		images := tried.Images // also those of the services that have not begun
		err := c.capture(h, tried, in.Live)
		tried.Images = images
		tried.Ended = c.now()
		return err
	}

	// Neither objects nor data have changed.
	h.Releases = h.Releases[:len(h.Releases)-1]
	h.Head().Data = nil
	t.Number = 0
	if t.In(release.TrialPreparing, release.TrialHolding) {
		c.endTrial(h)
		return nil
	}

	in.Desired = in.Live
	in.Dependencies = recordedGraph(h.Head(), in.Live)
	run := plan.Compile(in)
	plan.KeepExited(run)
	plan.FromStop(run, t.Exited)
	run.ID = c.term.UID()
	t.Recovery = run.ID
	return c.startRun(h, run)
}

// joinTrial relates a new run to the active trial, if any. The run either starts the earlier version,
// or is a user's way out of a stuck trial.
func (c *Controller) joinTrial(h *history, run *release.Run) {
	t := h.Trial
	if !t.Active() || run.ID == t.ID {
		return
	}

	run.Stopped = true
	if run.ID != t.Recovery {
		c.endTrial(h)
		return
	}
	t.Undone = run.IsUndo()
	enterPhase(t, release.TrialRecovering)
}

// endTrial opens the project.
func (c *Controller) endTrial(h *history) {
	h.Trial.Ended = c.term.Now().UTC()
	h.Trial.Waiting = ""
	h.Trial.Up = nil
	h.Trial.Baseline = release.Inspection{}
	if h.Run != nil {
		h.recordRun()
	}
}

// recordTrial copies the state of the trial to its release. It overrides that of the run, which ends
// before the verdict.
func (h *history) recordTrial() {
	t := h.Trial
	if t == nil || h.Numbered(t.Number) == nil {
		return
	}

	r := h.Numbered(t.Number)
	r.Verdict = t.Verdict
	if t.Verdict == release.VerdictPassed {
		return
	}
	r.Outcome = t.Outcome()
	r.Problem = t.Problem
	r.Summary = t.Summary()
	for i := range r.Services {
		if s := &r.Services[i]; t.Undone && s.State != release.ServiceUnchanged {
			s.State = release.ServiceRolledBack
		}
	}
}

// closureOps returns the operations that make a project's Closure match its trial.
func (c *Controller) closureOps(h *history) ([]*logv1.Op, error) {
	if h.Trial == nil {
		return nil, nil
	}

	key := object.ClosureKey(h.Namespace)
	row, exists := c.term.Store.Get(key)
	stage := h.Trial.Stage()
	if stage == "" && exists {
		return []*logv1.Op{object.Remove(row, c.term.Now())}, nil
	}

	closure := &release.Closure{Claims: h.Trial.Claims}
	if exists {
		stored, err := object.Decode[release.Closure](row)
		if err != nil {
			return nil, err
		}
		closure = stored
	}
	if closure.Stage == stage {
		return nil, nil
	}

	if !exists {
		closure.Namespace = key.Namespace
		closure.Name = key.Name
		closure.Images = h.trialDigests()
		closure.UID = types.UID(c.term.UID())
		closure.CreationTimestamp = controller.Stamp(c.term.Now())
	}
	closure.Stage = stage
	op, err := object.Put(closure, object.Version(closure))
	return []*logv1.Op{op}, err
}

// trialDigests returns the digests of the images of both versions.
func (h *history) trialDigests() (digests []string) {
	for _, image := range slices.Concat(h.Numbered(h.Trial.Previous).Images, h.Head().Images) {
		if image.Digest != "" && !slices.Contains(digests, image.Digest) {
			digests = append(digests, image.Digest)
		}
	}
	return digests
}

// commitTrial stores a History whose trial was active, and records an Event if that has ended.
func (c *Controller) commitTrial(ctx context.Context, h *history) error {
	if err := c.commit(ctx, h); err != nil {
		return err
	}

	switch t := h.Trial; {
	case t.Active():
	case t.Verdict == release.VerdictPassed:
		c.event(h, corev1.EventTypeNormal, "TrialPassed", h.Label(t.Number)+" passed its trial")
	default:
		c.event(h, corev1.EventTypeWarning, "TrialEnded", t.Problem.Message+"; "+t.Summary())
	}
	return nil
}

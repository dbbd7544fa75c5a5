package history

import (
	"slices"
	"strings"
	"unicode"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/undo"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Limits on a git commit, in bytes.
const (
	maxHash    = 64
	maxSubject = 100
)

// NewRelease returns the record of an apply that begins now.
func (c *Catalog) NewRelease(id, user string, commit *skeinv1.GitCommit) release.Release {
	return release.Release{
		ID: id, Origin: release.ByApply, At: c.live.Now(), Outcome: release.InProgress, User: user,
		Commit: release.Commit{
			Hash:    kind.ClipTo(printable(commit.GetHash()), maxHash),
			Subject: kind.ClipTo(printable(commit.GetSubject()), maxSubject),
			Dirty:   commit.GetDirty(),
		},
	}
}

func printable(text string) string {
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }), " ")
}

// Supersede makes the newest release describe the project as it is now, before another release
// follows. An undo then returns to the objects that ran on the data of that moment. If something
// other than a release has changed the project, its state becomes a release of its own.
func (c *Catalog) Supersede(h *Copy, live plan.Objects) error {
	undo.EndStuck(h.History, c.live.Now())
	head := h.Head()
	judged := h.LastRunOf(head) != nil
	c.ReplaceRun(h)

	running := len(live.Workloads()) > 0
	same := running && head != nil && (head.Fingerprint == "" || head.Fingerprint == plan.Fingerprint(live))
	if head != nil && !judged {
		if same {
			head.Outcome = plan.LaterOutcome(head.Outcome, plan.ShownOutcome(live))
		}
		switch head.Outcome {
		case release.InProgress:
			head.Outcome = release.Interrupted
		case release.RollingOut:
			head.Outcome = release.Replaced
		default:
		}
	}

	if running && !same {
		found := release.Release{Origin: release.Found, At: c.live.Now(), Ended: c.live.Now(), Outcome: plan.ShownOutcome(live)}
		if found.Outcome == release.RollingOut {
			found.Outcome = release.Succeeded // a Pod that is not ready now does not make the version bad
		}
		head = h.Add(found)
	}
	if head == nil {
		return nil
	}
	return c.Capture(h, head, c.withStoppedServicesStarted(h, head, live))
}

// withStoppedServicesStarted gives the services that were scaled to 0 after a release the replicas
// that they had in it. An undo to the release would otherwise stop them again.
func (c *Catalog) withStoppedServicesStarted(h *Copy, r *release.Release, live plan.Objects) plan.Objects {
	isStopped := func(obj object.Object) bool {
		d, ok := obj.(*appsv1.Deployment)
		return ok && kind.Deref(d.Spec.Replicas) == 0
	}
	if !slices.ContainsFunc(live, isStopped) {
		return live
	}
	applied, err := c.ReadContent(h, r.Number)
	if err != nil {
		return live // the release has no earlier record
	}

	started := slices.Clone(live)
	for i, obj := range live {
		if earlier, ok := applied.Find(plan.RefOf(obj)).(*appsv1.Deployment); ok && isStopped(obj) {
			d := obj.(*appsv1.Deployment).DeepCopy()
			d.Spec.Replicas = earlier.Spec.Replicas
			started[i] = d
		}
	}
	return started
}

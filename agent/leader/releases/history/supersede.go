package history

import (
	"context"
	"slices"
	"strings"
	"unicode"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/releases/observe"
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
//
// covered has the services that the user has included in that next release.
func (c *Catalog) Supersede(h *Copy, live, covered plan.Objects) error {
	undo.EndStuck(h.History, c.live.Now())
	head := h.Head()
	judged := h.LastRunOf(head) != nil
	c.ReplaceRun(h)

	running := len(live.Workloads()) > 0
	same := running && head != nil && describes(head, live)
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
	return c.Capture(h, head, c.withStoppedServicesStarted(h, head, live, covered))
}

// RecordBeforeDown records a project that runs other images than its newest release, as after a restore. Once
// it is down, the next apply could not name the version that its data belongs to, and would take no snapshot.
func (c *Catalog) RecordBeforeDown(ctx context.Context, h *Copy) error {
	live, err := c.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
	if err != nil || h.Undo != nil || len(live.Workloads()) == 0 {
		return err
	}

	if head := h.Head(); head != nil {
		isOther := func(image release.Image) bool { return !slices.Contains(head.Images, image) }
		hasOtherImage := slices.ContainsFunc(plan.ListImages(live), isOther) // an interrupted "down" leaves only fewer
		if !hasOtherImage || describes(head, live) {
			return nil
		}
	}

	if err := c.Supersede(h, live, live); err != nil {
		return err
	}
	return c.Commit(ctx, h)
}

// describes reports whether the services run what they ran in a release.
func describes(r *release.Release, live plan.Objects) bool {
	return r.Fingerprint == "" || r.Fingerprint == plan.Fingerprint(live)
}

// withStoppedServicesStarted gives the services that were scaled to 0 after a release the replicas
// that they had in it. An undo to the release would otherwise stop them again. It skips
// those that are not covered, such as the services of an inactive profile.
func (c *Catalog) withStoppedServicesStarted(h *Copy, r *release.Release, live, covered plan.Objects) plan.Objects {
	resumes := func(obj object.Object) bool {
		return isStopped(obj) && covered.Find(plan.RefOf(obj)) != nil
	}
	if !slices.ContainsFunc(live, resumes) {
		return live
	}
	applied, err := c.ReadContent(h, r.Number)
	if err != nil {
		return live // the release has no earlier record
	}

	started := slices.Clone(live)
	for i, obj := range live {
		if earlier, ok := applied.Find(plan.RefOf(obj)).(*appsv1.Deployment); ok && resumes(obj) {
			d := obj.(*appsv1.Deployment).DeepCopy()
			d.Spec.Replicas = earlier.Spec.Replicas
			started[i] = d
		}
	}
	return started
}

func isStopped(obj object.Object) bool {
	d, ok := obj.(*appsv1.Deployment)
	return ok && kind.Deref(d.Spec.Replicas) == 0
}

package releases

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// holdTimeout is how long a hold lasts without a request of its client.
	holdTimeout = 15 * time.Second
	// followTime is how long after its end the outcome of a release can change. It exceeds the
	// default progress deadline and the trial period of a revision.
	followTime = 20 * time.Minute

	// Limits on what a client adds to a History, in bytes.
	maxID      = 40
	maxHash    = 64
	maxSubject = 100
)

// A hold gives one apply or undo the exclusive use of a project. Holds are in memory. A release in
// progress keeps its hold across a change of leader, because it is in the History.
type hold struct {
	id, user string
	renewed  time.Time
}

// obstacle returns what keeps the request id from changing the owner of a History, or "". withData is
// true for an undo with data. The caller holds c.mu.
func (c *Controller) obstacle(key state.Key, id string, withData bool) (string, error) {
	for _, row := range c.term.Store.List(release.KindHistory, key.Namespace, "") {
		if key.Name != release.ProjectHistory && row.Key.Name != release.ProjectHistory && row.Key != key {
			continue // Deployments do not exclude each other
		}
		h, err := object.Decode[release.History](row)
		if err != nil {
			return "", err
		}

		mismatched, err := c.holdsMismatchedCode(h)
		if err != nil {
			return "", err
		}

		head := h.Head()
		own := h.Newest(func(r *release.Release) bool { return id != "" && r.ID == id })
		switch {
		case h.Undo != nil && !h.Undo.Stuck(), mismatched && !withData:
			return fmt.Sprintf("an undo of %s by %s", h.Subject(), h.Undo.User), nil
		case own == head && own != nil:
			return "", nil
		case own != nil, head != nil && head.Outcome == release.InProgress && h.Undo == nil:
			return fmt.Sprintf("%s by %s", h.Label(head.Number), head.User), nil
		}
	}

	if other, ok := c.holds[key.Namespace]; ok && other.id != id && time.Since(other.renewed) < holdTimeout {
		return "another command by " + other.user, nil
	}
	return "", nil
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
	return target == nil || target.Fingerprint != live.fingerprint(), nil
}

// acquire takes or renews a hold, unless it returns an obstacle. Without an ID, it only checks.
func (c *Controller) acquire(key state.Key, id, user string, withData bool) (obstacle string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	obstacle, err = c.obstacle(key, id, withData)
	if obstacle == "" && err == nil && id != "" {
		maps.DeleteFunc(c.holds, func(_ string, other hold) bool { return time.Since(other.renewed) >= holdTimeout })
		c.holds[key.Namespace] = hold{id: id, user: user, renewed: time.Now()}
	}
	return obstacle, err
}

func (c *Controller) dropHold(namespace, id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.holds[namespace].id == id {
		delete(c.holds, namespace)
	}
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

// Record handles one step of the apply of a Compose project.
func (c *Controller) Record(ctx context.Context, user string, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	if err := checkID(req.GetId()); err != nil {
		return nil, err
	}
	if c.term.Format() < release.Format {
		return &skeinv1.RecordReleaseResponse{Unsupported: true}, nil
	}

	key := object.ProjectHistoryKey(req.GetNamespace())
	obstacle, err := c.acquire(key, req.GetId(), user, false)
	if obstacle != "" || err != nil {
		return &skeinv1.RecordReleaseResponse{HeldBy: obstacle}, err
	}

	resp := &skeinv1.RecordReleaseResponse{}
	switch req.GetStep() {
	case skeinv1.ReleaseStep_RELEASE_STEP_BEGIN:
		err = c.update(ctx, key, func(h *history) error { return c.begin(ctx, h, user, req, resp) })
	case skeinv1.ReleaseStep_RELEASE_STEP_END:
		err = c.update(ctx, key, func(h *history) error { return c.end(ctx, h, user, req, resp) })
		if err == nil {
			c.dropHold(key.Namespace, req.GetId())
		}
	default:
	}
	return resp, err
}

func (c *Controller) hasNamespace(name string) bool {
	_, exists := c.term.Store.Get(state.Key{Kind: object.KindNamespace, Name: name})
	return exists && !c.term.Cache.IsTerminating(name)
}

func (c *Controller) newRelease(user string, req *skeinv1.RecordReleaseRequest) release.Release {
	commit := req.GetCommit()
	return release.Release{
		ID: req.GetId(), Origin: release.ByApply, At: c.now(), Outcome: release.InProgress, User: user,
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

// begin records a release, and requests snapshots of the data that its predecessor leaves.
func (c *Controller) begin(ctx context.Context, h *history, user string, req *skeinv1.RecordReleaseRequest, resp *skeinv1.RecordReleaseResponse) error {
	resp.Pending = h.Pending() != nil // also those of an interrupted apply, which must not see this one's writes
	if head := h.Head(); head != nil && head.ID == req.GetId() {
		resp.Number = head.Number
		resp.Warnings = snapshotWarnings(h.Numbered(head.Number - 1))
		return nil
	}
	if resp.GetPending() || !req.GetChanges() && h.Undo == nil || !c.hasNamespace(h.Namespace) {
		return nil // the first release of a new namespace is recorded at its end
	}

	live, err := c.projectObjects(h.Namespace, projectKinds)
	if err != nil {
		return err
	}
	if err := c.supersede(h, live); err != nil {
		return err
	}
	if previous := h.Head(); previous != nil {
		previous.Data = release.PendingData(c.term.UID(), c.claimsOf(live))
	}

	resp.Number = h.Add(c.newRelease(user, req)).Number
	resp.Pending = h.Pending() != nil
	return c.commit(ctx, h)
}

// claimsOf returns the claims that a project has or mounts.
func (c *Controller) claimsOf(live objects) []string {
	claims := object.MountsOf(c.term.Store, live...).Claims
	for _, obj := range live {
		if object.KindOf(obj).Name == object.KindPersistentVolumeClaim {
			claims[obj.GetName()] = true
		}
	}
	return slices.Sorted(maps.Keys(claims))
}

// snapshotWarnings describes the snapshots of a release that have failed. r may be nil.
func snapshotWarnings(r *release.Release) (warnings []string) {
	if r == nil {
		return nil
	}
	for _, claim := range r.Data.In(storage.ClaimFailed) {
		warnings = append(warnings, fmt.Sprintf("cannot take a snapshot of persistentvolumeclaim/%s, so an undo of this release cannot include the data: %s",
			claim.Claim, claim.Problem))
	}
	return warnings
}

// supersede makes the newest release describe the project as it is now, before another release
// follows. An undo then returns to the objects that ran on the data of that moment. If something
// other than a release has changed the project, its state becomes a release of its own.
func (c *Controller) supersede(h *history, live objects) error {
	c.endStuckUndo(h)

	head := h.Head()
	running := len(live.workloads()) > 0
	same := running && head != nil && (head.Fingerprint == "" || head.Fingerprint == live.fingerprint())
	if head != nil {
		if same {
			head.Outcome = laterOutcome(head.Outcome, live.outcome())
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
		found := release.Release{Origin: release.Found, At: c.now(), Ended: c.now(), Outcome: live.outcome()}
		if found.Outcome == release.RollingOut {
			found.Outcome = release.Succeeded // a Pod that is not ready now does not make the version bad
		}
		head = h.Add(found)
	}
	if head == nil {
		return nil
	}
	return c.capture(h, head, c.withStoppedServicesStarted(h, head, live))
}

// withStoppedServicesStarted gives the services that were scaled to 0 after a release the replicas
// that they had in it. An undo to the release would otherwise stop them again.
func (c *Controller) withStoppedServicesStarted(h *history, r *release.Release, live objects) objects {
	isStopped := func(obj object.Object) bool {
		d, ok := obj.(*appsv1.Deployment)
		return ok && kind.Deref(d.Spec.Replicas) == 0
	}
	if !slices.ContainsFunc(live, isStopped) {
		return live
	}
	applied, err := c.readContent(h, r.Number)
	if err != nil {
		return live // the release has no earlier record
	}

	started := slices.Clone(live)
	for i, obj := range live {
		if earlier, ok := applied.find(object.KeyOf(obj)).(*appsv1.Deployment); ok && isStopped(obj) {
			d := obj.(*appsv1.Deployment).DeepCopy()
			d.Spec.Replicas = earlier.Spec.Replicas
			started[i] = d
		}
	}
	return started
}

// laterOutcome returns the outcome of a release whose workloads show another one by now.
func laterOutcome(recorded, shown release.Outcome) release.Outcome {
	if recorded == release.RollingOut || shown == release.RolledBack && (recorded == release.Succeeded || recorded == release.Failed) {
		return shown
	}
	return recorded
}

var outcomes = map[skeinv1.ReleaseOutcome]release.Outcome{
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_SUCCEEDED:   release.Succeeded,
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_APPLIED:     release.RollingOut,
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_FAILED:      release.Failed,
	skeinv1.ReleaseOutcome_RELEASE_OUTCOME_INTERRUPTED: release.Interrupted,
}

// end records the outcome of an apply.
func (c *Controller) end(ctx context.Context, h *history, user string, req *skeinv1.RecordReleaseRequest, resp *skeinv1.RecordReleaseResponse) error {
	outcome, began := outcomes[req.GetOutcome()]
	head := h.Head()
	own := head != nil && head.ID == req.GetId()
	completes := head != nil && head.Outcome != release.Succeeded && outcome == release.Succeeded && !req.GetChanges()
	isFirst := head == nil && req.GetChanges()
	if !began || !own && !completes && !isFirst || !c.hasNamespace(h.Namespace) {
		return nil
	}

	live, err := c.projectObjects(h.Namespace, projectKinds)
	if err != nil {
		return err
	}
	switch {
	case isFirst:
		head = h.Add(c.newRelease(user, req))
	case !own && head.Fingerprint != live.fingerprint():
		return nil // the unchanged apply has confirmed something else
	}

	if outcome == release.Failed {
		outcome = laterOutcome(outcome, live.outcome())
	}
	if err := c.finish(h, outcome, live); err != nil {
		return err
	}
	resp.Number = head.Number
	if err := c.describeEnd(h, live, resp); err != nil {
		return err
	}
	return c.commit(ctx, h)
}

// finish records the outcome and the objects of the newest release.
func (c *Controller) finish(h *history, outcome release.Outcome, live objects) error {
	head := h.Head()
	head.Outcome = outcome
	head.Ended = c.now()
	return c.capture(h, head, live)
}

// describeEnd adds the warnings about a release that has just ended.
func (c *Controller) describeEnd(h *history, live objects, resp *skeinv1.RecordReleaseResponse) error {
	head := h.Head()
	resp.Warnings = nil
	if head.ContentSize == 0 && len(live.workloads()) > 0 {
		resp.Warnings = append(resp.Warnings, fmt.Sprintf("an undo cannot return to %s, because its objects exceed %d MiB when compressed",
			h.Label(head.Number), release.MaxContent>>20))
	}
	if head.Outcome == release.Succeeded || head.Outcome == release.RollingOut {
		return nil
	}

	warning, err := c.dataWarning(h, live)
	if warning != nil {
		resp.DataWarning = warning.Text
		resp.DataHint = warning.Advice()
	}
	return err
}

// dataWarning returns the warning about the data of a release that has failed, or nil.
func (c *Controller) dataWarning(h *history, live objects) (*object.DataWarning, error) {
	if warning, err := object.MigrationWarning(c.term.Store, h.History); warning != nil || err != nil {
		return warning, err
	}
	for _, obj := range live {
		if outcomeOf(obj) != release.RolledBack {
			continue
		}
		rollout, err := c.rolloutOf(object.KeyOf(obj))
		if err != nil {
			return nil, err
		}
		if warning, err := object.RollbackWarning(c.term.Store, rollout); warning != nil || err != nil {
			return warning, err
		}
	}
	return nil, nil
}

// followHead updates the outcome of a project's newest release once its client is gone.
func (c *Controller) followHead(ctx context.Context, h *history) (time.Duration, error) {
	head := h.Head()
	if head == nil {
		return 0, nil
	}
	if head.Outcome == release.InProgress {
		if left := c.holdLeft(h.Namespace, head.ID); left > 0 {
			return left, nil
		}
		live, err := c.projectObjects(h.Namespace, projectKinds)
		if err != nil {
			return 0, err
		}
		if err := c.finish(h, release.Interrupted, live); err != nil {
			return 0, err
		}
		return 0, c.commit(ctx, h)
	}

	recent := c.term.Now().Sub(head.Ended) < followTime
	if !recent && head.Outcome != release.RollingOut {
		return 0, nil
	}
	live, err := c.projectObjects(h.Namespace, workloadKinds)
	if err != nil {
		return 0, err
	}

	outcome := head.Outcome
	if len(live) > 0 && head.Fingerprint == live.fingerprint() {
		outcome = laterOutcome(outcome, live.outcome())
	} else if outcome == release.RollingOut {
		outcome = release.Replaced
	}
	switch {
	case outcome != head.Outcome:
		head.Outcome = outcome
		return 0, c.commit(ctx, h)
	case outcome == release.RollingOut && recent:
		return time.Second, nil
	}
	return 0, nil // a resync checks again
}

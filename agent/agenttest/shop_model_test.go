package agenttest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// The model uses only the users' inputs and the history as the API lists it. It never reads how the
// leader stores a release.

// A step lasts from a user's command until the shop is steady again.
type step struct {
	mishap        mishap
	migrationTime time.Duration
	revertsData   bool
	scales        bool
	lacksRoom     bool       // for snapshots of directories
	trial         *trialStep // nil in other steps
	contest       *contest   // nil in other steps

	submissions []*submission // in the order in which they began
	before      era           // the state at the beginning
	started     []*instance
	// directorySnapshots is how often a node has begun one, other than for a revert.
	directorySnapshots int
}

// A submission is an apply or an undo.
type submission struct {
	cmd        *command
	mishap     mishap
	desired    lineup
	target     int64 // of an undo
	unrecorded bool  // the command is known to have recorded no release
	isTrial    bool
	endsTrial  bool // it is the undo with data that the cluster itself has requested

	// predict sets these fields.
	release       *skeinv1.ReleaseInfo // nil if there is none
	before, after lineup
}

// An era is the state in which a release was when the next one began.
type era struct {
	ran lineup
	// The remaining fields are not set if the next release began before the shop was steady.
	steady bool
	schema []string
	// The release's snapshot has at least the uploads from before the next command, and at most
	// those from before the first container with a new version.
	minUploads       volumetest.Data
	maxUpload        int64 // 0 if there was no such container
	savedDirectories bool  // that snapshot must include the directories

	withData bool   // the release is an undo with data
	target   int64  // the release is an undo to this one
	shipped  choice // the templates, without the worker's edits
}

func (e *era) isTarget() bool { return e.steady && !e.ran.mayFail() }

const (
	// clientSilence is how long the cluster waits for a client that it no longer hears from.
	clientSilence = 15 * time.Second
	slowMigration = clientSilence + 5*time.Second
)

// begin starts a step.
func (s *shop) begin(next *step) {
	if next.mishap == lostClient && s.chance(50) {
		next.migrationTime = slowMigration
	}
	next.migrationTime = cmp.Or(next.migrationTime, pickOne(s.random, 300*time.Millisecond, 2*time.Second))
	next.before = era{schema: s.schema(), minUploads: s.volume("db").writes}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.step = next
}

func (s *shop) setCurrent(current lineup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = current
}

func (s *shop) expect(r *submission) *submission {
	guarded := s.current[shopTemplates][0]["templates/mail"] == workerText
	if guarded && !s.step.revertsData {
		r.desired[shopTemplates] = s.current[shopTemplates]
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.step.submissions = append(s.step.submissions, r)
	return r
}

// expectApply adds an apply of the present checkout to the step.
func (s *shop) expectApply(m mishap, flags []string) *submission {
	desired := lineup{}
	for _, part := range append([]string{shopMigrate}, shopParts...) {
		for _, build := range s.resolve(s.source.reference(part), slices.Contains(flags, "--pull")) {
			desired[part] = desired[part].or(choice{s.source.version(part, build)})
		}
	}

	// Until a release succeeds, the project's digest may be the running or the requested one.
	s.builds = append(s.builds, desired.builds()...)
	return s.expect(&submission{mishap: m, desired: desired})
}

// resolve returns the builds that an apply may select for an image reference.
func (s *shop) resolve(reference string, pull bool) []string {
	all := s.registry.history(reference)
	switch {
	case pull:
		return all[len(all)-1:]
	case len(buildsOf(reference, s.current.builds())) > 0:
		return buildsOf(reference, s.builds)
	}
	return all // the reference is new to the project, and the cluster may have resolved it before
}

func (l lineup) builds() (builds []string) {
	for _, service := range shopServices {
		for _, v := range l[service] {
			builds = append(builds, v["image"])
		}
	}
	return builds
}

// expectUndo adds an undo to the step.
func (s *shop) expectUndo(m mishap, target int64) *submission {
	desired := maps.Clone(s.eras[target].ran)
	if !s.step.revertsData {
		desired[shopTemplates] = s.eras[target].shipped
	}
	return s.expect(&submission{mishap: m, desired: desired, target: target})
}

// defaultTarget returns the release to which an undo without --to-revision returns. It returns nil
// if that undo must be refused, because it would reverse an undo or discard the data written since.
func (s *shop) defaultTarget(withData bool) *skeinv1.ReleaseInfo {
	newest := func(match func(*skeinv1.ReleaseInfo) bool) *skeinv1.ReleaseInfo {
		earlier := s.releases[1:]
		return earlier[slices.IndexFunc(earlier, match)]
	}
	lastGood := newest(func(r *skeinv1.ReleaseInfo) bool { return r.GetOutcome() == "succeeded" })

	switch head := s.eras[s.releases[0].GetNumber()]; {
	case head.target == 0:
		return lastGood
	case withData && !head.withData: // this completes the undo
		return newest(func(r *skeinv1.ReleaseInfo) bool { return r.GetNumber() == head.target })
	case withData, lastGood.GetNumber() > head.target:
		return nil
	}
	return lastGood
}

// listReleases returns the leader's history, or else a problem.
func (s *shop) listReleases() (*skeinv1.ListReleasesResponse, string) {
	leader := s.leader()
	if leader == nil {
		return nil, "there is no leader"
	}
	ctx, cancel := context.WithTimeout(s.ctx, callTimeout)
	defer cancel()
	list, err := s.clients[leader].ListReleases(ctx, &skeinv1.ListReleasesRequest{Namespace: shopName})
	return list, errorText(err)
}

// added returns the releases of the present step, oldest first.
func (s *shop) added(list *skeinv1.ListReleasesResponse) (added []*skeinv1.ReleaseInfo) {
	for _, release := range slices.Backward(list.GetReleases()) {
		if s.eras[release.GetNumber()] == nil {
			added = append(added, release)
		}
	}
	return added
}

// predict returns what must run according to the history, or else a problem.
func (s *shop) predict(list *skeinv1.ListReleasesResponse) (lineup, string) {
	// A revert is canceled if a node is lost. The shop and its data must then be as before.
	report := list.GetUndo()
	canceled := s.step.mishap.hitsNode() && strings.Contains(report, "the data is as it was before")
	if report != "" && report != s.failedUndo && !canceled {
		return nil, "the history reports: " + report
	}

	added := s.added(list)
	allowed := s.current
	var proven lineup // from before a release that was replaced
	for _, r := range s.step.submissions {
		r.before = allowed
		r.release = nil
		if len(added) > 0 && !r.unrecorded {
			r.release = added[0]
			added = added[1:]
			allowed = r.result(proven)
		}
		if r.release.GetOutcome() == "replaced" {
			proven = r.before
		}
		r.after = allowed

		if isOpen(r.release) {
			return nil, "the release has not ended"
		}
	}
	if len(added) > 0 {
		return nil, "no user has requested " + describeRelease(added[0])
	}
	return allowed, ""
}

// result returns what a submission's release has left running, according to the history. If it has
// replaced an unfinished release, a rollback may return to the proven versions from before that.
func (r *submission) result(proven lineup) lineup {
	if r.isTrial {
		return r.trialResult()
	}

	out := lineup{}
	for _, part := range shopParts {
		before := r.before[part]
		desired := r.desired[part]

		state := serviceState(r.release, part)
		if part == shopTemplates {
			state = serviceState(r.release, shopWorker)
		}

		switch {
		case state == "unchanged":
			out[part] = before.where(desired.has)
		case state == "updated", r.release.GetOutcome() == "succeeded":
			out[part] = desired.working(part)
		case state == "failed":
			out[part] = desired
		case state == "pending":
			out[part] = before
		case state == "rolled back":
			out[part] = before.or(proven[part])
		case before.has(nil) || len(before.working(part)) == 0: // nothing to roll back to
			out[part] = before.or(desired)
		default:
			out[part] = before.or(desired.working(part))
		}
	}
	return out
}

func isOpen(release *skeinv1.ReleaseInfo) bool {
	return release.GetOutcome() == "in progress" || release.GetOutcome() == "rolling out"
}

func serviceState(release *skeinv1.ReleaseInfo, name string) string {
	for _, service := range release.GetServices() {
		if service.GetName() == name {
			return service.GetState()
		}
	}
	return ""
}

func describeRelease(release *skeinv1.ReleaseInfo) string {
	text := fmt.Sprintf("release %d: %s", release.GetNumber(), release.GetOutcome())
	if origin := release.GetOrigin(); origin != "" {
		text += " (" + origin + ")"
	}
	for _, service := range release.GetServices() {
		text += ", " + service.GetName() + " " + service.GetState()
	}
	return text
}

// end waits until what runs is what the history says, checks the step, and updates the model.
func (s *shop) end() {
	for _, r := range s.step.submissions {
		s.finish(r.cmd)
	}
	s.checkReportedSuccess()

	var list *skeinv1.ListReleasesResponse
	var observed lineup
	compare := func() (problem string) {
		list, problem = s.listReleases()
		if problem != "" {
			return problem
		}
		allowed, problem := s.predict(list)
		if problem != "" {
			return problem
		}
		observed, problem = s.observe(allowed)
		return cmp.Or(problem, s.unsteady(observed))
	}
	s.await("what runs is what the history says", func() string {
		problem := compare()
		if problem == "" {
			s.pass(s.step.quietTime())
			problem = compare()
		}
		if problem != "" && len(list.GetReleases()) > 0 {
			problem += "; " + describeRelease(list.GetReleases()[0])
		}
		return problem
	})
	if s.violated() {
		return
	}

	for _, release := range s.added(list) {
		s.note("%s", describeRelease(release))
	}
	if s.step.trial != nil {
		s.checkTrial(observed)
	} else {
		s.checkStep(list, observed)
	}
	s.checkDirectories(list, observed)
	s.advanceModel(list, observed)
}

// quietTime is how long a state must last to count as the result of the step.
func (st *step) quietTime() time.Duration {
	if st.mishap == noMishap {
		return 3 * shopTick
	}
	return 2 * time.Second
}

func (s *shop) advanceModel(list *skeinv1.ListReleasesResponse, observed lineup) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.releases) > 0 {
		head := s.eras[s.releases[0].GetNumber()]
		head.ran = s.current
		head.steady = true
		head.schema = s.step.before.schema
		head.minUploads = s.step.before.minUploads
		head.maxUpload = s.step.before.maxUpload
		head.savedDirectories = s.mustSaveDirectories()
	}

	for _, r := range s.step.submissions {
		if r.release == nil {
			continue
		}
		number := r.release.GetNumber()
		s.eras[number] = &era{ran: r.after, shipped: r.after[shopTemplates], target: r.target, withData: s.step.revertsData || r.endsTrial}

		if r.target != 0 || r.release.GetOutcome() != "succeeded" {
			s.migrated = nil
		}
	}

	s.releases = list.GetReleases()
	s.failedUndo = list.GetUndo()
	s.current = observed
	if len(s.releases) > 0 && s.releases[0].GetOutcome() == "succeeded" {
		s.builds = nil
	}
	s.builds = append(s.builds, observed.builds()...)
}

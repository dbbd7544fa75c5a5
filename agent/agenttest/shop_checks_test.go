package agenttest

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// checkStart checks a container of the shop as it starts. The caller holds s.mu.
func (s *shop) checkStart(i *instance) {
	st := s.step
	st.started = append(st.started, i)
	if st.contest != nil {
		s.startInContest(i)
		return
	}
	if st.trial != nil {
		s.startOnTrial(i)
	}
	if s.current[i.service].has(i.version) {
		return
	}
	if st.before.maxUpload == 0 {
		st.before.maxUpload = s.uploads.Load()
	}
	mayRunAgain := st.mishap.hitsNode() || i.run.phase == releaseobject.TrialRepeating // see checkRuns
	if i.service == shopMigrate && maps.Equal(i.version, s.migrated) && !mayRunAgain {
		s.fail("rule 5: the completed migration %s runs again", i)
	}

	requested := false
	for _, r := range st.submissions {
		if !r.desired[i.service].has(i.version) {
			continue
		}
		requested = true
		dependsOnMigration := i.service == shopWeb || i.service == shopWorker
		if r.target != 0 || !dependsOnMigration || hasMigrated(s.schemaIn(i.database), r.desired[shopMigrate]) {
			return
		}
	}
	if requested {
		s.fail("rule 4: %s starts before its migration has succeeded; the schema is %q", i, s.schemaIn(i.database))
	} else {
		s.fail("rules 3 and 4: %s starts, which is neither the running version %s nor a requested one", i, s.current[i.service])
	}
}

// checkSite checks that each router sends visitors to a port on which a working container listens.
func (s *shop) checkSite(running []*instance) {
	mayBeDown := len(s.releases) == 0 || s.step.revertsData || s.step.mishap.hitsNode() || s.current.hasBrokenSite()
	if mayBeDown {
		return
	}
	if problem := s.siteProblem(running); problem != "" {
		s.fail("rule 4: %s", problem)
	}
}

func (s *shop) siteProblem(running []*instance) string {
	var listening []string
	for _, i := range running {
		if i.service == shopWeb && !i.version.breaks(shopWeb) {
			listening = append(listening, i.spec.Sandbox.Address.String()+":"+i.version["PORT"])
		}
	}
	isClosed := func(endpoint netip.AddrPort) bool { return !slices.Contains(listening, endpoint.String()) }

	for _, m := range s.machines {
		endpoints := s.siteEndpoints(m)
		if len(endpoints) == 0 || slices.ContainsFunc(endpoints, isClosed) {
			return fmt.Sprintf("the router of %s sends visitors to %v, and the site listens on %v", m.Name, endpoints, listening)
		}
	}
	return ""
}

func (s *shop) siteEndpoints(m *Machine) (endpoints []netip.AddrPort) {
	const host = shopName + ".localhost"
	config, _ := s.routers[m].Configuration(s.ctx) // the fake never fails
	if config == nil || config.Hosts[host] == nil {
		return nil
	}

	for _, rule := range config.Hosts[host].Rules {
		target := route.Target{Namespace: rule.Namespace, Service: rule.Service, Port: rule.Port}
		if backend := config.Backends[target.Backend()]; backend != nil && !backend.Held {
			endpoints = append(endpoints, backend.Endpoints...)
		}
	}
	return endpoints
}

// pods returns the shop's Pods that have neither ended nor been deleted.
func (s *shop) pods() []*corev1.Pod {
	return slices.DeleteFunc(decoded[corev1.Pod](s.stores.latest(), object.KindPod), func(p *corev1.Pod) bool {
		ended := p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
		return p.Namespace != shopName || p.DeletionTimestamp != nil || ended
	})
}

// observe returns the one version that each part has, or else how the shop differs from allowed.
func (s *shop) observe(allowed lineup) (lineup, string) {
	observed := lineup{shopTemplates: {s.readTemplates()}}
	count := map[string]int{}
	for _, pod := range s.pods() {
		i := s.instanceOf(string(pod.UID))
		if i == nil {
			return nil, pod.Name + " has not started"
		}
		if i.service == shopMigrate {
			return nil, pod.Name + " has not ended"
		}

		isReady := func(c corev1.ContainerStatus) bool { return c.Ready }
		works := i.isRunning() && slices.ContainsFunc(pod.Status.ContainerStatuses, isReady)
		if !works && !i.version.breaks(i.service) {
			return nil, pod.Name + " is not ready"
		}
		observed[i.service] = observed[i.service].or(choice{i.version}).or(choice{i.read()})
		count[i.service]++
	}

	// A version that is not rolled back leaves the old Pods that it has not replaced.
	broken := observed[shopWeb].where(func(v version) bool { return v.breaks(shopWeb) && allowed[shopWeb].has(v) })
	if len(broken) > 0 {
		observed[shopWeb] = broken
		count[shopWeb] = s.replicas
	}

	for _, part := range shopParts {
		if observed[part] == nil {
			observed[part] = choice{nil}
		}
		if len(observed[part]) > 1 || !allowed[part].has(observed[part][0]) {
			return nil, fmt.Sprintf("%s has %s, want one of %s", part, observed[part], allowed[part])
		}
	}
	if count[shopWeb] != s.replicas {
		return nil, fmt.Sprintf("web has %d replicas, want %d", count[shopWeb], s.replicas)
	}
	return observed, ""
}

func (s *shop) readTemplates() version {
	dir := s.volume("dir-templates").dir
	if dir == "" {
		return nil
	}
	return s.machines[0].readMount(container.Mount{Source: dir, Target: "/templates"})
}

// unsteady returns why the cluster has not finished a step, apart from the versions, or "".
func (s *shop) unsteady(observed lineup) string {
	if len(s.readyNodes()) < len(s.machines) {
		return "a node is not ready"
	}

	pods := s.pods()
	running := s.runningIn(shopName)
	for _, i := range running {
		if !slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return string(p.UID) == i.spec.ID.Pod }) {
			return i.String() + " has not stopped"
		}
		if !i.isOpen() {
			return i.String() + " is still closed (rule 12)"
		}
	}
	if observed.hasBrokenSite() {
		return s.leftOverlay()
	}
	return cmp.Or(s.leftOverlay(), s.siteProblem(running))
}

// checkReportedSuccess checks that the requested version runs as soon as a command has succeeded.
func (s *shop) checkReportedSuccess() {
	if len(s.step.submissions) == 0 || s.step.mishap.hitsNode() || s.violated() {
		return
	}
	last := s.step.submissions[len(s.step.submissions)-1]
	if last.cmd.code != 0 {
		return
	}
	if _, problem := s.observe(last.desired); problem != "" {
		s.fail("rule 1: the command has succeeded, but %s", problem)
	}
}

// checkStep checks the rules that concern a whole step, once the shop is steady.
func (s *shop) checkStep(list *skeinv1.ListReleasesResponse, observed lineup) {
	for n, r := range s.step.submissions {
		isLast := n == len(s.step.submissions)-1
		s.checkExitCode(r)
		if r.release == nil {
			continue
		}

		s.checkOutcome(r, isLast)
		s.checkSummary(r.release)
		if isLast {
			s.checkListedImages(r.release, observed)
			s.checkSnapshotKept(r, list)
		}
		if len(s.step.submissions) == 1 {
			s.checkFailure(r, observed)
		}
	}
	s.checkRetention(list.GetReleases())
	s.checkRestarts()
	s.checkData()
}

func (s *shop) checkExitCode(r *submission) {
	succeeded := r.cmd.code == 0
	mustSucceed := !r.desired.mayFail() || r.release.GetOutcome() == "succeeded"

	switch {
	case !succeeded && mustSucceed && r.mishap == noMishap:
		s.fail("a good release has exit code %d:\n%s", r.cmd.code, r.cmd.output)
	case !succeeded:
	case r.desired.mustFail():
		s.fail("rule 5: a broken release has exit code 0:\n%s", r.cmd.output)
	case r.release != nil && r.release.GetOutcome() != "succeeded":
		s.fail("rule 6: the exit code is 0, but the history has %s", describeRelease(r.release))
	case r.target == 0 && !hasMigrated(s.schema(), r.desired[shopMigrate]):
		s.fail("rule 1: the exit code is 0, but the migration %s has not run", r.desired[shopMigrate])
	}
}

// checkOutcome checks that only the release's content and Ctrl-C decide its outcome.
func (s *shop) checkOutcome(r *submission, isLast bool) {
	var allowed bool
	switch r.release.GetOutcome() {
	case "succeeded":
		migrated := r.target != 0 || hasMigrated(s.schema(), r.desired[shopMigrate])
		allowed = migrated && !r.desired.mustFail()
	case "failed", "rolled back":
		lostMigration := r.mishap.hitsNode() && serviceState(r.release, shopMigrate) == "failed"
		allowed = r.desired.mayFail() || lostMigration
	case "interrupted":
		allowed = r.mishap == ctrlC && r.target == 0
	case "replaced":
		allowed = !isLast && r.mishap != noMishap
	}
	if !allowed {
		s.fail("rule 6: unexpected outcome of %s", describeRelease(r.release))
	}

	if r.target != 0 && !strings.Contains(r.release.GetOrigin(), fmt.Sprint("release ", r.target)) {
		s.fail("rule 8: got %s, want an undo to release %d", describeRelease(r.release), r.target)
	}
}

// checkSummary checks that a release that has not succeeded names what keeps its new version.
func (s *shop) checkSummary(release *skeinv1.ReleaseInfo) {
	for _, service := range shopServices {
		state := serviceState(release, service)
		keepsNew := state == "updated" || state == "failed"
		if keepsNew && release.GetOutcome() != "succeeded" && !strings.Contains(release.GetSummary(), service) {
			s.fail("rule 5: the summary %q does not name %s", release.GetSummary(), service)
		}
	}
}

// checkListedImages compares the digests in the history with those of the containers.
func (s *shop) checkListedImages(release *skeinv1.ReleaseInfo, observed lineup) {
	listed := map[string]string{}
	for _, image := range release.GetImages() {
		listed[image.GetService()] = s.registry.build(image.GetDigest())
	}

	for _, service := range shopServices {
		hasNewVersion := release.GetOutcome() == "succeeded" || serviceState(release, service) == "updated"
		if runs := observed[service][0]["image"]; hasNewVersion && listed[service] != runs {
			s.fail("rule 3: %s runs the image %q, but release %d lists %q", service, runs, release.GetNumber(), listed[service])
		}
	}
}

// checkSnapshotKept checks that an apply that has started a container can be undone with its data.
func (s *shop) checkSnapshotKept(r *submission, list *skeinv1.ListReleasesResponse) {
	releases := list.GetReleases()
	if r.target != 0 || len(releases) < 2 || r.mishap.hitsNode() || len(s.startedInStep()) == 0 {
		return
	}
	if previous := releases[1]; previous.GetDataUntil() == 0 && !s.layout.hasDirectories() {
		s.fail("rule 7: the data of release %d was not saved", previous.GetNumber())
	}
}

// checkRetention checks that the step has kept the data that an undo has set aside, that of the last good
// release, and that from before each of the last three applies that succeeded.
func (s *shop) checkRetention(releases []*skeinv1.ReleaseInfo) {
	required := map[int64]bool{}
	hasData := map[int64]bool{}
	successes := 0
	foundGood := false
	for i, r := range releases {
		hasData[r.GetNumber()] = r.GetDataUntil() != 0
		if r.GetOutcome() != "succeeded" {
			continue
		}

		if i > 0 && !foundGood {
			required[r.GetNumber()] = true
			foundGood = true
		}
		if r.GetOrigin() == "" && successes < 3 {
			required[r.GetNumber()-1] = true
			successes++
		}
	}

	for _, before := range s.releases {
		number := before.GetNumber()
		setAside := s.eras[number+1] != nil && s.eras[number+1].withData
		mustStay := setAside || required[number]
		if mustStay && before.GetDataUntil() != 0 && !hasData[number] {
			s.fail("rule 7: the data of release %d is no longer kept", number)
		}
	}
}

// checkFailure checks which services keep their new version after another has failed.
func (s *shop) checkFailure(r *submission, observed lineup) {
	if r.release.GetOutcome() == "interrupted" {
		return
	}

	for _, failed := range shopServices {
		old := r.before[failed][0]
		keepsBroken := len(old) > 0 && !old.breaks(failed) && observed[failed][0].breaks(failed)
		if keepsBroken && !s.mayHaveMigrated(failed, old) {
			s.fail("rule 5: %s was not rolled back", failed)
		}
		hasVolume := failed == shopDB || failed == shopWorker
		if hasVolume && serviceState(r.release, failed) == "rolled back" && s.mayHaveMigrated(failed, old) {
			s.fail("rule 5: %s was rolled back to an image that is older than its data", failed)
		}
		if serviceState(r.release, failed) != "rolled back" || len(r.desired[failed]) > 1 {
			continue
		}

		desired := r.desired[failed][0]
		if hasVolume && !desired.breaks(failed) && !r.mishap.hitsNode() {
			s.fail("rule 5: %s was rolled back, although it is healthy and has a volume", failed)
		}
		for _, stateless := range []string{shopWeb, shopMailer} {
			sameChange := r.before[stateless][0]["image"] == old["image"] && observed[stateless][0]["image"] == desired["image"]
			couldReturn := !r.before[stateless][0].breaks(stateless) && !s.mayHaveMigrated(stateless, old)
			if sameChange && couldReturn && old["image"] != desired["image"] {
				s.fail("rule 5: %s keeps the image from which %s was rolled back", stateless, failed)
			}
		}
	}
}

// mayHaveMigrated reports whether the step has started a service with another image than its old one, and
// has let that service or a migration write.
func (s *shop) mayHaveMigrated(service string, old version) bool {
	started := s.startedInStep()
	hasOtherImage := func(i *instance) bool { return i.service == service && i.version["image"] != old["image"] }
	wrote := service == shopDB || service == shopWorker || slices.ContainsFunc(started, isOf(shopMigrate))
	return wrote && slices.ContainsFunc(started, hasOtherImage)
}

func (s *shop) startedInStep() []*instance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.step.started)
}

// checkRestarts checks that the step has started only the services that its releases changed.
func (s *shop) checkRestarts() {
	if s.step.mishap.hitsNode() || s.step.revertsData {
		return
	}

	for _, i := range s.startedInStep() {
		changes := func(r *submission) bool {
			state := serviceState(r.release, i.service)
			begun := r.release != nil && state != "unchanged" && state != "pending"
			differs := i.service == shopMigrate || len(r.before[i.service].or(r.desired[i.service])) > 1
			return begun && differs
		}
		crashes := i.service != shopMigrate && i.version.breaks(i.service)
		scaled := s.step.scales && i.service == shopWeb
		if !crashes && !scaled && !slices.ContainsFunc(s.step.submissions, changes) {
			s.fail("rule 1: %s was started, but no release has changed that service", i)
		}
	}
}

// checkData checks that only an undo with data loses writes, and that it returns to its target.
func (s *shop) checkData() {
	uploads := s.volume("db").writes
	if !s.step.revertsData || s.step.submissions[0].release == nil {
		if before := s.step.before.minUploads; !before.IsPrefixOf(uploads) {
			s.fail("rule 5: the database had the uploads %s, and now has %s", before, uploads)
		}
		return
	}

	target := s.eras[s.step.submissions[0].target]
	if !target.steady {
		return
	}
	if schema := s.schema(); !slices.Equal(schema, target.schema) {
		s.fail("rule 7: the undo has returned to the schema %q, want %q", schema, target.schema)
	}

	kept := uploads.Until(s.step.before.minUploads.Last())
	tooNew := target.maxUpload != 0 && kept.Last() > target.maxUpload
	if tooNew || !target.minUploads.IsPrefixOf(kept) {
		s.fail("rule 7: the undo has kept the uploads %s, want %s and none after %d", kept, target.minUploads, target.maxUpload)
	}
}

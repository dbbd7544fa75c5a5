package agenttest

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// randomStep runs one step of a history, and checks its result.
func (s *shop) randomStep() {
	switch n := s.random.IntN(100); {
	case n < 35 && len(s.releases) > 1:
		s.randomUndo()
	case n < 70:
		flags := s.randomEdits()
		s.apply(s.randomUser(), s.randomMishap(), flags...)
	case n < 80:
		s.applyTwice()
	case n < 86:
		s.apply(s.randomUser(), noMishap)
	case n < 91:
		s.scale()
	case n < 94:
		s.preview()
	case n < 97 && s.source.Templates:
		s.workerEditsTemplate()
	default:
		s.exceedRights()
	}
}

func (s *shop) randomUser() shopUser { return pickOne(s.random, s.owner, s.ci) }

func (s *shop) randomMishap() mishap {
	if s.chance(55) {
		return noMishap
	}
	return pickOne(s.random, lostClient, lostClient, ctrlC, shortTimeout, killedLeader, lostLeader)
}

// randomEdits changes the checkout or the registry, and returns the flags for the next apply.
func (s *shop) randomEdits() (flags []string) {
	if s.chance(85) {
		s.repair()
	}

	for range 1 + s.random.IntN(3) {
		switch s.random.IntN(12) {
		case 0, 1:
			s.source.App = s.newTag("app", s.randomFlaw(shopMigrate, shopWeb, shopWorker, shopMailer))
		case 2, 3:
			s.moveTag(s.randomFlaw(shopMigrate, shopWeb, shopWorker))
			if s.chance(70) {
				flags = []string{"--pull"}
			}
		case 4:
			s.source.DB = s.newTag("db", s.randomFlaw(shopDB))
		case 5:
			s.source.Color = s.unique() + s.randomFlaw(shopWeb, shopWorker)
			s.note("set the variable to %s", s.source.Color)
		case 6:
			s.source.Port++
			s.note("set the port to %d", s.source.Port)
			s.editFile("conf.d/site", s.randomFlaw(shopWeb))
		case 7:
			s.editFile("shared.conf", s.randomFlaw(shopWeb, shopMailer))
		case 8:
			s.editFile("worker.conf", s.randomFlaw(shopWorker))
		case 9:
			s.editFile("migrations/"+s.unique()+".sql", s.randomFlaw(shopMigrate))
		case 10:
			s.editTemplates()
		default:
			s.source.Mailer = !s.source.Mailer
			s.note("set the presence of the mailer to %t", s.source.Mailer)
		}
	}
	return flags
}

func (s *shop) unique() string {
	s.edits++
	return strconv.Itoa(s.edits)
}

// randomFlaw returns a suffix for an input, which sometimes breaks one of the services.
func (s *shop) randomFlaw(services ...string) string {
	if s.chance(75) {
		return ""
	}
	return flawMark + pickOne(s.random, services...)
}

func (s *shop) newTag(repository, flaw string) (reference string) {
	reference = repository + ":" + s.unique()
	s.registry.push(reference, "0"+flaw)
	s.note("use the image %s#0%s", reference, flaw)
	return reference
}

func (s *shop) moveTag(flaw string) {
	suffix := s.unique() + flaw
	s.registry.push(s.source.App, suffix)
	s.note("move the tag to %s#%s", s.source.App, suffix)
}

func (s *shop) editFile(name, flaw string) {
	s.source.Files[name] = s.unique() + flaw
	s.note("write %s to %s", s.source.Files[name], name)
}

func (s *shop) editTemplates() {
	if s.source.Templates {
		s.editFile("templates/mail", "")
		s.editFile("templates/page", "")
	}
}

// repair replaces each input that has a flaw.
func (s *shop) repair() {
	flawed := func(input string) bool { return strings.Contains(input, flawMark) }
	if slices.ContainsFunc(s.registry.history(s.source.App), flawed) {
		s.source.App = s.newTag("app", "")
	}
	if slices.ContainsFunc(s.registry.history(s.source.DB), flawed) {
		s.source.DB = s.newTag("db", "")
	}
	if flawed(s.source.Color) {
		s.source.Color = s.unique()
		s.note("set the variable to %s", s.source.Color)
	}
	for _, name := range slices.Sorted(maps.Keys(s.source.Files)) {
		if flawed(s.source.Files[name]) {
			s.editFile(name, "")
		}
	}
}

// applyArgs writes a checkout to the user's directory, and returns the command that applies it.
func (s *shop) applyArgs(user shopUser, source checkout, flags ...string) []string {
	if err := source.writeTo(user.dir); err != nil {
		s.fail("write the project: %v", err)
	}
	args := []string{"apply", "-f", filepath.Join(user.dir, "compose.yaml")}
	if !source.Orphans {
		args = append(args, "--prune")
	}
	return append(args, flags...)
}

func (s *shop) apply(user shopUser, m mishap, flags ...string) {
	s.begin(&step{mishap: m})
	r := s.expectApply(m, flags)
	r.cmd = s.launchDisturbed(user, s.applyArgs(user, s.source, flags...)...)
	if m == shortTimeout {
		s.finish(r.cmd)
		s.followRelease()
	}
	s.end()

	if m == lostClient && r.release == nil {
		s.pass(clientSilence) // the client may have reserved the project
	}
}

// followRelease waits for the running release from another computer.
func (s *shop) followRelease() {
	cmd := s.finish(s.launch(s.ci, "rollout", "status", "-n", shopName, "-w"))
	list, problem := s.listReleases()
	if problem != "" {
		s.fail("list the releases: %s", problem)
		return
	}

	head := list.GetReleases()[0]
	if succeeded := head.GetOutcome() == "succeeded"; isOpen(head) || succeeded != (cmd.code == 0) {
		s.fail("rule 6: the history has %s, but the status has exit code %d:\n%s", describeRelease(head), cmd.code, cmd.output)
	}
}

// applyTwice starts a second user's apply while the first user's release is running.
func (s *shop) applyTwice() {
	m := pickOne(s.random, noMishap, lostClient, shortTimeout)
	s.begin(&step{mishap: m, migrationTime: pickOne(s.random, time.Second, 4*time.Second, slowMigration)})

	flags := s.randomEdits()
	first := s.expectApply(m, flags)
	first.cmd = s.launchDisturbed(s.owner, s.applyArgs(s.owner, s.source, flags...)...)
	s.await("the first apply begins or exits", func() string {
		exited := first.cmd.exited()
		s.pass(shopTick) // for a request that is on its way
		list, problem := s.listReleases()
		first.unrecorded = len(s.added(list)) == 0
		if first.unrecorded && !exited {
			return "it has no release"
		}
		return problem
	})

	flags = s.randomEdits()
	second := s.expectApply(noMishap, flags)
	second.cmd = s.launch(s.ci, s.applyArgs(s.ci, s.source, flags...)...)
	s.end()
}

// randomUndo returns to the default release, or to any other in which all services worked.
func (s *shop) randomUndo() {
	s.undoToRandomTarget(s.chance(55))
}

func (s *shop) undoToRandomTarget(withData bool) {
	args := []string{"rollout", "undo", "-n", shopName, "--yes"}
	if withData {
		args = append(args, "--data")
	}

	target := s.defaultTarget(withData)
	refused := target == nil
	other := pickOne(s.random, s.releases[1:]...)
	if s.chance(35) && s.eras[other.GetNumber()].isTarget() {
		target = other
		refused = false
		args = append(args, "--to-revision", strconv.FormatInt(target.GetNumber(), 10))
	}
	if withData && target.GetDataUntil() == 0 {
		refused = true
	}
	if refused {
		s.mustRefuse("rule 8", s.randomUser(), args...)
		return
	}
	if withData && !s.canReturnAllData(target) {
		s.undoToRandomTarget(false)
		return
	}

	m := s.randomMishap()
	s.begin(&step{mishap: m, revertsData: withData})
	r := s.expectUndo(m, target.GetNumber())
	r.cmd = s.launchDisturbed(s.randomUser(), args...)
	s.end()
}

// mustRefuse runs a command that must fail without any effect.
func (s *shop) mustRefuse(rule string, user shopUser, args ...string) {
	s.begin(&step{})
	if cmd := s.finish(s.launch(user, args...)); cmd.code == 0 {
		s.fail("%s: the command was not refused:\n%s", rule, cmd.output)
	}
	s.end()
}

// exceedRights submits a release that its user may not make.
func (s *shop) exceedRights() {
	source := s.source.clone()
	source.Color = s.unique()
	source.Files["worker.conf"] = s.unique()

	user := s.ci
	if s.chance(50) {
		user = s.newUser("viewer", "view")
	} else {
		source.Mailer = true
		source.Privileged = true
		s.note("make the mailer privileged")
	}
	s.mustRefuse("rule 9", user, s.applyArgs(user, source)...)
}

func (s *shop) scale() {
	s.begin(&step{scales: true})
	s.replicas = 1 + s.replicas%3
	s.mustRun(s.randomUser(), "scale", "deploy/web", "-n", shopName, "--replicas", strconv.Itoa(s.replicas), "--no-wait")
	s.end()
}

// preview tries a tag's new image on a copy of the shop's data. It then applies the same file to the
// shop, which must keep its image.
func (s *shop) preview() {
	s.begin(&step{})
	s.repair()
	s.moveTag("")
	s.previews++
	name := fmt.Sprintf("preview-%d", s.previews)
	s.mustRun(s.owner, s.applyArgs(s.owner, s.source, "-p", name, "--data-from", shopName, "--pull")...)

	for _, i := range s.runningIn(name) {
		builds := s.registry.history(s.source.reference(i.service))
		if want := builds[len(builds)-1]; i.version["image"] != want {
			s.fail("rule 3: the preview runs %s, want the image %s", i, want)
		}
	}
	s.end()

	s.apply(s.randomUser(), noMishap)
}

// workerText is the content of a template that the worker has changed.
const workerText = "by-the-worker"

// workerEditsTemplate changes a file in a volume, and then applies a local edit of the same file.
func (s *shop) workerEditsTemplate() {
	s.note("the worker changes templates/mail")
	if err := os.WriteFile(filepath.Join(s.volume("dir-templates").dir, "mail"), []byte(workerText), 0o644); err != nil {
		s.fail("%v", err)
	}
	current := maps.Clone(s.current)
	current[shopTemplates] = choice{s.readTemplates()}
	s.setCurrent(current)

	s.editTemplates()
	s.apply(s.randomUser(), noMishap)
	if cmd := s.step.submissions[0].cmd; cmd.code == 0 && !strings.Contains(cmd.output, "mail has") {
		s.fail("rule 2: apply does not name the file that the worker has changed:\n%s", cmd.output)
	}
}

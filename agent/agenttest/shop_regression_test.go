package agenttest

import "testing"

// These histories have found bugs. Unlike a seed, they stay the same when the generator changes.

// The undo must write the version that ran in its target, not the template that had failed there.
func TestUndoToRolledBackRelease(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	inShop(t, 2, func(s *shop) {
		s.source.Color = s.unique()
		s.editFile("conf.d/site", flawMark+shopWeb)
		s.apply(s.owner, noMishap)
		s.repair()
		s.apply(s.owner, noMishap)

		s.begin(&step{})
		undo := s.expectUndo(noMishap, 2)
		undo.cmd = s.launch(s.owner, "rollout", "undo", "-n", shopName, "--to-revision", "2")
		s.end()
	})
}

// The mailer keeps its new image after the migration has failed. The next release does not change the
// mailer, so its rollback must not either.
func TestRollbackSparesServiceOfEarlierRelease(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	inShop(t, 2, func(s *shop) {
		if !s.source.Mailer {
			s.fail("this history needs a seed that starts with the mailer")
		}
		s.source.App = s.newTag("app", "")
		s.editFile("migrations/0.sql", flawMark+shopMigrate)
		s.apply(s.owner, noMishap)

		s.repair()
		s.editFile("worker.conf", flawMark+shopWorker)
		s.apply(s.owner, noMishap)
	})
}

// A service must not follow another's rollback to a version with which it has never worked.
func TestRollbackSparesRepairedNewService(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	inShop(t, 1, func(s *shop) {
		if s.source.Mailer {
			s.fail("this history needs a seed that starts without the mailer")
		}
		s.source.Mailer = true
		s.editFile("shared.conf", flawMark+shopMailer)
		s.apply(s.owner, noMishap)

		s.repair()
		s.editFile("shared.conf", flawMark+shopWeb)
		s.apply(s.owner, noMishap)
	})
}

// Hotfixes that fail must not delete the snapshot from before the release that they try to fix.
func TestUndoWithDataAfterFailedHotfixes(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	inShop(t, 2, func(s *shop) {
		s.source.App = s.newTag("app", "")
		s.apply(s.owner, noMishap)
		for range 3 {
			s.editFile("migrations/0.sql", flawMark+shopMigrate)
			s.apply(s.owner, noMishap)
		}

		s.begin(&step{revertsData: true})
		undo := s.expectUndo(noMishap, 1)
		undo.cmd = s.launch(s.owner, "rollout", "undo", "-n", shopName, "--data", "--yes", "--to-revision", "1")
		s.end()
	})
}

// A file changes in place while only the site mounts it. The undo brings back the mailer, whose earlier
// file must not reach the site's newer image.
func TestUndoToReleaseThatSharedAFile(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	inShop(t, 2, func(s *shop) {
		if !s.source.Mailer {
			s.fail("this history needs a seed that starts with the mailer")
		}
		s.source.Mailer = false
		s.apply(s.owner, noMishap)

		s.source.App = s.newTag("app", "")
		s.source.DB = s.newTag("db", "")
		s.editFile("shared.conf", "")
		s.apply(s.owner, noMishap)

		s.begin(&step{})
		undo := s.expectUndo(noMishap, 1)
		undo.cmd = s.launch(s.owner, "rollout", "undo", "-n", shopName, "--yes", "--to-revision", "1")
		s.end()
	})
}

func inContest(t *testing.T, c *contest) {
	t.Helper()
	t.Parallel()
	skipIfShort(t)
	inShop(t, oneNode, func(s *shop) {
		s.mu.Lock()
		s.crashes = false // a broken service hangs
		s.mu.Unlock()
		s.runContest(c)
	})
}

// The workloads have the digest on trial, which the apply must not take for the project's.
func TestUnchangedApplyDuringBadUpdate(t *testing.T) {
	inContest(t, &contest{operation: autoUpdate, flaw: badVersion, at: whileJudging, rival: appliesUnchanged})
}

// The apply has chosen the older digest before it waits, and the data is migrated meanwhile.
func TestUnchangedApplyDuringGoodTrial(t *testing.T) {
	inContest(t, &contest{operation: watchedTrial, at: whileMigrating, rival: appliesUnchanged})
}

// A service without replicas fails no check.
func TestStopOfHungServiceDuringTrial(t *testing.T) {
	inContest(t, &contest{operation: watchedTrial, flaw: flawMark + shopWorker, at: whileJudging, rival: stopsService})
}

// Only the failed migration has the new tag, so an update would run it under the old services.
func TestNewImageAfterFailedMigration(t *testing.T) {
	inContest(t, &contest{operation: repairedTag, flaw: flawMark + shopMigrate, at: whenOver, rival: stopsService})
}

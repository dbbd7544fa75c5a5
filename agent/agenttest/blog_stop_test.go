package agenttest

import (
	"strings"
	"testing"
	"time"
)

const lossDenied = "no acknowledged write was lost"

// slowDownDatabase replaces the database with one that writes for some time after its stop signal. The
// grace period is 10 s. Later containers stop at once.
func (b *blog) slowDownDatabase(saveTime time.Duration) {
	b.override = "{x-skein: {trial: {settle: 1s}}, services: {db: {stop_grace_period: 10s, environment: {SLOW: '1'}}}}"
	b.mu.Lock()
	b.nextSaveTime = saveTime
	b.mu.Unlock()
	b.deploy("1")
}

func (b *blog) tryBadVersion(parts ...string) string {
	b.test.Helper()
	return b.expectExit(b.launchApply(b.ci, "2"+flawMark+shopWeb, "--trial"), exitRolledBack, parts...)
}

func TestTrialWaitsForASlowSave(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.slowDownDatabase(65 * time.Second)
		b.tryBadVersion(lossDenied)
	})
}

func TestTrialNamesTheServiceThatItKills(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.slowDownDatabase(75 * time.Second)
		output := b.tryBadVersion("service db did not stop in time", "the trial had to kill db")
		if strings.Contains(output, lossDenied) {
			t.Error("the result denies a loss")
		}
		b.expectText(b.manage("events"), "container db was killed")

		b.tryBadVersion(lossDenied)
	})
}

func TestPassedTrialNamesTheServiceThatItKills(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.slowDownDatabase(75 * time.Second)
		b.expectExit(b.launchApply(b.ci, "2", "--trial"), 0, "service db did not stop in time")
	})
}

func TestCommandsNameTheContainerThatTheyKill(t *testing.T) {
	const warning = "did not stop in time: container db was killed"
	inBlog(t, func(b *blog) {
		b.slowDownDatabase(75 * time.Second)
		b.override = ""
		b.expectExit(b.launchApply(b.owner, "1"), 0, warning)

		b.slowDownDatabase(75 * time.Second)
		b.expectText(b.manage("restart", "db"), warning)
		if strings.Contains(b.manage("restart", "db"), warning) {
			t.Error("a clean stop repeats the warning")
		}

		b.override = ""
		b.deploy("1")
		b.slowDownDatabase(75 * time.Second)
		b.expectText(b.run(b.owner, "down", "-p", blogName), warning)
	})
}

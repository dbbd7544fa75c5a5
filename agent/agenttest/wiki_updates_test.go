package agenttest

import (
	"strings"
	"testing"
	"time"
)

func TestUpdateWithoutTrialIsJudged(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.expectExit(w.launchWith(), 0, "returns only the code, and no data outside the project")

		w.push("500")
		w.expectText(w.awaitOutput("it failed in release 2", "status"), "only the code was rolled back", "status 500", "no data was reverted")
		w.awaitBuild("first")

		w.push("closed")
		w.awaitBuild("closed")
		w.expectText(w.awaitOutput("it failed in release 3", "status"), "port 8000")
		w.awaitBuild("first")

		w.push("retitled")
		w.awaitBuild("retitled")
		w.pass(30 * time.Second)
		w.expectText(w.awaitOutput("project blog was updated", "status"), "Installation", "No problems found")
	})
}

func TestApplyWithTrialIsJudgedWithoutData(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.mode = "off"
		w.expectExit(w.launchWith("--trial"), 0)

		w.push("500")
		w.expectExit(w.launchWith("--pull", "--trial"), exitRolledBack, "status 500")
		w.awaitBuild("first")

		w.push("retitled")
		w.expectExit(w.launchWith("--pull", "--trial"), 0, "warning: the front page", "Installation")
	})
}

func TestNextLeaderJudgesAnUpdateWithoutTrial(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.expectExit(w.launchWith(), 0)
		w.push("closed")
		w.awaitBuild("closed")
		w.awaitOutput("checking the new version", "status")

		leader := w.leader()
		w.Kill(leader)
		w.Start(leader)
		w.awaitOutput("it failed in release 2", "status")
		w.awaitBuild("first")
	})
}

func TestUpdateWaitsWhileTheSiteDoesNotRespond(t *testing.T) {
	t.Parallel()
	for name, mounts := range map[string]string{"with a trial": `"data:/data"`, "without data": ""} {
		t.Run(name, func(t *testing.T) {
			inWiki(t, func(w *wiki) {
				w.mounts = mounts
				w.push("overloaded")
				w.expectExit(w.launchWith(), 0)
				time.Sleep(overloadStart)

				// Without the wait, the page would count as failing before the update, and this version would pass.
				w.push("500")
				time.Sleep(overloadEnd - overloadStart)
				w.expectText(w.awaitOutput("it failed in release 2", "status"), "status 500")
				w.awaitBuild("overloaded")
			})
		})
	}
}

func TestIdleVersionWithoutItsPortFailsEarly(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	for name, mounts := range map[string]string{"with a trial": `"data:/data"`, "without data": ""} {
		t.Run(name, func(t *testing.T) {
			inWiki(t, func(w *wiki) {
				w.mode = "off"
				w.deadline = "5m"
				w.mounts = mounts
				w.expectExit(w.launchWith(), 0)

				w.push("closed")
				w.expectExit(w.launchWith("--pull", "--trial"), exitRolledBack, "has been idle for 1m30s", "port 8000")
				w.awaitBuild("first")
			})
		})
	}
}

func TestUpdateWithoutTrialReportsItsFailingCheck(t *testing.T) {
	inWiki(t, func(w *wiki) {
		const reason = "port 8000 was open before, and is not now"
		w.mode = "off"
		w.expectExit(w.launchWith(), 0)

		w.push("closed")
		apply := w.launchWith("--pull", "--trial")
		status := w.awaitOutput("does not pass its checks yet", "status")
		w.expectText(status, reason)
		if strings.Contains(status, "No problems found") {
			t.Errorf("status denies the outage:\n%s", status)
		}
		w.expectText(w.manage("rollout", "status"), "checking the new version: service web is not up: "+reason)
		w.expectExit(apply, exitRolledBack, "does not pass its checks yet: service web is not up: "+reason)
	})
}

func TestTrialComparesUDPPorts(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.mode = "off"
		w.deadline = "6s"
		w.mounts = `"data:/data"`
		w.services = `tftp: {image: "registry.test/wiki:1", restart: always, ports: ["6969:69/udp"]}`
		w.expectExit(w.launchWith(), 0)

		w.push("silent")
		w.expectExit(w.launchWith("--pull", "--trial"), exitRolledBack, "UDP port 69 was open before")

		w.push("fixed")
		w.expectExit(w.launchWith("--pull", "--trial"), 0, "the trial passed")
	})
}

func TestApplyDoesNotAnnounceAnErrorPage(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.mode = "off"
		w.push("500")
		if output := w.expectExit(w.launchWith(), 0, "does not work", "status 500"); strings.Contains(output, "serving") {
			w.test.Error("the site is announced as serving")
		}
		w.awaitOutput("is failing after release 1", "status")
		w.expectText(w.manage("rollout", "status"), "succeeded", "is failing now")
		time.Sleep(time.Minute)
		w.expectOneIncident("status 500")

		w.push("fixed")
		w.expectExit(w.launchWith("--pull"), 0, "serving http://wiki.localhost")
		w.awaitOutput("No problems found", "status")
	})
}

func TestLateCrashesSendOneMessageAndGetTheirFix(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.mounts = `"data:/data"`
		w.expectExit(w.launchWith(), 0)
		w.push("crashing")
		time.Sleep(8 * time.Minute)
		w.expectOneIncident("its update to release 2", "has crashed repeatedly", "skein rollout undo --data --to-revision 1")

		w.push("fixed")
		w.awaitBuild("fixed")
		w.expectText(w.awaitOutput("release 3 has", "status"), "was updated", "No problems found")
	})
}

func TestLateErrorsLastUntilATrialFixesThem(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.mode = "off"
		w.mounts = `"data:/data"`
		w.expectExit(w.launchWith(), 0)
		w.push("late500")
		w.expectExit(w.launchWith("--pull", "--trial"), 0)
		time.Sleep(3 * time.Minute)
		w.expectOneIncident("status 500", "undo --data --to-revision 1")

		w.push("500")
		w.expectExit(w.launchWith("--pull", "--trial"), exitRolledBack, "status 500")
		time.Sleep(time.Minute)
		w.awaitOutput("is failing after its update to release 2", "status")

		w.push("fixed")
		w.expectExit(w.launchWith("--pull", "--trial"), 0)
		w.awaitOutput("No problems found", "status")
	})
}

func TestTrialRepairsAServiceThatAnUpdateHasLeftDown(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.mode = "off"
		w.mounts = `"data:/data"`
		w.services = `worker: {image: "registry.test/wiki:1", expose: [8000], restart: "no"}`
		w.expectExit(w.launchWith(), 0)
		w.push("crashing")
		w.expectExit(w.launchWith("--pull", "--trial"), 0)
		time.Sleep(lateFailure)
		w.awaitOutput("deployment blog/worker", "status")

		w.push("fixed")
		w.expectExit(w.launchWith("--pull", "--trial"), 0, "the trial passed")
		w.expectText(strings.Join(w.containers(shopWorker), " "), "#fixed")
	})
}

func TestFailedTaskNamesTheUpdate(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.services = `task: {image: "registry.test/wiki:1", x-skein: {schedule: "*/2 * * * *"}}`
		w.expectExit(w.launchWith(), 0)
		w.push("badtask")
		time.Sleep(5 * time.Minute)
		w.expectOneIncident("cronjob blog/task", "release 2 of project blog was installed as an update", "undo --to-revision 1", "only the code")
	})
}

func TestApplyAndStatusDescribeTheCoverage(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.mounts = `"data:/data", "cache:/cache", "/srv/media:/media"`
		warnings := []string{"no way back for /srv/media", "volume mirror cache -n blog"}
		w.paste(w.expectExit(w.launchWith("--quiet"), 0, warnings...), "persistentvolumeclaim/data; to convert it")
		w.expectExit(w.launchWith("--dry-run"), 0, "data with a snapshot; /srv/media, cache during a rehearsal only", "the front page of wiki.localhost")
		w.awaitOutput("updates of blog protect the mirrored volumes with a snapshot, and the directories during a rehearsal only", "status")

		w.trial = "isolate: false"
		w.expectExit(w.launchWith(), 0, "an ordinary release that reverts no data", "has migrated")
		w.awaitOutput("updates of blog protect only the code", "status")
		w.push("500")
		w.expectText(w.awaitOutput("keeping the new version: web", "status"), "has migrated")
		w.awaitBuild("500")
	})
}

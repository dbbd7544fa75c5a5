package agenttest

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	undoWithData = "rollout undo --data --to-revision 1"
	wikiDatabase = `db: {image: "registry.test/db:1", restart: always, volumes: ["data:/data"]}`
)

// startedPods returns the Pods in which a build of the wiki has ever started.
func (w *wiki) startedPods(build string) (pods []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, i := range w.instances {
		if i.service == shopWeb && strings.HasSuffix(i.version["image"], "#"+build) {
			pods = append(pods, i.spec.Sandbox.Name)
		}
	}
	return pods
}

func (w *wiki) expectStarts(build string, want int) {
	w.test.Helper()
	if pods := w.startedPods(build); len(pods) != want {
		w.test.Errorf("the build %s has started in the Pods %q, want %d", build, pods, want)
	}
}

// wikisWithData has the ways in which a new build of the wiki can reach data.
var wikisWithData = map[string]func(*wiki){
	"volume": func(w *wiki) { w.mounts = `"data:/data"` },
	"global service": func(w *wiki) {
		w.mounts = `"data:/data"`
		w.options = "deploy: {mode: global}"
	},
	"migration": func(w *wiki) {
		w.options = "depends_on: {task: {condition: service_completed_successfully}}"
		w.services = wikiDatabase + "\n  task: {image: registry.test/wiki:1}"
	},
}

func TestOlderImageDoesNotStartOnNewerData(t *testing.T) {
	t.Parallel()
	for name, prepare := range wikisWithData {
		t.Run(name, func(t *testing.T) {
			inWiki(t, func(w *wiki) {
				w.mode = "off"
				w.registry.push("db:1", "database")
				prepare(w)
				w.expectExit(w.launchWith(), 0)

				w.push("exits")
				w.expectExit(w.launchWith("--pull"), exitPending, undoWithData)

				// Neither an unchanged file nor a version that cannot be rolled back itself returns to it.
				w.finish(w.launchWith("--timeout", "20s"))
				w.options += "\n    environment: {BROKEN: 1}"
				w.expectExit(w.launchWith(), exitPending)
				w.pass(10 * time.Second)
				w.expectStarts("first", 1)

				w.manage("rollout", "undo", "--data", "--to-revision", "1", "--yes")
				w.awaitBuild("first")
			})
		})
	}
}

func TestRunForgetsNoFailedRelease(t *testing.T) {
	t.Parallel()
	const failed = "release 2 of project blog failed"
	const tool = `
  cache: {image: "registry.test/db:1", restart: always}
  tool: {image: "registry.test/db:1", depends_on: [cache], profiles: [tools]}`

	for name, prepare := range wikisWithData {
		t.Run(name, func(t *testing.T) {
			inWiki(t, func(w *wiki) {
				w.mode = "off"
				w.registry.push("db:1", "database")
				prepare(w)
				w.expectExit(w.launchWith(), 0)
				w.push("exits")
				w.expectExit(w.launchWith("--pull"), exitPending, undoWithData)
				advice := regexp.MustCompile(failed + ".*").FindString(w.awaitOutput(failed, "status"))

				w.services += tool
				run := w.launch(w.owner, "run", "--rm", "--stdin=false", "-p", blogName, "-f", w.composeFile(), "tool")
				w.awaitOutput("tool-run", "get", "pods")
				run.interrupt()
				w.expectExit(run, exitCanceled, "deployment/cache created")
				w.expectText(w.awaitOutput(advice, "status"), undoWithData)

				w.options += "\n    environment: {BROKEN: 1}"
				w.expectExit(w.launchWith(), exitPending)
				w.pass(10 * time.Second)
				w.expectStarts("first", 1)
			})
		})
	}
}

func TestProvenRevisionGetsNoPodOnNewerData(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.mode = "off"
		w.mounts = `"uploads:/data"`
		w.options = "deploy: {update_config: {order: start-first}}\n    healthcheck: {test: [CMD, check], interval: 1s}"
		w.expectExit(w.launchWith(), 0)

		w.push("unhealthy")
		w.expectExit(w.launchWith("--pull", "--timeout", "10s"), exitPending)
		w.manage("delete", "pod", w.startedPods("first")[0])
		w.pass(10 * time.Second)
		w.expectStarts("first", 1)
	})
}

func TestRollbackNamesTheUndoForAReachableDatabase(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.mode = "off"
		w.registry.push("db:1", "database")
		w.services = wikiDatabase // web does not depend on it
		w.expectExit(w.launchWith(), 0)

		w.push("exits")
		w.expectExit(w.launchWith("--pull"), exitRolledBack, "the data was not rolled back", undoWithData)
		w.awaitBuild("first")
	})
}

func TestRestartAfterRollbackKeepsTheRunningVersion(t *testing.T) {
	t.Parallel()
	for kind, options := range map[string]string{"deployment": "", "daemonset": "deploy: {mode: global}\n    "} {
		t.Run(kind, func(t *testing.T) {
			inWiki(t, func(w *wiki) {
				w.mode = "off"
				w.mounts = `"data:/data"`
				w.options = options
				w.expectExit(w.launchWith(), 0)

				w.options = options + "environment: {BROKEN: 1}"
				w.expectExit(w.launchWith(), exitRolledBack)
				for range 2 {
					before := w.containers(shopWeb)
					starts := len(w.startedPods("first"))
					w.manage("restart", kind+"/web")
					if after := w.containers(shopWeb); len(after) != 1 || slices.Equal(after, before) {
						t.Errorf("the restart has left the containers %q, from %q", after, before)
					}
					w.pass(10 * time.Second)
					w.expectStarts("first", starts+1)
				}

				starts := len(w.startedPods("first"))
				w.expectExit(w.launchWith(), exitRolledBack)
				w.expectStarts("first", starts+2) // the retry, and its rollback
			})
		})
	}
}

func TestReleaseStopsWithoutItsSnapshot(t *testing.T) {
	inWiki(t, func(w *wiki) {
		w.mode = "off"
		w.mounts = `"data:/data"`
		w.expectExit(w.launchWith(), 0)
		before := w.containers(shopWeb)

		w.mirrors.failCuts(errors.New("no room"))
		w.push("second")
		w.expectExit(w.launchWith("--pull", "--timeout", "5m"), 1, "cannot take a snapshot", "changed nothing", "--allow-no-snapshot")
		if after := w.containers(shopWeb); !slices.Equal(after, before) {
			t.Errorf("the containers are %q, want %q", after, before)
		}

		w.options = "environment: {COLOR: red}"
		w.expectExit(w.launchWith("--timeout", "5m"), 0, "warning: cannot take a snapshot")
		w.expectStarts("second", 0)

		w.expectExit(w.launchWith("--pull", "--timeout", "5m", "--allow-no-snapshot"), 0, "warning: cannot take a snapshot")
		w.awaitBuild("second")

		w.manage("rollout", "undo", "--timeout", "5m")
		w.awaitBuild("first")
	})
}

func TestDownKeepsTheImageThatRan(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		mounts        string
		failure, next int // exit codes
	}{
		"rolled back": {"", exitRolledBack, 0},
		"kept":        {`"uploads:/data"`, exitPending, exitPending},
	} {
		t.Run(name, func(t *testing.T) {
			inWiki(t, func(w *wiki) {
				w.mode = "off"
				w.mounts = tt.mounts
				w.services = wikiDatabase // without a volume, the namespace would be deleted
				w.registry.push("db:1", "database")
				w.expectExit(w.launchWith(), 0)

				w.push("exits")
				w.expectExit(w.launchWith("--pull"), tt.failure)
				w.manage("down")
				w.expectExit(w.launchWith(), tt.next)
			})
		})
	}
}

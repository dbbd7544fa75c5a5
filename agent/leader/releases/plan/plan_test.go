package plan

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

func TestServicesWaitForTheirConditions(t *testing.T) {
	p := begin(t, Input{
		Desired: Objects{deployment("web", "app:1"), job("migrate", "app:1"), deployment("admin", "admin:1"), deployment("db", "db:1")},
		Dependencies: depgraph.Graph{
			"web": needs("migrate", depgraph.Completed), "migrate": needs("db", depgraph.Healthy), "admin": needs("db", depgraph.Started),
		},
	})
	p.wantActions("write db")

	p.observe("db", Status{Started: []string{"main"}})
	p.wantActions("write admin")

	p.ready("db", "admin")
	p.observe("migrate", Status{Started: []string{"main"}, Elapsed: 5 * time.Hour})
	p.wantActions("write migrate")
	p.wantOutcome(release.InProgress, "")

	p.ready("migrate")
	p.wantActions("write web")
	p.wantOutcome(release.RollingOut, "")

	p.ready("web")
	p.wantOutcome(release.Succeeded, "")
}

func TestUnchangedServiceKeepsTheOrder(t *testing.T) {
	p := begin(t, Input{
		Live:         Objects{deployment("web", "web:1"), deployment("api", "api:1")},
		Desired:      Objects{deployment("web", "web:2"), deployment("api", "api:1"), job("migrate", "web:2")},
		Dependencies: depgraph.Graph{"web": needs("api", depgraph.Started), "api": needs("migrate", depgraph.Completed)},
	})

	p.observe("migrate", Status{Health: Failed})

	p.wantActions("write migrate")
	p.wantOutcome(release.Failed, "not updated: web")
}

func TestJobWithoutDependentsNeedNotEnd(t *testing.T) {
	p := begin(t, Input{Desired: Objects{job("worker", "app:1")}})

	p.observe("worker", Status{Started: []string{"main"}, Running: true})

	p.wantOutcome(release.Succeeded, "")
}

func TestFailedOptionalDependencyIsExcused(t *testing.T) {
	p := begin(t, Input{
		Desired:      Objects{deployment("web", "web:1"), deployment("cache", "cache:1")},
		Dependencies: depgraph.Graph{"web": {{On: "cache", Condition: depgraph.Healthy, Optional: true}}},
	})

	p.observe("cache", Status{Unhealthy: "no answer"})
	p.ready("web")

	p.wantActions("write cache", "write web")
	p.wantOutcome(release.Succeeded, "")
}

func TestUndoStartsServicesWithoutBrokenDependency(t *testing.T) {
	objects := Objects{deployment("web", "web:1"), deployment("db", "db:1")}
	p := begin(t, Input{Live: objects, Desired: objects, Undo: true, Stopped: true, Dependencies: depgraph.Graph{"web": needs("db", depgraph.Healthy)}})
	p.wantActions("write db")

	p.observe("db", Status{Elapsed: optionalTimeout})

	p.wantActions("write web")
}

func TestRollbackSpreadsToTheSameImageChange(t *testing.T) {
	version := func(n string) Objects {
		return Objects{
			deployment("web", "app:"+n, "uploads"), deployment("worker", "app:"+n, "uploads"), deployment("index", "app:"+n, "index"),
			deployment("cache", "cache:"+n), deployment("proxy", "proxy:"+n),
		}
	}
	p := begin(t, Input{Live: version("1"), Desired: version("2"), Dependencies: depgraph.Graph{"proxy": needs("web", depgraph.Healthy)}})
	p.wantActions("write web", "write worker", "write index", "write cache")
	p.ready("worker", "cache")

	p.observe("web", Status{Health: RolledBack})
	p.ready("web", "worker", "index")

	p.wantActions("return web", "return worker")
	p.wantOutcome(release.RolledBack, "rolled back: web, worker; not updated: proxy; keeping the new version: index, cache")
}

func TestEndedRunFollowsItsServices(t *testing.T) {
	p := begin(t, Input{Live: Objects{deployment("web", "web:1")}, Desired: Objects{deployment("web", "web:2")}})

	p.observe("web", Status{Health: Failed})
	p.wantOutcome(release.Failed, "keeping the new version: web")

	p.ready("web")
	p.wantOutcome(release.Succeeded, "")

	p.observe("web", Status{Health: RolledBack})
	p.ready("web")
	p.wantOutcome(release.RolledBack, "rolled back: web")
}

func edit(claim string, single bool) []release.File {
	return []release.File{{Claim: claim, Path: "./" + claim, Single: single, State: release.FilePending}}
}

func TestServiceThatFailsOnItsFileGetsTheEarlierOne(t *testing.T) {
	objects := Objects{deployment("web", "web:1", "conf")}
	p := begin(t, Input{Live: objects, Desired: objects, Files: edit("conf", true)})
	p.wantActions("stop web", "./conf written", "write web")

	p.observe("web", Status{Health: Failed, Running: true})
	p.ready("web")

	p.wantActions("stop web", "./conf returned", "return web")
	p.wantOutcome(release.RolledBack, "rolled back: web")
}

func TestFailedMigrationReturnsTheFilesOfUntouchedServices(t *testing.T) {
	for single, want := range map[bool][]string{
		true:  {"stop web", "./app written", "write migrate", "./app returned"},
		false: {"./app written", "write migrate", "./app returned"},
	} {
		web := deployment("web", "web:1", "app")
		p := begin(t, Input{
			Live: Objects{web}, Desired: Objects{web, job("migrate", "web:1", "app")}, Files: edit("app", single),
			Dependencies: depgraph.Graph{"web": needs("migrate", depgraph.Completed)},
		})
		if stopped := p.run.Step("web").KeptStopped; stopped != single {
			t.Errorf("with single=%t, web is stopped during the migration: %t", single, stopped)
		}

		p.observe("migrate", Status{Health: Failed})

		p.wantActions(want...)
		p.wantOutcome(release.Failed, "not updated: web")
		if stopped := p.run.StoppedForFiles(); len(stopped) > 0 {
			t.Errorf("%q stay stopped", stopped)
		}
	}
}

func TestRemovedServiceStaysForARollback(t *testing.T) {
	in := Input{Live: Objects{deployment("web", "web:1"), deployment("cache", "cache:1")}, Desired: Objects{deployment("web", "web:2")}}

	good := begin(t, in)
	good.ready("web")
	good.wantActions("write web", "clean up cache")

	bad := begin(t, in)
	bad.observe("web", Status{Health: RolledBack})
	bad.ready("web")
	bad.wantActions("write web", "return web")

	failed := begin(t, in)
	failed.observe("web", Status{Health: Failed})
	failed.wantActions("write web")
	failed.wantOutcome(release.Failed, "not removed: cache; keeping the new version: web")

	crowded := begin(t, in)
	crowded.observe("web", Status{Unschedulable: true})
	crowded.wantActions("write web", "clean up cache")
}

func TestVolumeNeverHasOldAndNewWriter(t *testing.T) {
	for name, desired := range map[string]Objects{
		"rename":   {deployment("new", "db:1", "data")},
		"handover": {deployment("new", "db:1", "data"), deployment("old", "db:1")},
	} {
		t.Run(name, func(t *testing.T) {
			p := begin(t, Input{Live: Objects{deployment("old", "db:1", "data")}, Desired: desired})
			p.wantActions("delete old")

			p.seen.Leftovers = nil
			p.advance()
			p.wantOutcome(release.RollingOut, "")
		})
	}
}

func TestSwappedPortsChangeTogether(t *testing.T) {
	a := deployment("a", "a:1")
	b := deployment("b", "b:1")
	p := begin(t, Input{Live: Objects{a, b, published("a", 80), published("b", 81)}, Desired: Objects{a, b, published("a", 81), published("b", 80)}})

	for _, service := range []string{"a", "b"} {
		if got := names(p.run.Step(service).Writes); got != "a-port,b-port" {
			t.Errorf("step %s writes %s, want both Services", service, got)
		}
	}
}

func TestDeletedServiceEndsTheRun(t *testing.T) {
	p := begin(t, Input{
		Live: Objects{deployment("web", "web:1")}, Desired: Objects{deployment("web", "web:2"), job("migrate", "web:2")},
		Dependencies: depgraph.Graph{"web": needs("migrate", depgraph.Completed)},
	})

	delete(p.seen.Services, "web")
	p.ready("migrate")

	p.wantActions("write migrate")
	p.wantOutcome(release.Interrupted, "not updated: web")
}

func TestRunInheritsUnprovenServices(t *testing.T) {
	version := func(app, db string) Objects {
		return Objects{deployment("web", app), deployment("worker", app), deployment("db", db)}
	}
	first := begin(t, Input{Live: version("app:1", "db:1"), Desired: version("app:2", "db:1")})
	first.ready("web")

	p := begin(t, Input{Live: version("app:2", "db:1"), Desired: version("app:2", "db:2")})
	p.run.Previous = 2
	Inherit(p.run, first.run, first.seen.Services)
	p.observe("worker", Status{Health: RolledBack})
	p.ready("db", "web", "worker")

	p.wantActions("write db", "return web", "return worker")
	p.wantOutcome(release.RolledBack, "rolled back: web, worker; keeping the new version: db")
	if got := p.run.Step("web").Previous; got != 1 {
		t.Errorf("web returns to release %d, want 1", got)
	}
}

func TestFailedMigrationWithdrawsItsFiles(t *testing.T) {
	web := deployment("web", "web:1")
	p := begin(t, Input{
		Live: Objects{web}, Desired: Objects{web, job("migrate", "web:1", "sql")}, Files: edit("sql", false),
		Dependencies: depgraph.Graph{"web": needs("migrate", depgraph.Completed)},
	})

	p.observe("migrate", Status{Health: Failed})

	p.wantActions("./sql written", "write migrate", "./sql returned")
}

package handover

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

func newHost(t *testing.T) (*Host, *enginetest.Engine, *strings.Builder) {
	engine := enginetest.New(t)
	var output strings.Builder
	h := &Host{Session: &cmdutil.Session{Stderr: &output, Now: time.Now}, Engine: engine.Client()}
	t.Cleanup(h.Engine.Close)
	return h, engine, &output
}

func listContainers(t *testing.T, h *Host) []dockerengine.Container {
	containers, err := h.Engine.Containers(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return containers
}

func TestStopOrder(t *testing.T) {
	t.Parallel()
	graph := depgraph.Graph{"web": {{On: "api"}}, "api": {{On: "db"}}, "db": {{On: "vpn"}}, "vpn": nil}
	got := stopOrder(graph, map[string]bool{"web": false, "api": true, "db": true, "vpn": false, "worker": false, "queue": true})

	want := [][]string{{"web", "worker"}, {"api", "queue"}, {"db"}, {"vpn"}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("steps (-want +got):\n%s", diff)
	}
}

func TestStopNamesOnlyKilledContainersWithData(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, engine, output := newHost(t)
		engine.Add(containerOf("shop", "cache", "", true))
		engine.Add(containerOf("shop", "db", "", true))
		paused := containerOf("shop", "web", "db:service_healthy:false", false)
		paused.State.Paused = true
		engine.Add(paused)
		engine.OnSignal(func(c *dockerengine.Container, _ string) bool { return c.Name == "shop-db-1" })

		start := time.Now()
		killed, err := h.Stop(t.Context(), listContainers(t, h))
		if err != nil || !slices.Equal(killed, []string{"shop-cache-1"}) || strings.Count(output.String(), "was killed") != 1 {
			t.Errorf("Stop() = %q, %v, with the output %q", killed, err, output)
		}
		if calls := engine.Calls(); !slices.Equal(calls[:2], []string{"unpause shop-web-1", "stop shop-web-1"}) {
			t.Errorf("calls: %q", calls)
		}
		if took := time.Since(start); took != 2*defaultGrace+stopExtension {
			t.Errorf("the stop took %v, want an extension only for the data", took)
		}
	})
}

func TestRepeatedCommandKeepsTheRecordedPolicies(t *testing.T) {
	t.Parallel()
	h, engine, _ := newHost(t)
	engine.Add(containerOf("shop", "db", "", true))
	p := &dockerproject.Project{Spec: dockerproject.Spec{Phase: dockerproject.InStopping}}
	p.Containers = RecordContainers(p, listContainers(t, h))

	if err := h.DisableRestarts(t.Context(), listContainers(t, h)); err != nil {
		t.Fatal(err)
	}
	if _, err := h.Stop(t.Context(), listContainers(t, h)); err != nil {
		t.Fatal(err)
	}
	if calls := engine.Calls(); !slices.Equal(calls, []string{"update shop-db-1 no", "stop shop-db-1"}) {
		t.Errorf("calls: %q", calls)
	}

	if got := RecordContainers(p, listContainers(t, h))[0]; got.Restart.Name != "always" || !got.Running {
		t.Errorf("the second record is %+v", got)
	}
	p.Phase = dockerproject.Returned
	if got := RecordContainers(p, listContainers(t, h))[0]; got.Restart.Restarts() || got.Running {
		t.Errorf("after the project has returned, the record is %+v, want the user's changes", got)
	}
}

func TestStartWaitsForAHealthyDependency(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, engine, _ := newHost(t)
		db := containerOf("shop", "db", "", true)
		db.State.Health = &container.Health{Status: container.Starting}
		var recorded []dockerproject.Container
		for _, c := range []dockerengine.Container{containerOf("shop", "web", "db:service_healthy:false,job", false), db, containerOf("shop", "job", "", false)} {
			c.State.Running = false
			recorded = append(recorded, dockerproject.Container{ID: engine.Add(c), Name: c.Name, Running: c.Name != "shop-job-1"})
		}
		recorded[0].ID = "recreated"
		time.AfterFunc(time.Minute, func() {
			if calls := engine.Calls(); !slices.Equal(calls, []string{"start shop-db-1"}) {
				t.Errorf("calls before db is healthy: %q", calls)
			}
			engine.Edit("shop-db-1", func(c *dockerengine.Container) { c.State.Health.Status = container.Healthy })
		})

		if err := h.Start(t.Context(), recorded); err != nil || !slices.Equal(engine.Calls(), []string{"start shop-db-1", "start shop-web-1"}) {
			t.Errorf("Start() = %v, with the calls %q", err, engine.Calls())
		}
	})
}

func TestUnsuitableHostIsRefused(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		option string
		uid    int
		want   string
	}{
		{"name=rootless", 1000, "rootless Docker is not supported"},
		{"name=userns", 0, "userns-remap is not supported"},
		{"name=seccomp", 1000, `run "sudo skein down --to-docker"`},
	} {
		h, engine, _ := newHost(t)
		engine.EditInfo(func(info *dockerengine.Info) { info.SecurityOptions = []string{tt.option} })
		if f := clierr.From(h.check(t.Context(), tt.uid, "skein down --to-docker")); !strings.Contains(f.Message+f.Hint, tt.want) {
			t.Errorf("%s: %+v, want %q", tt.option, f, tt.want)
		}
	}

	h := &Host{Engine: dockerengine.New("")}
	if f := clierr.From(h.check(t.Context(), 0, "")); !strings.Contains(f.Message, "not running") {
		t.Errorf("without Docker: %+v", f)
	}
}

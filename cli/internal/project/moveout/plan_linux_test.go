package moveout

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

func TestPrepareAProjectThatNeverCameFromDocker(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.engine.AddImage(dockerengine.Image{ID: "sha256:0123456789abcdef", RepoTags: []string{"web:1"}}, nil)

	p, err := w.plan(t.Context(), w.state)
	w.check(err)
	if calls := w.engine.Calls(); len(calls) > 0 || !isMissing(w.dir+"/web.env") {
		t.Fatalf("the plan has changed something: %q", calls)
	}
	record, err := w.prepare(t.Context(), p)
	w.check(err)

	paths := map[string]string{}
	for _, v := range record.Volumes {
		paths[v.Claim] = v.Path
	}
	inDocker := func(name string) string { return resolveLinks(w.engine.RootDir) + "/volumes/" + name + "/_data" }
	want := map[string]string{
		"uploads": w.dir + "/uploads", "data": inDocker("shop_data"), "shared-files": inDocker("Shared_Files"), "spool": inDocker(strings.Repeat("a", 64)),
	}
	if diff := cmp.Diff(want, paths); diff != "" {
		t.Errorf("paths (-want +got):\n%s", diff)
	}

	if c := record.Containers[0]; !c.Running || c.Restart.Name != "always" || c.Image != idOf("sha256:d1") {
		t.Errorf("the container is %+v, want it to start with the image of the Pod", c)
	}
	if got := strings.Join(w.composed, " "); !strings.HasSuffix(got, "compose.yaml create --no-build --pull never web") {
		t.Errorf("docker compose %s", got)
	}
	_, err = w.Engine.Image(t.Context(), "web:before-skein-0123456789ab")
	w.check(err)
	networks, err := w.Engine.Networks(t.Context())
	w.check(err)
	subnets := map[string]string{}
	for _, n := range networks {
		subnets[n.Name] = string(dockerengine.DescribeNetwork(n, "n1").Subnet.AppendTo(nil))
	}
	if diff := cmp.Diff(map[string]string{"shop_default": "172.20.0.0/16", "proxy": ""}, subnets); diff != "" {
		t.Errorf("networks (-want +got):\n%s", diff)
	}

	variables, err := dotenv.GetEnvFromFile(nil, []string{w.dir + "/.env", w.dir + "/web.env"})
	if diff := cmp.Diff(map[string]string{"OTHER": "1", "PASSWORD": password, "A": "b"}, variables); diff != "" || err != nil {
		t.Errorf("variables, %v (-want +got):\n%s", err, diff)
	}
	if info, err := os.Stat(w.dir + "/web.env"); err != nil || info.Mode() != 0o600 || !isMissing(w.dir+"/../outside") {
		t.Errorf("the env file is not private, or one was written outside the project: %v", err)
	}

	again, err := w.plan(t.Context(), w.state)
	w.check(err)
	if len(again.storedVariables())+len(again.project.EnvFiles) > 0 || again.images[0].InDocker == "" {
		t.Errorf("a second plan would repeat the preparation: %+v", again.project)
	}
}

func TestNewContainerGetsTheRestartPolicyOfItsFile(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string]dockerproject.RestartPolicy{
		"restart: unless-stopped": {Name: "unless-stopped"},
		"restart: on-failure:3":   {Name: "on-failure", MaxRetries: 3},
		"deploy: {restart_policy: {condition: any, max_attempts: 2}}": {Name: "always"},
	} {
		w := newWorld(t)
		w.edit("image: web:1", "image: web:1\n    "+setting)
		w.guarded = true

		p, err := w.plan(t.Context(), w.state)
		w.check(err)
		record, err := w.prepare(t.Context(), p)
		w.check(err)

		if got := record.Containers[0].Restart; got != want {
			t.Errorf("with %s, the policy is %+v, want %+v", setting, got, want)
		}
	}
}

func TestPlanResults(t *testing.T) {
	t.Parallel()
	removeFile := func(w *world) { w.check(os.Remove(w.dir + "/compose.yaml")) }
	for name, tt := range map[string]struct {
		change       func(*world)
		want, reject string // in the error, the warnings or the printed plan
	}{
		"file is gone": {change: removeFile, want: "compose.yaml does not exist here"},
		"no Compose":   {change: func(w *world) { w.compose = nil }, want: `this host has no "docker compose"`},
		"file is gone, but not the containers": {
			change: func(w *world) { w.cameFromDocker(idOf("sha256:d1")); removeFile(w) },
			want:   "volume data (1Ki) is written to Docker's volume shop_data",
		},
		"no Compose, but the containers": {
			change: func(w *world) { w.cameFromDocker(idOf("sha256:d1")); w.compose = nil }, want: "so Docker starts its old containers",
		},
		"no Compose after an update": {
			change: func(w *world) { w.cameFromDocker("sha256:old"); w.compose = nil }, want: "skein has changed the image of service web",
		},
		"edited image":    {change: func(w *world) { w.edit("web:1", "web:2") }, want: "has image web:2 instead of web:1"},
		"edited volume":   {change: func(w *world) { w.edit("  data:", "  data: {name: other}") }, want: "no place for volume data"},
		"edited target":   {change: func(w *world) { w.edit("data:/data", "data:/elsewhere") }, want: "does not mount volume data at /data"},
		"edited path":     {change: func(w *world) { w.edit("./uploads", "./files") }, want: "no place for volume uploads"},
		"renamed service": {change: func(w *world) { w.edit("  web:", "  www:") }, want: "service web is missing"},
		"new service":     {change: func(w *world) { w.edit(", profiles: [debug]", "") }, want: "service debug is not started"},
		"invalid file":    {change: func(w *world) { w.edit("image:", "imag:") }, want: "has no attribute imag"},
		"missing file":    {change: func(w *world) { os.Remove(w.dir + "/site.conf") }, want: "site.conf, which does not exist here"},
		"profile": {
			change: func(w *world) {
				w.state.services = append(w.state.services, service{name: "debug", image: "debug", replicas: 1})
			},
			want: "Docker starts debug, web",
		},
		"service that needs Docker": {
			change: func(w *world) { w.addStoppedUpdater(true) }, want: "Docker starts updater, web",
		},
		"service that needs Docker, and was stopped there": {
			change: func(w *world) { w.addStoppedUpdater(false) }, want: "Docker creates updater without a start",
		},
		"stopped service": {change: func(w *world) { w.state.services[0].replicas = 0 }, want: "Docker creates web without a start"},
		"after down":      {change: func(w *world) { w.state.services = nil }, want: "image web:1 (d2) is copied to Docker"},
		"hidden data":     {change: func(w *world) { w.imageVolumes = []string{"/data/db"} }, want: "subpath: db"},
		"node is down":    {change: func(w *world) { w.state.claims[1].volume.NodeStatus = "Lost" }, want: "volume data cannot be read"},
		"full disk":       {change: func(w *world) { w.state.claims[0].volume.UsedBytes = 1 << 60 }, want: "free, but the move needs about"},
		"unused claim":    {change: func(w *world) { w.addClaim("old", "dir:old", "") }, want: "volume old is not written"},
		"deleted claim": {
			change: func(w *world) {
				w.state.record.Volumes = []dockerproject.Volume{{Claim: "data", Name: "shop_data"}, {Claim: "old", Name: "shop_old"}}
				w.state.services = nil
				w.state.claims = slices.Delete(w.state.claims, 1, 2)
			},
			want: "skein volume undelete data -n shop", reject: "volume old",
		},
		"claim names a parent": {
			change: func(w *world) { w.state.claims[0].annotations[compose.SourceAnnotation] = "dir:.." }, want: "no place for volume uploads",
		},
		"Docker runs it": {change: func(w *world) { w.engine.Add(enginetest.Compose("shop", "web")) }, want: "Docker already runs a project shop"},
		"volume in use": {
			change: func(w *world) {
				other := enginetest.Compose("blog", "web")
				other.Mounts = []dockerengine.Mount{{Type: "volume", Name: "Shared_Files"}}
				w.engine.Add(other)
			},
			want: "container blog-web-1 uses Docker's volume Shared_Files",
		},
		"converted directory": {
			change: func(w *world) {
				w.state.placement = &inplace.Placement{Status: inplace.Status{Volumes: []inplace.Volume{{Path: w.dir + "/uploads", Claim: "uploads"}}}}
			},
			want: "volume uploads (1Ki) is written to /",
		},
		"stale claim of a directory in place": {
			change: func(w *world) { w.placeUploads("n1") }, want: "/uploads stays in place", reject: "volume uploads (",
		},
		"directory on another node": {change: func(w *world) { w.placeUploads("n2") }, want: "/uploads on node n2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			tt.change(w)

			var result strings.Builder
			p, err := w.plan(t.Context(), w.state)
			if err == nil {
				p.print(&result)
				fmt.Fprintln(&result, p.warnings)
				err = w.checkRoom([]*plan{p}, volumeswap.Disk{})
			}
			if err != nil {
				fmt.Fprintf(&result, "%+v", *clierr.From(clierr.Flatten(err)[0]))
			}

			rejected := tt.reject != "" && strings.Contains(result.String(), tt.reject)
			if !strings.Contains(result.String(), tt.want) || rejected {
				t.Errorf("want %q, and not %q, in:\n%s", tt.want, tt.reject, &result)
			}
		})
	}
}

func TestEachReplicaGetsItsAnonymousVolume(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		indexes []int
		sampled string // the claim of the Pod whose mounts were read
		want    map[string]int
	}{
		"first Pod":       {[]int{0, 1}, "spool", map[string]int{"spool": 0, "spool.1": 1}},
		"second Pod":      {[]int{1, 0}, "spool.1", map[string]int{"spool": 0, "spool.1": 1}},
		"Pod is replaced": {[]int{1}, "spool.1", map[string]int{"spool": 0, "spool.1": 1}},
		"gap":             {[]int{2, 0}, "spool.2", map[string]int{"spool": 0, "spool.2": 1}},
	} {
		w := newWorld(t)
		for _, index := range []string{"1", "2"} {
			w.addClaim("spool."+index, "anonymous:web:/spool", "")
			w.state.claims[len(w.state.claims)-1].annotations[mountopts.AnnotationReplica] = index
		}
		web := &w.state.services[0]
		web.replicas = 2
		web.indexes = tt.indexes
		web.mounts[3].Claim = tt.sampled

		p, err := w.plan(t.Context(), w.state)
		w.check(err)

		got := map[string]int{}
		for _, v := range p.volumes {
			if v.Anonymous {
				got[v.Claim] = v.replica
			}
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s: containers by claim (-want +got):\n%s", name, diff)
		}
	}
}

// placeUploads mounts ./uploads in place on a node. Its claim remains.
func (w *world) placeUploads(node string) {
	w.check(os.Mkdir(w.dir+"/uploads", 0o755))
	w.state.placement = &inplace.Placement{Spec: inplace.Spec{Node: node, Directory: w.dir}}
	w.state.services[0].mounts[0] = live.Mount{HostPath: w.dir + "/uploads", Target: "/uploads"}
}

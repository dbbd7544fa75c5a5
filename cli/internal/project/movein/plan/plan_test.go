package plan

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

func groupsOf(p *Plan) string {
	var groups []string
	for _, g := range p.Groups {
		groups = append(groups, strings.Join(g.Namespaces(), "+"))
	}
	return strings.Join(groups, " ")
}

func projectOf(t *testing.T, p *Plan, name string) *Project {
	t.Helper()
	for _, g := range p.Groups {
		if i := slices.Index(g.Namespaces(), name); i >= 0 {
			return g.Projects[i]
		}
	}
	t.Fatalf("%s does not move:\n%s", name, p)
	return nil
}

// expectText compares words, so that the width of a table does not matter.
func expectText(t *testing.T, p *Plan, texts ...string) {
	t.Helper()
	got := strings.Join(strings.Fields(p.String()), " ")
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("the plan lacks %q:\n%s", text, p)
		}
	}
}

func TestPlanOfAnOrdinaryServer(t *testing.T) {
	t.Parallel()
	p := newServer(t).plan(t)

	if got := groupsOf(p); got != "blog proxy+shop" {
		t.Errorf("groups: %s\n%s", got, p)
	}
	wantImports := []Import{
		{Bytes: 8 << 10, Volume: dockerproject.Volume{
			Claim: projectOf(t, p, "shop").claimOf("anonymous:cache:/data"), Name: cacheVolume, Path: "/var/lib/docker/volumes/" + cacheVolume + "/_data",
			Service: "cache", Target: "/data", Anonymous: true, View: true,
		}},
		{Bytes: 3 << 20, Volume: dockerproject.Volume{Claim: "uploads", Name: "shop_uploads", Path: "/var/lib/docker/volumes/shop_uploads/_data", Service: "web", Target: "/uploads", View: true}},
	}
	if diff := cmp.Diff(wantImports, projectOf(t, p, "shop").Imports); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]Grant{{Proxy: "proxy", Listed: []string{"shop"}}}, p.Grants); diff != "" {
		t.Error(diff)
	}

	expectText(t, p,
		"web /srv/media stays in place, read-only", "published ports: 8081",
		"traefik /var/run/docker.sock becomes the read-only discovery socket",
		"db ./pgdata stays in place", "web volume shop_uploads is renamed", "cache anonymous volume /data is renamed",
		"proxy and shop are connected", "stops any other container of these projects",
	)
	if got := p.Question(); got != "Move blog, proxy and shop to skein?" {
		t.Errorf("question: %s", got)
	}
}

func TestFileMustDescribeWhatRuns(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change func(*server)
		want   string
	}{
		"image":      {func(s *server) { s.edit("shop", "app:1", "app:2") }, "the image is app:2 in the file, but app:1 in Docker"},
		"command":    {func(s *server) { s.edit("shop", "--fast", "--slow") }, "web: the command differs"},
		"entrypoint": {func(s *server) { s.edit("shop", "image: redis", "image: redis\n    entrypoint: [run, it]") }, "cache: the command differs"},
		"user":       {func(s *server) { s.edit("shop", "image: redis", "image: redis\n    user: '7'") }, `the user is "7" in the file`},
		"variable":   {func(s *server) { s.edit("shop", "TITLE: Shop", "TITLE: hunter2") }, "variables differ: TITLE"},
		"removed variable": {
			func(s *server) { s.edit("shop", "TITLE: Shop, ", "") }, "variables differ: TITLE",
		},
		"variable from Docker's shell": {
			func(s *server) { s.container("shop-web-1").Config.Env[2] = "TOKEN=hunter2" }, "variables differ: TOKEN hint: if a value came from a shell",
		},
		"variable from this shell": {func(s *server) { s.environ = []string{"TOKEN=hunter2"} }, "variables differ: TOKEN"},
		"removed login": {
			func(s *server) {
				s.container("shop-web-1").Config.Labels["traefik.http.routers.shop.middlewares"] = "login"
			},
			"labels differ: traefik.http.routers.shop.middlewares",
		},
		"directory": {func(s *server) { s.edit("shop", "./pgdata", "/srv/pg") }, "the file mounts /srv/pg at /var/lib/postgresql/data, but Docker /"},
		"read-only": {func(s *server) { s.edit("shop", ":/uploads", ":/uploads:ro") }, "mounts volume shop_uploads (read-only) at /uploads, but Docker volume shop_uploads"},
		"subpath that Docker has ignored": {
			func(s *server) {
				s.edit("shop", `"uploads:/uploads"`, "{type: volume, source: uploads, target: /uploads, volume: {subpath: web}}")
			},
			"mounts volume shop_uploads/web at /uploads, but Docker volume shop_uploads",
		},
		"removed volume": {
			func(s *server) { s.edit("shop", `    volumes: ["uploads:/uploads"]`+"\n", "") }, "the file mounts nothing at /uploads, but Docker volume shop_uploads",
		},
		"anonymous volume that was named": {
			func(s *server) { s.edit("shop", "image: redis", "image: redis\n    volumes: ['uploads:/data']") }, "mounts volume shop_uploads at /data, but Docker an anonymous volume",
		},
		"port": {func(s *server) { s.edit("shop", "image: redis", "image: redis\n    ports: ['127.0.0.1:6379:6379']") }, "are 127.0.0.1:6379:6379 in the file, but none in Docker"},
		"docker network connect": {
			func(s *server) {
				s.container("shop-db-1").NetworkSettings.Networks["backup"] = &network.EndpointSettings{}
			},
			"the networks are shop_default in the file, but backup, shop_default in Docker " +
				`hint: add the external network backup to the service in the file, or run "docker network disconnect backup shop-db-1"`,
		},
		"removed service": {func(s *server) { s.edit("shop", "  cache:\n    image: redis\n", "") }, "the service cache runs in Docker, but is not in the file"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServer(t)
			tc.change(s)
			p := s.plan(t)

			expectText(t, p, "shop cannot move", tc.want)
			if got := groupsOf(p); got != "blog proxy" {
				t.Errorf("groups: %s", got)
			}
			if strings.Contains(p.String(), "hunter2") {
				t.Errorf("the plan shows a value:\n%s", p)
			}
		})
	}
}

func TestPlan(t *testing.T) {
	t.Parallel()
	const all, withoutShop = "blog proxy+shop", "blog proxy"
	for name, tc := range map[string]struct {
		change func(*server)
		groups string
		texts  []string
		scale  map[string]int // of the shop
	}{
		"a shell variable that is set again": {
			change: func(s *server) {
				s.container("shop-web-1").Config.Env[2] = "TOKEN=secret"
				s.environ = []string{"TOKEN=secret"}
			},
			groups: all,
		},
		"the home directory of another user": {
			change: func(s *server) {
				s.edit("shop", "./pgdata", "~/pgdata")
				s.container("shop-db-1").Mounts[0].Source = "/home/alice/pgdata"
			},
			groups: all, texts: []string{"db /home/alice/pgdata stays in place"},
		},
		"another project directory": {
			change: func(s *server) {
				s.container("blog-web-1").Config.Labels[dockerengine.LabelWorkingDir] = "/srv"
				s.edit("blog", "/srv/media", "./media")
			},
			groups: all, texts: []string{"web ./media stays in place"},
		},
		"the proxy is not selected": {
			change: func(s *server) { s.selected = []string{"shop"} },
			groups: "shop", texts: []string{"proxy-traefik-1 stays in Docker (its project was not selected)", "the network web", "These routes break: shop.example.com."},
		},
		"a project behind the proxy cannot move": {
			change: func(s *server) { s.container("shop-db-1").State.Paused = true },
			groups: withoutShop, texts: []string{"shop-db-1 is paused", "shop-web-1 stays in Docker (its project cannot move)", "These routes break: shop.example.com."},
		},
		"a container that Compose did not start": {
			change: func(s *server) { s.run("wiki", "web").Config.Labels["traefik.enable"] = "true" },
			groups: all, texts: []string{"because Compose did not start them: wiki", "wiki stays in Docker (Compose did not start it)", "These routes break: the site of wiki."},
		},
		"docker run of an image that Compose built": {
			change: func(s *server) {
				s.run("test").Config.Labels = map[string]string{dockerengine.LabelProject: "shop", dockerengine.LabelService: "web"}
			},
			groups: all, texts: []string{"because Compose did not start them: test"},
		},
		"a proxy on the host's network": {
			change: func(s *server) {
				s.files["proxy"] = "services: {traefik: {image: traefik, network_mode: host, volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']}}"
				c := s.container("proxy-traefik-1")
				c.HostConfig = &container.HostConfig{NetworkMode: "host"}
				c.NetworkSettings.Networks = map[string]*network.EndpointSettings{"host": {}}
			},
			groups: all,
		},
		"a shared directory": {
			change: func(s *server) {
				s.edit("shop", "./pgdata", "/srv/media")
				s.container("shop-db-1").Mounts[0].Source = "/srv/media"
			},
			groups: all, texts: []string{"db /srv/media stays in place"},
		},
		"a volume that is a mount point": {
			change: func(s *server) {
				v := s.Volumes["shop_uploads"]
				v.Disk.MountPoint = true
				s.Volumes["shop_uploads"] = v
			},
			groups: withoutShop, texts: []string{"which cannot be renamed"},
		},
		"a renamed directory": {
			change: func(s *server) { s.HostPaths = map[string]HostPath{s.root + "/shop/pgdata": {Missing: true}} },
			groups: withoutShop, texts: []string{"/shop/pgdata, which no longer exists", "rename that back"},
		},
		"a link that leads out of a writable directory": {
			change: func(s *server) {
				s.Writable = []string{"/srv"}
				s.HostPaths = map[string]HostPath{"/srv": {Real: "/srv"}, "/srv/media": {Real: "/mnt/m", Links: []Link{{Path: "/srv/media", Target: "/mnt/m"}}}}
			},
			groups: "proxy+shop", texts: []string{"the symbolic link /srv/media leads out of /srv", "mount /mnt/m instead"},
		},
		"a writable directory that is itself a link": {
			change: func(s *server) {
				s.Writable = []string{"/srv/media"}
				s.HostPaths = map[string]HostPath{"/srv/media": {Real: "/mnt/m", Links: []Link{{Path: "/srv/media", Target: "/mnt/m"}}}}
			},
			groups: all,
		},
		"a project named default": {
			change: func(s *server) {
				s.files["default"] = "services: {web: {image: 'app:1'}}"
				s.start("default", "web", "app:1", "default_default")
			},
			groups: all, texts: []string{"default cannot move", "would get the namespace default"},
		},
		"a project between the two sides": {
			change: func(s *server) { s.record("shop", dockerproject.OutWriting) },
			groups: withoutShop, texts: []string{"shop cannot move: it is moving from skein to Docker"},
		},
		"a full disk of Docker": {
			change: func(s *server) {
				v := s.Volumes["shop_uploads"]
				v.Own.Renamable = false
				v.Disk.Device = 2
				v.Disk.Free = 1 << 20
				s.Volumes["shop_uploads"] = v
			},
			groups: withoutShop, texts: []string{"a fallback needs 3"},
		},
		"a volume that only skein has": {
			change: func(s *server) {
				s.record("shop", dockerproject.Returned)
				s.existing["shop"] = []string{"persistentvolumeclaim/uploads"}
				delete(s.Volumes, "shop_uploads")
			},
			groups: all, texts: []string{"volume shop_uploads keeps its claim in skein"},
		},
		"an external volume on NFS": {
			change: func(s *server) {
				s.edit("shop", "uploads: {}", "uploads: {external: true, name: shop_uploads}")
				v := s.Volumes["shop_uploads"]
				v.Options = map[string]string{"type": "nfs", "device": ":/uploads"}
				s.Volumes["shop_uploads"] = v
			},
			groups: withoutShop, texts: []string{"is not stored by Docker itself"},
		},
		"driver options that Docker's volume lacks": {
			change: func(s *server) {
				s.edit("shop", "uploads: {}", "uploads: {driver_opts: {type: none, o: bind, device: /srv/uploads}}")
			},
			groups: withoutShop, texts: []string{"the file attaches /srv/uploads as the volume shop_uploads, but Docker does not"},
		},
		"a database in an anonymous volume below a named one": {
			change: func(s *server) {
				s.edit("shop", "./pgdata:/var/lib/postgresql/data", "uploads:/var/lib/postgresql")
				db := s.container("shop-db-1")
				db.Mounts = nil
				s.mountVolume(db, "shop_uploads", "/var/lib/postgresql", 1)
				s.mountVolume(db, strings.Repeat("d", 64), "/var/lib/postgresql/data", 40<<20)
			},
			groups: withoutShop, texts: []string{"db has data in an anonymous volume at /var/lib/postgresql/data", `add "/var/lib/postgresql/data" to the volumes of db`},
		},
		"the same after following the hint": {
			change: func(s *server) {
				s.edit("shop", `"./pgdata:/var/lib/postgresql/data"`, `"uploads:/var/lib/postgresql", "/var/lib/postgresql/data"`)
				db := s.container("shop-db-1")
				db.Mounts = nil
				s.mountVolume(db, "shop_uploads", "/var/lib/postgresql", 1)
				s.mountVolume(db, strings.Repeat("d", 64), "/var/lib/postgresql/data", 40<<20)
			},
			groups: all, texts: []string{"db anonymous volume /var/lib/postgresql/data is renamed"},
		},
		"a stopped service": {
			change: func(s *server) { s.container("shop-cache-1").State.Running = false },
			groups: all, texts: []string{"cache does not run in Docker, and stays stopped", "cache anonymous volume /data is renamed"}, scale: map[string]int{"cache": 0},
		},
		"a stopped dependency": {
			change: func(s *server) { s.container("shop-db-1").State.Running = false },
			groups: all, texts: []string{"db does not run in Docker, but skein starts it for web"},
		},
		"a migration that has finished": {
			change: func(s *server) {
				s.edit("shop", "  cache:", "  migrate: {image: 'app:1', restart: 'no'}\n  cache:")
				s.start("shop", "migrate", "app:1", "shop_default").State.Running = false
			},
			groups: all, texts: []string{"migrate runs once more"},
		},
		"a migration that is running": {
			change: func(s *server) {
				s.edit("shop", "  cache:", "  migrate: {image: 'app:1', restart: 'no'}\n  cache:")
				s.start("shop", "migrate", "app:1", "shop_default")
			},
			groups: withoutShop, texts: []string{"shop-migrate-1 is running, but skein would run it once"},
		},
		"docker compose run": {
			change: func(s *server) { s.start("shop", "web", "app:1").Config.Labels[dockerengine.LabelOneOff] = "True" },
			groups: withoutShop, texts: []string{`from "docker compose run", is running`},
		},
		"an unhealthy service": {
			change: func(s *server) {
				s.container("shop-db-1").State.Health = &container.Health{Status: container.Unhealthy}
			},
			groups: withoutShop, texts: []string{"shop-db-1 is unhealthy"},
		},
		"an active profile": {
			change: func(s *server) {
				s.edit("shop", "image: redis", "image: redis\n    profiles: [debug, fast]\n  debugger: {image: 'app:1', profiles: [debug], volumes: ['dumps:/d']}")
				s.edit("shop", "uploads: {}", "uploads: {}\n  dumps: {}")
			},
			groups: all, texts: []string{"cache anonymous volume /data is renamed"},
		},
		"data of an inactive profile": {
			change: func(s *server) {
				s.edit("shop", "image: redis", "image: redis\n  debugger: {image: 'app:1', profiles: [debug], volumes: ['dumps:/d']}")
				s.edit("shop", "uploads: {}", "uploads: {}\n  dumps: {}")
				s.mountVolume(&dockerengine.Container{}, "shop_dumps", "/d", 1)
			},
			groups: withoutShop, texts: []string{"the volume shop_dumps would stay behind, because debugger is inactive", "--profile debug"},
		},
		"Watchtower": {
			change: func(s *server) {
				s.edit("shop", "  cache:", "  updater: {image: containrrr/watchtower, volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']}\n  cache:")
				socket := s.container("proxy-traefik-1").Mounts
				s.start("shop", "updater", "containrrr/watchtower", "shop_default").Mounts = socket
			},
			groups: all, texts: []string{"updater (Watchtower) needs", "it is not started, also by later applies", "docker.sock is not used"}, scale: map[string]int{"updater": 0},
		},
		"a proxy that needs more than the socket": {
			change: func(s *server) {
				s.edit("proxy", "image: traefik", "image: nginxproxy/nginx-proxy")
				s.container("proxy-traefik-1").Config.Image = "nginxproxy/nginx-proxy"
			},
			groups: "blog shop", texts: []string{"the proxy on port 80 or 443 would not work: traefik (nginx-proxy) needs"},
		},
		"a name that skein has": {
			change: func(s *server) { s.existing["shop"] = []string{"deployment/web"} },
			groups: withoutShop, texts: []string{"the namespace shop is in use in skein: it has deployment/web"},
		},
		"a name from another server": {
			change: func(s *server) { s.record("shop", dockerproject.Moved).Node = "n2" },
			groups: withoutShop, texts: []string{"belongs to the project shop from Docker on n2"},
		},
		"two names for one namespace": {
			change: func(s *server) {
				s.files["shop_"] = "services: {web: {image: 'app:1'}}"
				s.start("shop_", "web", "app:1", "shop__default")
			},
			groups: withoutShop, texts: []string{"project shop_ would also get the namespace shop"},
		},
		"a project that has been in skein": {
			change: func(s *server) {
				s.record("shop", dockerproject.Returned)
				s.existing["shop"] = []string{"persistentvolumeclaim/uploads"}
			},
			groups: all,
		},
		"a project on its way to Docker": {
			change: func(s *server) { s.record("shop", dockerproject.OutStarting) },
			groups: withoutShop, texts: []string{"it is moving from skein to Docker"},
		},
		"a port that skein uses": {
			change: func(s *server) {
				s.TakenPorts = []TakenPort{{Number: 8081, Protocol: "tcp", Namespace: "x", Owner: "service/a"}, {Number: 80, Protocol: "udp"}}
			},
			groups: "proxy+shop", texts: []string{"skein opens port 8081 of web on every node, but service/a uses it"},
		},
		"a volume that fills most of the disk": {
			change: func(s *server) {
				s.Disk.Free = 25 << 30
				s.editVolume("shop_uploads", func(v *DockerVolume) { v.Bytes = 75 << 30 })
			},
			groups: all, texts: []string{"volume shop_uploads is renamed into a volume (80.5GB)"},
		},
		"a copy that does not fit": {
			change: func(s *server) {
				s.editVolume("shop_uploads", func(v *DockerVolume) {
					v.Own.Renamable = false
					v.Bytes = 55 << 30
				})
			},
			groups: withoutShop, texts: []string{"its images and volumes need 59", "before the disk is 90% full"},
		},
		"a full disk": {
			change: func(s *server) { s.Disk.Free = 1 << 20 },
			texts:  []string{"blog cannot move", "proxy cannot move", "shop cannot move"},
		},
		"a size in the file that is too small": {
			change: func(s *server) {
				s.edit("shop", "uploads: {}", "uploads: {x-skein: {size: 1Gi}}")
				s.mountVolume(&dockerengine.Container{}, "shop_uploads", "/uploads", 2<<30)
			},
			groups: withoutShop, texts: []string{"but the file limits it to 1"},
		},
		"an interrupted move": {
			change: func(s *server) {
				s.stopForMove(s.record("proxy", dockerproject.InImporting, "proxy", "shop"))
				s.stopForMove(s.record("shop", dockerproject.InImporting, "proxy", "shop"))
			},
			groups: "proxy+shop blog", texts: []string{"The move of proxy and shop was interrupted, and continues."},
		},
		"an edit during an interrupted move": {
			change: func(s *server) {
				s.stopForMove(s.record("blog", dockerproject.InImporting, "blog"))
				s.edit("blog", "app:1", "app:2")
			},
			groups: all, texts: []string{"The move of blog was interrupted and cannot continue, so Docker gets it back."},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServer(t)
			tc.change(s)
			p := s.plan(t)

			if got := groupsOf(p); got != tc.groups {
				t.Fatalf("groups: got %q, want %q\n%s", got, tc.groups, p)
			}
			expectText(t, p, tc.texts...)
			if strings.Contains(tc.groups, "shop") && len(tc.scale)+len(projectOf(t, p, "shop").Scale) > 0 {
				if diff := cmp.Diff(tc.scale, projectOf(t, p, "shop").Scale); diff != "" {
					t.Error(diff)
				}
			}
			if strings.Count(p.String(), "(Watchtower) needs") > 1 {
				t.Errorf("the plan repeats a note:\n%s", p)
			}
			if asks := strings.Contains(p.Question(), "breaks"); asks != strings.Contains(p.String(), "is cut off") {
				t.Errorf("question %q for the plan\n%s", p.Question(), p)
			}
		})
	}
}

func TestImportsOfUnusualVolumes(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.edit("shop", "uploads: {}", "uploads: {external: true, name: shop_uploads}")
	s.mountVolume(&dockerengine.Container{}, "shop_uploads", "/uploads", 12<<30)
	second := s.start("shop", "cache", "redis", "shop_default")
	second.ID = "second"
	second.Name = "shop-cache-2"
	s.mountVolume(second, strings.Repeat("e", 64), "/data", 1)

	shop := projectOf(t, s.plan(t), "shop")
	first := shop.Imports[0].Claim
	type summary struct {
		Claim, ReplicaOf string
		External         bool
		Size             int64
	}
	var got []summary
	for _, v := range shop.Imports {
		got = append(got, summary{v.Claim, v.ReplicaOf, v.External, v.Size})
	}
	want := []summary{{Claim: first}, {Claim: first + ".1", ReplicaOf: first}, {Claim: "uploads", External: true, Size: 19 << 30}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if shop.Scale["cache"] != 2 {
		t.Errorf("scale: %v", shop.Scale)
	}
}

func TestLaterProjectIsListedByTheProxyThatHasMoved(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.stopForMove(s.record("proxy", dockerproject.Moved, "proxy"))
	s.Proxies = []string{"proxy"}

	p := s.plan(t)
	if diff := cmp.Diff([]Grant{{Proxy: "proxy", Listed: []string{"shop"}}}, p.Grants); diff != "" {
		t.Error(diff)
	}
	if len(p.Broken) > 0 {
		t.Errorf("broken: %v", p.Broken)
	}
}

func TestSocketOfAMonitorListsAllProjects(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.files["uptime_kuma"] = "services: {kuma: {image: kuma, volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']}}"
	socket := s.container("proxy-traefik-1").Mounts
	s.start("uptime_kuma", "kuma", "kuma", "uptime_kuma_default").Mounts = socket

	p := s.plan(t)
	want := []Grant{{Proxy: "proxy", Listed: []string{"shop"}}, {Proxy: "uptime-kuma", Listed: []string{"blog", "proxy", "shop"}}}
	if diff := cmp.Diff(want, p.Grants, cmpopts.EquateEmpty()); diff != "" {
		t.Error(diff)
	}
	expectText(t, p, "its name in skein is uptime-kuma")
}

func TestProxyGetsTheHostsOfItsDefaultRule(t *testing.T) {
	t.Parallel()
	newPlan := func(rule string) *Plan {
		s := newServer(t)
		s.edit("shop", ", traefik.http.routers.shop.rule: \"Host(`shop.example.com`)\"", "")
		delete(s.container("shop-web-1").Config.Labels, "traefik.http.routers.shop.rule")
		s.DefaultRules = map[string]string{"id-proxy-traefik-1": rule}
		return s.plan(t)
	}

	p := newPlan("Host(`{{ .Name }}.example.com`)")
	if diff := cmp.Diff([]string{"web-shop.example.com"}, projectOf(t, p, "proxy").Hosts); diff != "" {
		t.Error(diff)
	}
	expectText(t, newPlan("Host(`{{ unknown .Name }}`)"), "does not cover the sites of Traefik's default rule")
}

func TestMoveOfAnEarlierVersionDoesNotContinueWithoutItsVolumes(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	r := s.record("shop", dockerproject.InImporting, "shop")
	s.stopForMove(r)
	r.Attempt = ""

	expectText(t, s.plan(t), "an earlier version of skein has begun the move", "Docker gets it back")
}

func TestServiceDoesNotStartOnAVolumeThatWasNotTaken(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	r := s.record("shop", dockerproject.InStarting, "shop")
	s.stopForMove(r)
	r.Volumes = []dockerproject.Volume{{Claim: "uploads", Name: "shop_uploads", Imported: true}}
	s.existing["shop"] = []string{"persistentvolumeclaim/uploads"}

	p := s.plan(t)
	expectText(t, p, "skein lacks the data of the anonymous volume /data")
	if shop := projectOf(t, p, "shop"); len(shop.Problems) != 1 {
		t.Errorf("the taken volume is a problem too: %v", shop.Problems)
	}
}

func TestInterruptedMoveHasNoHintThatNeedsDocker(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.stopForMove(s.record("blog", dockerproject.InStarting, "blog"))
	s.edit("blog", "8081", "8082")

	p := s.plan(t)
	expectText(t, p, "the file no longer describes web")
	if text := p.String(); strings.Contains(text, "hint:") || strings.Contains(text, "published ports: 8082") {
		t.Errorf("the plan is\n%s", text)
	}
}

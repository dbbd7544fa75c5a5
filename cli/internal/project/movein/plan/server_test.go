package plan

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

const (
	shopFile = `services:
  web:
    image: app:1
    command: [serve, --fast]
    environment: {TITLE: Shop, TOKEN: "${TOKEN:-}"}
    labels: {traefik.enable: "true", traefik.http.routers.shop.rule: "Host(` + "`shop.example.com`" + `)"}
    volumes: ["uploads:/uploads"]
    networks: [default, web]
    depends_on: [db]
  db:
    image: postgres:17
    volumes: ["./pgdata:/var/lib/postgresql/data"]
  cache:
    image: redis
volumes:
  uploads: {}
networks:
  web: {external: true}
`
	proxyFile = `services:
  traefik:
    image: traefik
    ports: ["80:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    networks: [web]
networks:
  web: {external: true}
`
	blogFile = `services:
  web:
    image: app:1
    ports: ["8081:8080"]
    volumes: ["/srv/media:/media:ro"]
`
)

// cacheVolume is the anonymous volume that the image of the shop's cache adds.
var cacheVolume = strings.Repeat("c", 64)

// A server has the projects blog, proxy and shop, which Docker runs as their files describe them.
type server struct {
	Input
	root     string
	files    map[string]string // by project
	environ  []string
	selected []string // nil selects all
	existing map[string][]string
	records  []*dockerproject.Project

	storedNetwork compose.StoredNetwork
}

func newServer(t *testing.T) *server {
	s := &server{
		Input: Input{Node: "n1", VolumeRoot: "/var/lib/docker/volumes", Images: map[string]dockerengine.Image{}, Volumes: map[string]DockerVolume{}, Disk: volumeswap.Disk{Size: 100 << 30, Free: 60 << 30}},
		root:  t.TempDir(), files: map[string]string{"shop": shopFile, "proxy": proxyFile, "blog": blogFile}, existing: map[string][]string{},
	}

	web := s.start("shop", "web", "app:1", "shop_default", "web")
	web.Config.Cmd = []string{"serve", "--fast"}
	web.Config.Env = append(web.Config.Env, "TITLE=Shop", "TOKEN=")
	web.Config.Labels["traefik.enable"] = "true"
	web.Config.Labels["traefik.http.routers.shop.rule"] = "Host(`shop.example.com`)"
	s.mountVolume(web, "shop_uploads", "/uploads", 3<<20)

	db := s.start("shop", "db", "postgres:17", "shop_default")
	db.Mounts = []dockerengine.Mount{{Type: mount.TypeBind, Source: s.root + "/shop/pgdata", Destination: "/var/lib/postgresql/data", RW: true}}
	s.mountVolume(s.start("shop", "cache", "redis", "shop_default"), cacheVolume, "/data", 8<<10)

	traefik := s.start("proxy", "traefik", "traefik", "web")
	traefik.Mounts = []dockerengine.Mount{{Type: mount.TypeBind, Source: "/var/run/docker.sock", Destination: "/var/run/docker.sock"}}
	traefik.HostConfig.PortBindings = network.PortMap{network.MustParsePort("80/tcp"): {{HostPort: "80"}}}

	blog := s.start("blog", "web", "app:1", "blog_default")
	blog.Mounts = []dockerengine.Mount{{Type: mount.TypeBind, Source: "/srv/media", Destination: "/media"}}
	blog.HostConfig.PortBindings = network.PortMap{network.MustParsePort("8080/tcp"): {{HostPort: "8081"}}}
	return s
}

// start adds a running container. The result is valid until the next call.
func (s *server) start(project, service, image string, networks ...string) *dockerengine.Container {
	config := &dockerspec.DockerOCIImageConfig{}
	config.Env = []string{"PATH=/bin"}
	config.Cmd = []string{"run"}
	s.Images["id-"+image] = dockerengine.Image{Config: config, Size: 100 << 20}

	name := project + "-" + service + "-1"
	c := dockerengine.Container{
		ID: "id-" + name, Name: name, Image: "id-" + image, State: &container.State{Running: true}, HostConfig: &container.HostConfig{},
		NetworkSettings: &container.NetworkSettings{Networks: map[string]*network.EndpointSettings{}},
		Config: &container.Config{Image: image, Env: slices.Clone(config.Env), Cmd: config.Cmd, Labels: map[string]string{
			dockerengine.LabelProject: project, dockerengine.LabelService: service, dockerengine.LabelOneOff: "False", dockerengine.LabelNumber: "1",
			dockerengine.LabelWorkingDir: filepath.Join(s.root, project), dockerengine.LabelConfigFiles: filepath.Join(s.root, project, "compose.yaml"),
		}},
	}
	for _, name := range networks {
		c.NetworkSettings.Networks[name] = &network.EndpointSettings{}
	}
	s.Containers = append(s.Containers, c)
	return &s.Containers[len(s.Containers)-1]
}

// run adds a container of "docker run".
func (s *server) run(name string, networks ...string) *dockerengine.Container {
	c := s.start("", name, "app:1", networks...)
	c.Name = name
	c.Config.Labels = map[string]string{}
	return c
}

func (s *server) mountVolume(c *dockerengine.Container, name, target string, bytes int64) {
	path := "/var/lib/docker/volumes/" + name + "/_data"
	c.Mounts = append(c.Mounts, dockerengine.Mount{Type: mount.TypeVolume, Name: name, Source: path, Destination: target, RW: true})
	s.Volumes[name] = DockerVolume{
		Volume: dockerengine.Volume{Name: name, Driver: "local", Mountpoint: path}, Bytes: bytes, Empty: bytes == 0, Disk: volumeswap.Disk{Free: 60 << 30},
		Own: Destination{Renamable: true}, Shared: Destination{Renamable: true, Path: "/var/lib/skein-shared/" + name + "/data"},
	}
}

// editVolume changes what the survey has found out about a volume.
func (s *server) editVolume(name string, edit func(*DockerVolume)) {
	v := s.Volumes[name]
	edit(&v)
	s.Volumes[name] = v
}

func (s *server) container(name string) *dockerengine.Container {
	return &s.Containers[slices.IndexFunc(s.Containers, func(c dockerengine.Container) bool { return c.Name == name })]
}

// edit changes a project's file, but not its containers.
func (s *server) edit(project, old, replacement string) {
	if !strings.Contains(s.files[project], old) {
		panic("the file lacks " + old)
	}
	s.files[project] = strings.Replace(s.files[project], old, replacement, 1)
}

func (s *server) record(project string, phase dockerproject.Phase, group ...string) *dockerproject.Project {
	dir := filepath.Join(s.root, project)
	r := &dockerproject.Project{Namespace: project, Spec: dockerproject.Spec{
		Phase: phase, Node: "n1", Name: project, Directory: dir, Files: []string{filepath.Join(dir, "compose.yaml")}, Group: group,
	}}
	s.records = append(s.records, r)
	return r
}

// stopForMove stops the containers of a project, and records them and their volumes.
func (s *server) stopForMove(r *dockerproject.Project) {
	r.Attempt = "1"
	for _, c := range s.Containers {
		if dockerengine.Project(c) == r.Name {
			r.Containers = append(r.Containers, dockerproject.Container{ID: c.ID, Name: c.Name, Running: c.State.Running})
			c.State.Running = false
			r.Volumes = append(r.Volumes, volumesOf(c)...)
		}
	}
}

func volumesOf(c dockerengine.Container) (volumes []dockerproject.Volume) {
	for _, m := range c.Mounts {
		if m.Type == mount.TypeVolume {
			volumes = append(volumes, dockerproject.Volume{Name: m.Name, Service: dockerengine.Service(c), Target: m.Destination})
		}
	}
	return volumes
}

// defaultBindings returns the addresses on which Docker publishes ports by default.
func defaultBindings(requested network.PortMap) network.PortMap {
	bound := network.PortMap{}
	for port, bindings := range requested {
		for _, b := range bindings {
			if !b.HostIP.IsValid() {
				bound[port] = append(bound[port], network.PortBinding{HostIP: netip.IPv6Unspecified(), HostPort: b.HostPort})
				b.HostIP = netip.IPv4Unspecified()
			}
			bound[port] = append(bound[port], b)
		}
	}
	return bound
}

func inspectImages(_ context.Context, requests []compose.ImageRequest) (map[string]*compose.Image, error) {
	volumes := map[string][]string{"redis": {"/data"}, "postgres:17": {"/var/lib/postgresql/data"}}
	images := map[string]*compose.Image{}
	for _, r := range requests {
		images[r.Service] = &compose.Image{Digest: "sha256:" + strings.Repeat("0", 64), Volumes: volumes[r.Reference]}
	}
	return images, nil
}

// plan loads the files as the command does, and returns the plan.
func (s *server) plan(t *testing.T) *Plan {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	for _, c := range s.Containers {
		if c.NetworkSettings.Ports == nil {
			c.NetworkSettings.Ports = defaultBindings(c.HostConfig.PortBindings)
		}
	}
	s.Records = s.records
	s.Sources = Sources(s.Node, s.Containers, s.records)
	for _, source := range s.Sources {
		if source.Moved(s.Node) || s.selected != nil && !slices.Contains(s.selected, source.Name) {
			continue
		}
		check(os.MkdirAll(filepath.Dir(source.Files[0]), 0o755))
		check(os.WriteFile(source.Files[0], []byte(s.files[source.Name]), 0o644))

		options := compose.Options{Files: source.Files, Name: source.Name, Environ: s.environ}
		d, err := compose.Describe(t.Context(), options)
		check(err)
		options.Profiles = source.MissingProfiles(d)
		d, err = compose.Describe(t.Context(), options)
		check(err)
		home, err := os.UserHomeDir()
		check(err)
		source.ResolvePaths(d, home)

		options.InPlace = &compose.InPlace{Node: s.Node, Directory: source.Directory, Home: source.Home, Replace: true}
		options.Discovery.Granted = true
		options.Inspect = inspectImages
		options.Stored = func(context.Context, string) (*compose.Stored, error) {
			return &compose.Stored{Network: &s.storedNetwork}, nil
		}
		c := &Candidate{Source: source, Description: d, Existing: s.existing[source.Name], StoredNetwork: s.storedNetwork}
		options.Moved = s.MovedNetwork(c)
		c.Manifest, err = compose.Convert(t.Context(), options)
		check(err)
		for _, note := range c.Manifest.Warnings {
			c.Notes = append(c.Notes, note.String())
		}
		s.Candidates = append(s.Candidates, c)
	}
	return New(&s.Input)
}

package plan

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

const (
	uploadsInDocker = "/var/lib/docker/volumes/shop_uploads/_data"
	uploadsShared   = "/var/lib/skein-shared/shop_uploads/data"
)

// mountUploads gives a container the shop's volume.
func (s *server) mountUploads(c *dockerengine.Container, writable bool) {
	c.Mounts = append(c.Mounts, dockerengine.Mount{Type: "volume", Name: "shop_uploads", Source: uploadsInDocker, Destination: "/u", RW: writable})
}

// mountUploadsInBlog gives the project blog the shop's volume.
func (s *server) mountUploadsInBlog(writable bool) {
	entry := `"shop_uploads:/u:ro"`
	if writable {
		entry = `"shop_uploads:/u"`
	}
	s.edit("blog", `"/srv/media:/media:ro"`, `"/srv/media:/media:ro", `+entry)
	s.files["blog"] += "volumes: {shop_uploads: {external: true}}\n"
	s.mountUploads(s.container("blog-web-1"), writable)
}

func TestVolumeWithOtherUsers(t *testing.T) {
	t.Parallel()
	const all, together, withoutShop = "blog proxy+shop", "blog+proxy+shop", "blog proxy"
	movedWithWiki := func(s *server, phase dockerproject.Phase) {
		s.record("wiki", phase).Volumes = []dockerproject.Volume{{Name: "shop_uploads", View: true}}
	}

	for name, tc := range map[string]struct {
		change func(*server)
		groups string
		text   string
		shared map[string]string // the path of the volume, by project
	}{
		"two projects write": {
			change: func(s *server) { s.mountUploadsInBlog(true) },
			groups: together, text: "is renamed into " + uploadsShared, shared: map[string]string{"blog": uploadsShared, "shop": uploadsShared},
		},
		"a project reads": {
			change: func(s *server) { s.mountUploadsInBlog(false) },
			groups: together, text: "is read from " + uploadsInDocker, shared: map[string]string{"blog": uploadsInDocker},
		},
		"only the reader is selected": {
			change: func(s *server) {
				s.mountUploadsInBlog(false)
				s.selected = []string{"blog"}
			},
			groups: "blog", shared: map[string]string{"blog": uploadsInDocker},
		},
		"only one writer is selected": {
			change: func(s *server) {
				s.mountUploadsInBlog(true)
				s.selected = []string{"blog"}
			},
			text: "web of project shop can write to the volume shop_uploads, which would be read-only for it hint: move both projects in one command",
		},
		"one writer cannot move": {
			change: func(s *server) {
				s.mountUploadsInBlog(true)
				s.container("shop-db-1").State.Paused = true
			},
			groups: "proxy", text: "it shares the volume shop_uploads with shop, which cannot move",
		},
		"the shared directory exists": {
			change: func(s *server) {
				s.mountUploadsInBlog(true)
				s.editVolume("shop_uploads", func(v *DockerVolume) { v.Shared.Exists = true })
			},
			groups: "proxy", text: "would become " + uploadsShared + ", which exists",
		},
		"a writer follows a project that has moved": {
			change: func(s *server) { movedWithWiki(s, dockerproject.Moved) },
			groups: withoutShop, text: `has moved to skein with project wiki hint: move that project back with "skein down --to-docker -p wiki"`,
		},
		"a reader follows a project that has moved": {
			change: func(s *server) {
				movedWithWiki(s, dockerproject.Moved)
				s.mountUploadsInBlog(false)
				s.selected = []string{"blog"}
			},
			groups: "blog", shared: map[string]string{"blog": uploadsInDocker},
		},
		"the other project has returned": {change: func(s *server) { movedWithWiki(s, dockerproject.Returned) }, groups: all},
		"a backup container reads":       {change: func(s *server) { s.mountUploads(s.run("backup"), false) }, groups: all},
		"a backup container may write": {
			change: func(s *server) { s.mountUploads(s.run("backup"), true) },
			groups: withoutShop, text: `add ":ro" to its mount`,
		},
		"a backup container would keep the original of a copy": {
			change: func(s *server) {
				s.mountUploads(s.run("backup"), false)
				s.editVolume("shop_uploads", func(v *DockerVolume) { v.Own.Renamable = false })
			},
			groups: withoutShop, text: `run "docker stop backup", and start it again after the move`,
		},
		"a stopped container may write": {
			change: func(s *server) {
				c := s.run("restore")
				c.State.Running = false
				s.mountUploads(c, true)
			},
			groups: all, text: "the container restore is stopped, and will find the volume shop_uploads read-only",
		},
		"a container writes by the path": {
			change: func(s *server) {
				s.run("ftp").Mounts = []dockerengine.Mount{{Type: "bind", Source: uploadsInDocker + "/new", RW: true}}
			},
			groups: withoutShop, text: "the container ftp can write to the volume shop_uploads",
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
			expectText(t, p, tc.text)
			if diff := cmp.Diff(tc.shared, sharedPaths(p)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// sharedPaths returns the host path from which each project that moves mounts the shop's volume.
func sharedPaths(p *Plan) (paths map[string]string) {
	for _, g := range p.Groups {
		for _, project := range g.Projects {
			for _, v := range project.SharedVolumes {
				if paths == nil {
					paths = map[string]string{}
				}
				paths[project.Name] = v.Path
			}
		}
	}
	return paths
}

func TestVolumesThatGetMirrors(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		threeNodes bool
		change     func(*server)
		want       string
	}{
		"one node":    {},
		"requested":   {change: func(s *server) { s.edit("shop", "uploads: {}", "uploads: {x-skein: {mirrored: true}}") }, want: "web"},
		"three nodes": {threeNodes: true, want: "cache web"},
		"declined":    {threeNodes: true, change: func(s *server) { s.edit("shop", "uploads: {}", "uploads: {x-skein: {mirrored: false}}") }, want: "cache"},
		"a reader":    {threeNodes: true, change: func(s *server) { s.mountUploads(s.run("backup"), false) }, want: "cache"},
		"beside a path": {threeNodes: true, want: "cache", change: func(s *server) {
			s.edit("shop", `"uploads:/uploads"`, `"uploads:/uploads", "/srv/logs:/logs"`)
			web := s.container("shop-web-1")
			web.Mounts = append(web.Mounts, dockerengine.Mount{Type: "bind", Source: "/srv/logs", Destination: "/logs", RW: true})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServer(t)
			s.MirrorsByDefault = tc.threeNodes
			if tc.change != nil {
				tc.change(s)
			}

			var services []string
			for _, v := range projectOf(t, s.plan(t), "shop").Imports {
				if v.Mirror {
					services = append(services, v.Service)
				}
			}
			if got := strings.Join(services, " "); got != tc.want {
				t.Errorf("the volumes of %q get mirrors, want %q", got, tc.want)
			}
		})
	}
}

func TestSharedTmpfsVolumeKeepsAProjectInDocker(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.edit("shop", "uploads: {}", "uploads: {driver_opts: {type: tmpfs, device: tmpfs}}")
	if got := groupsOf(s.plan(t)); got != "blog proxy+shop" {
		t.Errorf("with one user, the groups are %s", got)
	}

	s.edit("shop", "image: redis", "image: redis\n    volumes: [uploads:/u]")
	s.mountUploads(s.container("shop-cache-1"), true)
	expectText(t, s.plan(t), "several services share the tmpfs volume shop_uploads")
}

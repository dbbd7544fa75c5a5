package plan

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/internal/project/composenet"
)

func TestUnknownFieldKeepsAProjectInDocker(t *testing.T) {
	t.Parallel()
	for allowed, want := range map[bool]string{false: "blog proxy", true: "blog proxy+shop"} {
		s := newServer(t)
		s.Engine.AllowUnknown = allowed
		s.Engine.Reports.Containers = map[string]json.RawMessage{"id-shop-db-1": []byte(`{"HostConfig": {"Teleport": true}}`)}

		p := s.plan(t)
		expectText(t, p, "Docker reports settings of db that this version of skein does not know: HostConfig.Teleport")
		if got := groupsOf(p); got != want {
			t.Errorf("allowed = %v: groups %s\n%s", allowed, got, p)
		}
	}
}

func TestProjectThatWouldNotRunStays(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.files["admin"] = "services: {ui: {image: portainer/portainer-ce, volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']}}"
	socket := s.container("proxy-traefik-1").Mounts
	s.start("admin", "ui", "portainer/portainer-ce", "admin_default").Mounts = socket

	expectText(t, s.plan(t), "admin cannot move, and stays in Docker: none of its services would run: ui (Portainer) needs")
}

func TestServicesInheritWhatOnlyDockerHas(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.edit("shop", "image: redis", "image: redis\n    hostname: own\n    ulimits: {nofile: 5}\n    logging: {driver: none}\n    dns: 10.0.0.9")
	s.Engine.Defaults.DNS = []string{"10.0.0.2"}
	for name, hostname := range map[string]string{"shop-web-1": "6a115ea78308", "shop-cache-1": "own"} {
		c := s.container(name)
		c.Config.Hostname = hostname
		c.HostConfig.LogConfig.Type = "none"
		c.HostConfig.Ulimits = []*container.Ulimit{{Name: "nofile", Soft: 5, Hard: 5}}
	}

	want := map[string]composenet.Inherited{
		"web": {
			Hostnames: []string{"6a115ea78308"}, LogDriver: "none", Ulimits: map[string]composenet.Ulimit{"nofile": {Soft: 5, Hard: 5}},
			DNS: []string{"10.0.0.2"},
		},
		"db":    {DNS: []string{"10.0.0.2"}},
		"cache": {},
	}
	if diff := cmp.Diff(want, projectOf(t, s.plan(t), "shop").Network.Spec.Inherited); diff != "" {
		t.Error(diff)
	}
}

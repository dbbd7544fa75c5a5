package plan

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
)

func TestNotEveryUserOfTheSocketIsAProxy(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		image, network string
		isProxy        bool
	}{
		{"traefik:3", "web", true},
		{"status-page", "web", false},
		{"own-build", "host", true},
		{"cadvisor", "host", false},
	} {
		s := newServer(t)
		socket := s.container("proxy-traefik-1").Mounts
		staying := s.run("staying", tt.network)
		staying.Config.Image = tt.image
		staying.HostConfig.NetworkMode = container.NetworkMode(tt.network)
		staying.Mounts = socket

		warnings := strings.Join(s.plan(t).Broken, "\n")
		if strings.Contains(warnings, "These routes break: shop.example.com") != tt.isProxy {
			t.Errorf("with %s on the network %s, the plan warns %q", tt.image, tt.network, warnings)
		}
	}
}

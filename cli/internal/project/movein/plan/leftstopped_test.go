package plan

import (
	"slices"
	"testing"
)

func TestSiteOfAServiceThatIsLeftStoppedIsNotChecked(t *testing.T) {
	t.Parallel()
	for image, wantChecked := range map[string]bool{"status-page": true, "portainer/portainer-ce": false} {
		s := newServer(t)
		s.edit("proxy", "services:", "services:\n  console: {image: "+image+", labels: {traefik.enable: 'true'}, volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro'], networks: [web]}")
		socket := s.container("proxy-traefik-1").Mounts
		console := s.start("proxy", "console", image, "web")
		console.Mounts = socket
		console.Config.Labels["traefik.enable"] = "true"
		s.DefaultRules = map[string]string{"id-proxy-traefik-1": "Host(`{{ .Name }}.example.com`)"}

		p := s.plan(t)
		if hosts := projectOf(t, p, "proxy").Hosts; slices.Contains(hosts, "console-proxy.example.com") != wantChecked {
			t.Errorf("with the image %s, the check covers %q\n%s", image, hosts, p)
		}
	}
}

func TestGlobalServiceThatNeedsDockerIsLeftStopped(t *testing.T) {
	t.Parallel()
	for image, wantStopped := range map[string]bool{"status-page": false, "portainer/agent": true} {
		s := newServer(t)
		s.edit("proxy", "services:", "services:\n  agent: {image: "+image+", deploy: {mode: global}, volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro'], networks: [web]}")
		socket := s.container("proxy-traefik-1").Mounts
		s.start("proxy", "agent", image, "web").Mounts = socket

		p := s.plan(t)
		proxy := projectOf(t, p, "proxy")
		if proxy.IsLeftStopped("agent") != wantStopped || proxy.isScalable("agent") != wantStopped {
			t.Errorf("with the image %s, the replicas are %v\n%s", image, proxy.Scale, p)
		}
	}
}

package plan

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// startSocketUser adds the project board, whose only service mounts the socket.
func (s *server) startSocketUser(image string) {
	s.files["board"] = "services: {app: {image: " + image + ", volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']}}"
	socket := s.container("proxy-traefik-1").Mounts
	s.start("board", "app", image, "board_default").Mounts = socket
}

func TestDashboardListsAllProjects(t *testing.T) {
	t.Parallel()
	for image, readsLogs := range map[string]bool{"homepage": false, "dozzle": true, "beszel-agent": true} {
		t.Run(image, func(t *testing.T) {
			s := newServer(t)
			s.startSocketUser(image)

			p := s.plan(t)
			want := []Grant{{Proxy: "board", Listed: []string{"blog", "proxy", "shop"}}, {Proxy: "proxy", Listed: []string{"shop"}}}
			if diff := cmp.Diff(want, p.Grants); diff != "" {
				t.Error(diff)
			}
			if got := p.LogReaders(); slices.Equal(got, []string{"board"}) != readsLogs || len(got) > 1 {
				t.Errorf("%q may read logs", got)
			}
		})
	}
}

func TestDashboardListsProjectsOfOtherMoves(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"proxy", "board"} {
		t.Run(first+" has moved", func(t *testing.T) {
			s := newServer(t)
			s.startSocketUser("homepage")
			s.stopForMove(s.record(first, dockerproject.Moved, first))
			s.Proxies = []string{first}

			if diff := cmp.Diff(Grant{Proxy: "board", Listed: []string{"blog", "proxy", "shop"}}, s.plan(t).Grants[0]); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestMonitorOnTheHostsNetworkIsNoProxy(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.startSocketUser("beszel-agent")
	monitor := s.container("board-app-1")
	monitor.HostConfig.NetworkMode = "host"

	if isProxy(*monitor) {
		t.Error("the monitor counts as a proxy, so it would move together with every site")
	}
}

package plan

import (
	"slices"

	"github.com/skein-dev/skein/cli/internal/project/movein/traefik"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// planHosts finds the sites that a Traefik of the project serves for its group by the default rule.
func (p *Project) planHosts(in *Input, g *Group) {
	var containers []dockerengine.Container
	for _, member := range g.Projects {
		for _, c := range member.Containers {
			if !member.IsLeftStopped(dockerengine.Service(c)) {
				containers = append(containers, c)
			}
		}
	}

	for _, proxy := range p.Containers {
		rule := in.DefaultRules[proxy.ID]
		for _, c := range containers {
			reachable := c.State.Running && c.ID != proxy.ID && link(proxy, c) != ""
			if rule == "" || !reachable {
				continue
			}

			host, err := traefik.Host(rule, c)
			if err != nil {
				p.note("the check after the move does not cover the sites of Traefik's default rule, which skein cannot evaluate")
			}
			if host != "" && !slices.Contains(p.Hosts, host) {
				p.Hosts = append(p.Hosts, host)
			}
		}
	}
}

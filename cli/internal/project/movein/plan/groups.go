package plan

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/project/proxies"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/project/proxylabel"
)

// group partitions the projects. The groups of interrupted moves come first, because they may be down.
func group(node string, projects []*Project) []*Group {
	together := func(a, b *Project) bool {
		if a.Interrupted(node) || b.Interrupted(node) {
			return a.Interrupted(node) && b.Interrupted(node) && slices.Contains(a.Record.Group, b.Namespace)
		}
		if sharesVolume(a, b) {
			return true
		}
		return slices.ContainsFunc(a.Containers, func(c dockerengine.Container) bool {
			return slices.ContainsFunc(b.Containers, func(other dockerengine.Container) bool { return link(c, other) != "" })
		})
	}

	var interrupted, fresh []*Group
	for rest := slices.Clone(projects); len(rest) > 0; {
		g := &Group{Projects: []*Project{rest[0]}}
		rest = rest[1:]
		for i := 0; i < len(g.Projects); i++ {
			var others []*Project
			for _, p := range rest {
				if together(g.Projects[i], p) {
					g.Projects = append(g.Projects, p)
				} else {
					others = append(others, p)
				}
			}
			rest = others
		}

		slices.SortFunc(g.Projects, func(a, b *Project) int { return strings.Compare(a.Name, b.Name) })
		if first := g.Projects[0]; first.Interrupted(node) {
			g.Phase = first.Record.Phase
			interrupted = append(interrupted, g)
		} else {
			fresh = append(fresh, g)
		}
	}
	return append(interrupted, fresh...)
}

// link returns how two containers reach each other, or "".
func link(a, b dockerengine.Container) string {
	for _, network := range networksOf(a) {
		if slices.Contains(networksOf(b), network) {
			return "the network " + network
		}
	}

	for _, pair := range [][2]dockerengine.Container{{a, b}, {b, a}} {
		c, other := pair[0], pair[1]
		if usesNetworkOf(c, other) {
			return "a network stack"
		}
		if mayBeHostProxy(c) && len(routesOf(other)) > 0 {
			return "proxy labels"
		}
	}
	return ""
}

// usesNetworkOf reports whether a container is in the network namespace of another.
func usesNetworkOf(c, other dockerengine.Container) bool {
	mode := c.HostConfig.NetworkMode
	return mode.IsContainer() && slices.Contains([]string{other.ID, other.Name}, mode.ConnectedContainer())
}

func mountsSocket(c dockerengine.Container) bool {
	return slices.ContainsFunc(c.Mounts, func(m dockerengine.Mount) bool { return strings.HasSuffix(m.Source, "/docker.sock") })
}

// mayBeHostProxy reports whether a container may be a proxy on the host's network, which reaches all networks.
// It publishes no ports there, so any program counts that is not known to use the socket for something else.
func mayBeHostProxy(c dockerengine.Container) bool {
	return c.HostConfig.NetworkMode.IsHost() && mountsSocket(c) && compose.ImageMayRoute(c.Config.Image)
}

// isProxy reports whether a container may route requests to others. Monitors mount the socket too.
func isProxy(c dockerengine.Container) bool {
	if publishesWebPort(c) || mayBeHostProxy(c) {
		return true
	}
	return mountsSocket(c) && proxies.HasProxyImage(c.Config.Image)
}

func publishesWebPort(c dockerengine.Container) bool {
	for _, bindings := range c.HostConfig.PortBindings {
		for _, b := range bindings {
			if b.HostPort == "80" || b.HostPort == "443" {
				return true
			}
		}
	}
	return false
}

// routesOf returns the host names in a container's labels. The proxy's own configuration may supply them.
func routesOf(c dockerengine.Container) (routes []string) {
	for _, site := range proxylabel.Parse(c.Config.Labels) {
		if site.Host != "" {
			routes = append(routes, site.Host)
		}
	}
	if len(routes) == 0 && c.Config.Labels["traefik.enable"] == "true" {
		return []string{"the site of " + c.Name}
	}
	return routes
}

// GetsSocket reports whether the project gets the discovery socket.
func (c *Candidate) GetsSocket() bool {
	return c.Manifest != nil && slices.ContainsFunc(c.Manifest.SocketUsers, func(u compose.SocketUser) bool { return u.Needs == "" })
}

// mayRoute reports whether a namespace with the socket may have a proxy, as opposed to a monitor. One that
// has no containers in Docker got its grant from an administrator, who has meant it for a proxy.
func mayRoute(in *Input, namespace string) bool {
	i := slices.IndexFunc(in.Sources, func(s *Source) bool { return s.Namespace == namespace })
	return i < 0 || slices.ContainsFunc(in.Sources[i].Containers, func(c dockerengine.Container) bool {
		return publishesWebPort(c) || proxies.HasProxyImage(c.Config.Image)
	})
}

// showsAll reports whether a namespace had the socket in Docker for more than Traefik or Caddy. A dashboard or
// a monitor shows containers that it cannot reach, and a socket proxy may serve one.
func showsAll(in *Input, namespace string) bool {
	i := slices.IndexFunc(in.Sources, func(s *Source) bool { return s.Namespace == namespace })
	return i >= 0 && slices.ContainsFunc(in.Sources[i].Containers, func(c dockerengine.Container) bool {
		onlyRoutes := strings.Contains(c.Config.Image, "traefik") || strings.Contains(c.Config.Image, "caddy")
		return mountsSocket(c) && !onlyRoutes && !compose.ImageNeedsDocker(c.Config.Image)
	})
}

// LogReaders returns the namespaces whose sockets get the grant for logs.
func (p *Plan) LogReaders() (namespaces []string) {
	for _, g := range p.Groups {
		for _, project := range g.Projects {
			if project.Manifest != nil && slices.ContainsFunc(project.Manifest.SocketUsers, compose.SocketUser.ReadsLogs) {
				namespaces = append(namespaces, project.Namespace)
			}
		}
	}
	return namespaces
}

// grants lets each socket list the projects that share a network with it, that of a proxy also those with
// labels for one, and that of a dashboard all projects of this Docker engine.
func grants(in *Input, moving []*Project) (grants []Grant) {
	listed := map[string][]string{}
	for _, proxy := range in.Proxies {
		listed[proxy] = nil
	}
	for _, g := range group(in.Node, moving) {
		for _, p := range g.Projects {
			if p.GetsSocket() {
				listed[p.Namespace] = g.Namespaces()
			}
		}
	}

	for _, proxy := range slices.Sorted(maps.Keys(listed)) {
		isNew := len(listed[proxy]) > 0
		routes := mayRoute(in, proxy)
		all := showsAll(in, proxy)
		for _, p := range moving {
			hasLabels := p.Manifest != nil && len(p.Manifest.ProxyLabels) > 0
			isRouted := routes && hasLabels
			if all || isRouted || p.isLinkedTo(in, proxy) {
				listed[proxy] = append(listed[proxy], p.Namespace)
			}
		}
		for _, s := range in.Sources {
			hasRoutes := slices.ContainsFunc(s.Containers, func(c dockerengine.Container) bool { return len(routesOf(c)) > 0 })
			isShown := all || routes && hasRoutes
			if isNew && s.Moved(in.Node) && isShown {
				listed[proxy] = append(listed[proxy], s.Namespace)
			}
		}

		others := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(listed[proxy]))), func(name string) bool { return name == proxy })
		if isNew || len(others) > 0 {
			grants = append(grants, Grant{Proxy: proxy, Listed: others})
		}
	}
	return grants
}

// isLinkedTo reports whether the project has a link to the containers that a namespace had in Docker.
func (p *Project) isLinkedTo(in *Input, namespace string) bool {
	for _, s := range in.Sources {
		for _, c := range s.Containers {
			if s.Namespace == namespace && slices.ContainsFunc(p.Containers, func(own dockerengine.Container) bool { return link(own, c) != "" }) {
				return true
			}
		}
	}
	return false
}

// IsListed reports whether a grant includes a namespace.
func (p *Plan) IsListed(namespace string) bool {
	return slices.ContainsFunc(p.Grants, func(g Grant) bool { return g.Proxy == namespace || slices.Contains(g.Listed, namespace) })
}

// describeRest lists the containers that stay in Docker, and what they lose.
func (p *Plan) describeRest(in *Input, moving []*Project) {
	for _, c := range in.Containers {
		moves := slices.ContainsFunc(moving, func(project *Project) bool { return hasContainer(project.Source, c) })
		if moves || !c.State.Running {
			continue
		}

		reason := "its project was not selected"
		switch {
		case dockerengine.Project(c) == "":
			reason = "Compose did not start it"
			p.Staying = append(p.Staying, c.Name)
		case slices.ContainsFunc(p.Blocked, func(project *Project) bool { return hasContainer(project.Source, c) }):
			reason = "its project cannot move"
		}
		if text := describeLoss(c, reason, moving); text != "" {
			p.Broken = append(p.Broken, text)
		}
	}
}

// describeLoss returns the connections and routes between a staying container and the projects, or "".
func describeLoss(c dockerengine.Container, reason string, moving []*Project) string {
	var links, peers, routes []string
	for _, project := range moving {
		for _, other := range project.Containers {
			how := link(c, other)
			if how == "" || !other.State.Running {
				continue
			}

			links = append(links, how)
			peers = append(peers, other.Name)
			if isProxy(c) {
				routes = append(routes, routesOf(other)...)
			}
			if isProxy(other) {
				routes = append(routes, routesOf(c)...)
			}
		}
	}
	if len(peers) == 0 {
		return ""
	}

	text := fmt.Sprintf("%s stays in Docker (%s), and is cut off from %s, with which it shares %s.", c.Name, reason, phrase(peers), listOf(links))
	if len(routes) > 0 {
		text += " These routes break: " + listOf(routes) + "."
	}
	return text
}

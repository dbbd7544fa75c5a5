package compose

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/discovery"
)

// discoveryKey is the key in the top-level x-skein that requests the discovery socket.
const discoveryKey = "discovery"

// Discovery is a project's relation to the discovery sockets of its cluster.
type Discovery struct {
	Granted bool // its namespace may mount a socket
	Listed  bool // some socket lists it
	Preview bool
	// FindProxies is called only for a project with labels for a proxy. It may be nil.
	FindProxies func() Proxies
}

// Proxies describes the discovery sockets of other projects.
type Proxies struct {
	Namespaces []string // that have one
	List       bool     // one of them names this project
	Unknown    bool     // the user cannot read other namespaces
}

// A SocketUser is a service that mounts the socket of Docker or Podman.
type SocketUser struct {
	Service string
	At      string
	Program string // according to the name of its image; "" if that is unknown
	Needs   string // what the program needs and the discovery socket lacks, or ""
	Mounted bool   // it gets the discovery socket
}

// ReadsLogs reports whether the service runs a monitor, which needs the grant for logs to show them.
func (u SocketUser) ReadsLogs() bool { return slices.Contains(monitors, u.Program) }

// String describes what the service needs.
func (u SocketUser) String() string {
	switch {
	case u.Program == "":
		return u.Service + " works only if it needs no more than the list of containers and their labels"
	case u.ReadsLogs():
		return u.Service + " (" + u.Program + ") needs only the list of containers, their statistics and their logs"
	case u.Needs == "":
		return u.Service + " (" + u.Program + ") needs only the list of containers and their labels"
	}
	return u.Service + " (" + u.Program + ") needs " + u.Needs + ", which the read-only discovery socket does not allow"
}

const (
	needsControl   = "to start and stop containers"
	needsExec      = "to run commands in containers"
	needsImages    = "to inspect images"
	needsAttach    = "to attach to containers"
	needsStorage   = "to read Docker's own files"
	needsVariables = "to read the variables of containers"
)

// socketPrograms recognizes programs by a part of their image's name. The first match counts.
var socketPrograms = []struct{ image, program, needs string }{
	{"watchtower", "Watchtower", needsControl},
	{"portainer", "Portainer", needsControl},
	{"dockge", "Dockge", needsControl},
	{"yacht", "Yacht", needsControl},
	{"komodo", "Komodo", needsControl},
	{"autoheal", "autoheal", needsControl},
	{"deunhealth", "deunhealth", needsControl},
	{"sablier", "Sablier", needsControl},
	{"docker-volume-backup", "docker-volume-backup", needsControl},
	{"nextcloud/all-in-one", "Nextcloud AIO", needsControl},
	{"runner", "a CI runner", needsControl},
	{"woodpecker-agent", "a CI runner", needsControl},
	{"ofelia", "Ofelia", needsExec},
	{"chadburn", "Chadburn", needsExec},
	{"diun", "Diun", needsImages},
	{"getwud/wud", "WUD", needsImages},
	{"whats-up-docker", "WUD", needsImages},
	{"dozzle", "Dozzle", ""},
	{"logspout", "logspout", needsAttach},
	{"cadvisor", "cAdvisor", needsStorage},
	{"glances", "Glances", needsImages},
	{"beszel", "Beszel", ""},
	{"acme-companion", "acme-companion", needsVariables},
	{"nginx-proxy-companion", "acme-companion", needsVariables},
	{"/nginx-proxy:", "nginx-proxy", needsVariables},
	{"docker-gen", "docker-gen", needsVariables},
	{"socket-proxy", "a socket proxy", ""},
	{"/traefik:", "Traefik", ""},
	{"caddy", "Caddy", ""},
}

// monitors are the socketPrograms that show statistics and logs, and route no requests.
var monitors = []string{"Dozzle", "Beszel"}

func socketUserOf(m volumeMount) SocketUser {
	program, needs := socketProgramOf(m.owner.Image)
	return SocketUser{Service: m.owner.Name, At: m.at, Program: program, Needs: needs}
}

// socketProgramOf returns SocketUser's Program and Needs for an image.
func socketProgramOf(image string) (program, needs string) {
	name, _, _ := strings.Cut(image, "@")
	name = "/" + NormalizeImage(name)
	name = name[:strings.LastIndexByte(name, ':')+1] // a tag can contain any word

	for _, known := range socketPrograms {
		if strings.Contains(name, known.image) {
			return known.program, known.needs
		}
	}
	return "", ""
}

// ImageNeedsDocker reports whether an image has a program that is known to need more than the discovery socket.
func ImageNeedsDocker(image string) bool {
	_, needs := socketProgramOf(image)
	return needs != ""
}

// ImageMayRoute reports false if an image has a program that is known to use the socket for something else.
func ImageMayRoute(image string) bool {
	program, needs := socketProgramOf(image)
	return needs == "" && !slices.Contains(monitors, program)
}

// NeedsDocker reports whether the service mounts an engine's socket, and is known to need more than the
// discovery socket.
func (s *DescribedService) NeedsDocker() bool {
	return ImageNeedsDocker(s.Image) && slices.ContainsFunc(s.Mounts, func(m DescribedMount) bool { return slices.Contains(engineSockets, m.Path) })
}

// replicateDockersClients ends the global mode of the services of a project in place that need Docker. A move
// from Docker leaves them stopped, and a DaemonSet cannot be scaled to 0. Release 0.7.0 did so for monitors too.
func (c *converter) replicateDockersClients() {
	if c.placing == nil {
		return
	}

	isSocket := func(v types.ServiceVolumeConfig) bool { return slices.Contains(engineSockets, v.Source) }
	for _, s := range c.project.Services {
		if isGlobal(s) && !ImageMayRoute(s.Image) && slices.ContainsFunc(s.Volumes, isSocket) {
			s.Deploy.Mode = "replicated"
		}
	}
}

// planDiscovery combines the cluster's state with the caller's assumptions.
func (c *converter) planDiscovery(stored, assumed Discovery) {
	c.discovery = stored
	c.discovery.Granted = stored.Granted || assumed.Granted
	c.discovery.Listed = stored.Listed || assumed.Listed || c.discovery.Granted
}

// discoveryOption returns the value of the file's key. set is false if that is neither true nor false.
func (c *converter) discoveryOption() (on, set bool) {
	options, _ := c.project.Extensions[extensionKey].(map[string]any)
	text := fmt.Sprint(options[discoveryKey])
	return text == "true", text == "true" || text == "false"
}

// usesDiscovery follows the grant if the file has no key, so that a move from Docker needs no edit.
func (c *converter) usesDiscovery() bool {
	if on, set := c.discoveryOption(); set {
		return on
	}
	return c.discovery.Granted
}

// engineSocketMount mounts the discovery socket in place of a container engine's, or skips the mount.
func (p *pod) engineSocketMount(m volumeMount, source string) *corev1.VolumeMount {
	const skipped = "%s is not mounted: nodes have no Docker engine for %s to connect to"
	if path.Base(source) == "containerd.sock" {
		p.c.warn(m.at, skipped, source, m.owner.Name)
		return nil
	}

	user := socketUserOf(m)
	user.Mounted = p.c.usesDiscovery()
	if !slices.Contains(p.c.out.SocketUsers, user) {
		p.c.out.SocketUsers = append(p.c.out.SocketUsers, user)
	}

	_, chosen := p.c.discoveryOption()
	switch {
	case user.Mounted && user.Needs != "":
		p.c.warn(m.at, "%s", user)
	case user.Mounted, chosen:
	case user.ReadsLogs():
		p.c.warn(m.at, skipped+`; to let it read statistics from a read-only socket, add "x-skein: {discovery: true}" at the top of the file`,
			source, user.Service)
	case user.Needs != "":
		p.c.warn(m.at, skipped+", and %s needs %s", source, user.Service, user.Program, user.Needs)
	default:
		p.c.warn(m.at, skipped+`; to let a proxy read labels from a read-only socket, add "x-skein: {discovery: true}" at the top of the file`,
			source, user.Service)
	}
	if !user.Mounted {
		return nil
	}

	// The mount is always read-only, which does not keep a program from connecting.
	volume := p.volume("discovery-socket", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})
	p.annotations[discovery.AnnotationSocket] = volume
	return &corev1.VolumeMount{Name: volume, MountPath: m.Target, ReadOnly: true}
}

// checkDiscoveryKey runs after the conversion of the mounts.
func (c *converter) checkDiscoveryKey() {
	options, _ := c.project.Extensions[extensionKey].(map[string]any)
	if _, present := options[discoveryKey]; !present {
		return
	}

	at := c.sources.at(extensionKey, discoveryKey)
	switch on, set := c.discoveryOption(); {
	case !set:
		c.warn(at, "%s.%s has no effect; set it to true or false", extensionKey, discoveryKey)
	case !on:
	case len(c.out.SocketUsers) == 0:
		c.warn(at, "%s.%s has no effect, because no service mounts /var/run/docker.sock; it belongs in the file of the proxy", extensionKey, discoveryKey)
	}
}

func (c *converter) hasSocket() bool {
	return slices.ContainsFunc(c.out.SocketUsers, func(u SocketUser) bool { return u.Mounted })
}

// proxies returns the zero value without a cluster.
func (c *converter) proxies() Proxies {
	if c.discovery.FindProxies == nil {
		return Proxies{}
	}
	return c.discovery.FindProxies()
}

// labelsAreRead reports whether a discovery socket lists the project, or will after this apply.
func (c *converter) labelsAreRead() bool {
	if c.hasSocket() || c.discovery.Listed {
		return true
	}
	return len(c.out.ProxyLabels) > 0 && !c.discovery.Preview && c.proxies().List
}

// warnUnlisted emits one warning for a project whose labels a proxy of the cluster cannot see yet. It reports
// whether there is such a proxy.
func (c *converter) warnUnlisted() bool {
	if len(c.out.ProxyLabels) == 0 || c.labelsAreRead() {
		return false
	}

	at := ""
	for _, name := range slices.Backward(c.project.ServiceNames()) {
		if len(c.proxiesOf(c.project.Services[name])) > 0 {
			at = c.sources.at("services", name, "labels")
		}
	}
	noEffect := "labels for " + strings.Join(c.out.ProxyLabels, ", ") + " have no effect"

	found := c.proxies()
	if c.discovery.Preview && len(found.Namespaces) > 0 {
		c.warn(at, "%s: a preview is hidden from the proxies of other projects", noEffect)
		return true
	}
	for _, proxy := range found.Namespaces {
		c.warn(at, "%s until the discovery socket of %s lists this project, which lets them redirect each other's sites; "+
			"if %[2]s runs the proxy for these labels, an administrator can allow that with: %[3]s", noEffect, proxy, discovery.ListCommand(proxy, c.namespace))
	}
	return len(found.Namespaces) > 0
}

// labelsNeedingMore returns those of the programs that cannot work from the discovery socket.
func labelsNeedingMore(programs []string) []string {
	return slices.DeleteFunc(slices.Clone(programs), func(program string) bool {
		for _, known := range socketPrograms {
			if known.program == program && known.needs != "" {
				return false
			}
		}
		return true
	})
}

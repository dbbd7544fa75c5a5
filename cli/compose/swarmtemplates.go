package compose

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/types"
)

// swarmTemplate matches a placeholder, such as {{.Task.Slot}}, that Swarm expands in a service's
// host name, variables and mounts. Docker Compose passes the same text on unchanged, and a file
// does not show which of the two it was written for.
var swarmTemplate = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\{\{[^{}]*?[ (]\.(?:Service|Node|Task)\.[^{}]*\}\}|\{\{\.(?:Service|Node|Task)\.[^{}]*\}\}`)
})

const notExpanded = "is a Swarm template, which is not expanded"

// checkTemplates reports the Swarm templates of a service. It refuses a template that would give
// separate storage to containers that now share it.
func (p *pod) checkTemplates(s types.ServiceConfig) {
	warn := func(at, subject, text string) {
		if found := swarmTemplate().FindString(text); found != "" {
			p.c.warn(at, "%s in %s %s", found, subject, notExpanded)
		}
	}
	warn(p.at(s, "hostname"), "hostname", s.Hostname)
	for name, value := range s.Environment {
		if value != nil {
			warn(p.at(s, "environment", name), "the variable "+name, *value)
		}
	}
	for _, m := range p.c.ownMounts(s) {
		warn(m.at, "the mount's target", m.Target)
		found := strings.Join(swarmTemplate().FindAllString(p.c.storageOf(m), -1), " ")
		switch {
		case found == "":
		case p.replicasShare(m, found):
			p.c.refuse(m.at, "define a separate service with its own volume for each replica",
				"%s %s, so all replicas of %s would share the data at %s", found, notExpanded, s.Name, m.Target)
		case p.servicesShare(m, found):
			p.c.refuse(m.at, "define a separate volume for each service",
				"%s %s, so %s would share the data at %s with another service", found, notExpanded, s.Name, m.Target)
		default:
			p.c.warn(m.at, "%s %s; any replicas that you add will share the data at %s", found, notExpanded, m.Target)
		}
	}
}

// storageOf returns the settings that determine which data a mount shows.
func (c *converter) storageOf(m volumeMount) string {
	if m.Type != types.VolumeTypeVolume {
		return m.Source
	}
	defined := c.project.Volumes[m.Source]
	if defined.DriverOpts["type"] == "tmpfs" {
		return ""
	}
	text := defined.Name + " " + defined.DriverOpts["device"]
	if m.Volume != nil {
		text += " " + m.Volume.Subpath
	}
	return text
}

// replicasShare reports whether Swarm would give the Pod's replicas separate data at m, although
// they share it here. A host path is separate on each node without any template.
func (p *pod) replicasShare(m volumeMount, templates string) bool {
	first := p.group[0]
	onHost := m.Type == types.VolumeTypeBind && !p.c.isLocal(m) || p.c.project.Volumes[m.Source].DriverOpts["type"] == "none"
	perTask, perNode := strings.Contains(templates, ".Task."), strings.Contains(templates, ".Node.")
	if isGlobal(first) {
		return !onHost && (perTask || perNode)
	}
	return first.GetScale() > 1 && (perTask || perNode && !onHost)
}

// servicesShare reports whether another service has the same mount source as m, although Swarm would
// expand the templates differently for that service.
func (p *pod) servicesShare(m volumeMount, templates string) bool {
	if !strings.Contains(templates, ".Service.") && !strings.Contains(templates, ".Task.Name") && !strings.Contains(templates, ".Task.ID") {
		return false
	}
	for _, s := range p.c.project.Services {
		if s.Name != m.owner.Name && slices.ContainsFunc(p.c.ownMounts(s), func(other volumeMount) bool { return p.c.storageOf(other) == p.c.storageOf(m) }) {
			return true
		}
	}
	return false
}

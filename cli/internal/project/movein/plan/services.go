package plan

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// checkContainers refuses a project unless the files describe each running container, and that is in a
// state that skein can reach too.
func (p *Project) checkContainers(in *Input) {
	for _, c := range p.Containers {
		stop := `"docker stop ` + textutil.ShellQuote(c.Name) + `"`
		service := p.Description.Service(dockerengine.Service(c))

		switch {
		case !c.State.Running:
			startsAsItWas := !p.Runs() && !dockerengine.IsOneOff(c) && service != nil && !service.Inactive
			if startsAsItWas {
				p.checkDifferences(compare(service, c, in.Images[c.Image]))
			}
		case dockerengine.IsOneOff(c):
			p.refuse("wait until it has finished, or run "+stop, `%s, from "docker compose run", is running`, c.Name)
		case service == nil || service.Inactive:
			p.refuse("add it to the file, or run "+stop, "the service %s runs in Docker, but is not in the file", dockerengine.Service(c))
		case c.State.Paused:
			p.refuse(`run "docker unpause `+textutil.ShellQuote(c.Name)+`"`, "%s is paused", c.Name)
		case c.State.Restarting:
			p.refuse("fix it, or move it stopped: "+stop, "%s keeps restarting in Docker", c.Name)
		case c.State.Health != nil && c.State.Health.Status == container.Unhealthy:
			p.refuse("fix it or its health check, or move it stopped: "+stop, "%s is unhealthy, and skein sends no requests to an unhealthy service", c.Name)
		case service.Once && !service.Scheduled:
			p.refuse(`wait until it has finished; if it is a server, remove restart: "no"`, "%s is running, but skein would run it once and wait for its end", c.Name)
		default:
			p.checkDifferences(compare(service, c, in.Images[c.Image]))
		}
	}
	p.checkNetworkUsers(in)
	p.checkReports(in)
}

// checkNetworkUsers refuses a project whose network namespace another one uses, as with a VPN. That container would
// have no network after the stop, even if the move falls back.
func (p *Project) checkNetworkUsers(in *Input) {
	for _, user := range in.Containers {
		if !user.State.Running || hasContainer(p.Source, user) {
			continue
		}
		for _, c := range p.Containers {
			if c.State.Running && usesNetworkOf(user, c) {
				p.refuse(fmt.Sprintf(`add %s to this project, with "network_mode: service:%s"`, user.Name, dockerengine.Service(c)),
					"%s uses the network of %s, and would have none", user.Name, c.Name)
			}
		}
	}
}

func (p *Project) checkDifferences(c *comparison) {
	if len(c.differences) == 0 {
		return
	}

	hint := `undo the edit, or let Docker run it first with "docker compose up -d"`
	if len(c.connected) > 0 { // Compose does not notice "docker network connect"
		disconnect := "docker network disconnect " + textutil.ShellQuote(c.connected[0]) + " " + textutil.ShellQuote(c.container.Name)
		hint = "add the external network " + c.connected[0] + ` to the service in the file, or run "` + disconnect + `"`
	}
	if c.ignoresSubpath {
		hint = "remove subpath from the file, since Docker ignores it before version 26"
	}
	if len(c.variables) > 0 {
		hint = `if a value came from a shell, put it in .env or pass it with "sudo -E"; otherwise ` + hint
	}
	p.refuse(hint, "the file no longer describes %s: %s", c.service.Name, strings.Join(c.differences, "; "))
}

// planServices keeps the number of running containers of each service.
func (p *Project) planServices() {
	for _, service := range p.Description.Services {
		running := len(p.running(service.Name))
		needs := p.unmetNeed(service.Name)
		if needs != "" { // the notes below replace the converter's warning
			p.Notes = slices.DeleteFunc(p.Notes, func(text string) bool { return strings.HasSuffix(text, ": "+needs) })
		}

		switch dependent := p.dependentOf(service.Name); {
		case service.Inactive:
		case needs != "" && (service.Scheduled || service.Once):
			p.note("%s; it will not work", needs)
		case service.Scheduled:
		case service.Once:
			p.note(`%s runs once more, as after "docker compose up"`, service.Name)
		case needs != "" && slices.ContainsFunc(p.running(service.Name), publishesWebPort):
			p.refuse("replace it with Traefik, Caddy or skein's router first", "the proxy on port 80 or 443 would not work: %s", needs)
		case needs != "" && dependent == "" && p.isScalable(service.Name):
			p.Scale[service.Name] = 0
			p.noteUnsupported(service.Name, needs)
		case needs != "":
			p.note("%s; it will not work", needs)
		case !p.Runs(), running == service.Replicas:
		case running > 0 && p.isScalable(service.Name):
			p.Scale[service.Name] = running
		case running > 0:
		case dependent != "":
			p.note("%s does not run in Docker, but skein starts it for %s", service.Name, dependent)
		case p.isScalable(service.Name):
			p.Scale[service.Name] = 0
			p.note("%s does not run in Docker, and stays stopped until the next apply", service.Name)
		default:
			p.note("%s does not run in Docker, but skein starts it", service.Name)
		}
	}

	if !p.Runs() {
		p.note("the project is stopped in Docker, and skein starts it")
	}
	p.checkSomethingRuns()
}

// checkSomethingRuns refuses a project whose only services need more than the discovery socket.
func (p *Project) checkSomethingRuns() {
	var unmet []string
	for _, service := range p.Description.Services {
		needs := p.unmetNeed(service.Name)
		switch {
		case service.Inactive:
		case needs != "":
			unmet = append(unmet, needs)
		case !p.IsLeftStopped(service.Name) && (!service.Once || service.Scheduled):
			return
		}
	}

	if len(unmet) > 0 && len(p.Problems) == 0 {
		p.refuse(`keep it in Docker; if you no longer need it, remove it with "docker compose down"`, "none of its services would run: %s", strings.Join(unmet, "; "))
	}
}

// noteUnsupported predicts what later applies do with a service that is left stopped for an unmet need.
func (p *Project) noteUnsupported(service, needs string) {
	setsReplicas := slices.ContainsFunc(p.Manifest.Objects, func(o compose.Object) bool {
		return o.Service == service && output.Field(o.Fields, "spec", "replicas") != nil
	})
	if setsReplicas {
		p.note("%s; it is not started, but the next apply starts the replicas that the file sets, so remove it", needs)
		return
	}
	p.note("%s; it is not started, also by later applies, so you can remove it from the file", needs)
}

// unmetNeed returns why the discovery socket is not enough for a service, or "".
func (p *Project) unmetNeed(service string) string {
	for _, user := range p.Manifest.SocketUsers {
		if user.Service == service && user.Needs != "" {
			return user.String()
		}
	}
	return ""
}

// dependentOf returns a service that starts in skein and needs the given one, directly or not.
func (p *Project) dependentOf(name string) string {
	for _, other := range p.Description.Services {
		if !slices.Contains(other.DependsOn, name) {
			continue
		}
		if other.Once || len(p.running(other.Name)) > 0 || p.dependentOf(other.Name) != "" { // Compose rejects cycles
			return other.Name
		}
	}
	return ""
}

// isScalable reports whether a service has a Deployment of its own.
func (p *Project) isScalable(service string) bool {
	return slices.ContainsFunc(p.Manifest.Objects, func(o compose.Object) bool { return o.Service == service && o.Fields["kind"] == "Deployment" })
}

// IsLeftStopped reports whether skein starts no Pod for a service.
func (p *Project) IsLeftStopped(service string) bool {
	replicas, scaled := p.Scale[service]
	return scaled && replicas == 0
}

// planPorts lists the published ports, and refuses those that cannot open on every node.
func (p *Project) planPorts(in *Input) {
	for _, port := range p.Manifest.Published {
		if port.Port == 0 {
			continue // the converter warns
		}

		protocol := strings.ToLower(port.Protocol)
		name := strconv.Itoa(port.Port)
		if !port.Addr.IsUnspecified() {
			name = net.JoinHostPort(port.Addr.String(), name)
		}
		name = strings.TrimSuffix(name+"/"+protocol, "/tcp")
		if !slices.Contains(p.Ports, name) {
			p.Ports = append(p.Ports, name)
		}

		for _, taken := range in.TakenPorts {
			isSame := taken.Number == port.Port && taken.Protocol == protocol
			if isSame && port.Addr.IsUnspecified() && taken.Namespace != p.Namespace {
				p.refuse("free that port, or publish another one", "skein opens port %s of %s on every node, but %s uses it", name, port.Service, taken.Owner)
			}
		}
	}
}

// IsApplied reports whether the namespace has a workload for each service.
func (p *Project) IsApplied() bool {
	for _, o := range p.Manifest.Objects {
		kind, _ := o.Fields["kind"].(string)
		exists := func(name string) bool {
			return name == strings.ToLower(kind)+"/"+o.App() || o.IsJob() && strings.HasPrefix(name, "job/"+o.App()+"-")
		}
		if o.Service != "" && !slices.ContainsFunc(p.Existing, exists) {
			return false
		}
	}
	return true
}

// HasWorkloads reports whether the namespace has anything but claims.
func (p *Project) HasWorkloads() bool {
	return slices.ContainsFunc(p.Existing, func(name string) bool { return !strings.HasPrefix(name, "persistentvolumeclaim/") })
}

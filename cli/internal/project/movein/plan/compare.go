package plan

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// A comparison lists the differences between a service in the files and one of its containers. It never
// includes the value of a variable, a label or a command, which may be a password.
type comparison struct {
	service   *compose.DescribedService
	container dockerengine.Container
	image     dockerengine.Image

	differences []string
	variables   []string // the names of those that differ
	connected   []string // the networks that only the container has
	// ignoresSubpath means that Docker mounts a whole volume of which the file selects a part.
	ignoresSubpath bool
}

func compare(service *compose.DescribedService, c dockerengine.Container, image dockerengine.Image) *comparison {
	out := &comparison{service: service, container: c, image: image}
	out.compareImage()
	if image.Config != nil { // Docker merges the image's settings into the container's
		out.compareCommand()
		out.compareVariables()
		out.compareLabels()
	}
	out.compareMounts()
	out.comparePorts()
	out.compareNetworks()
	return out
}

func (c *comparison) differs(format string, args ...any) {
	c.differences = append(c.differences, fmt.Sprintf(format, args...))
}

func (c *comparison) compareImage() {
	if !hasImageOf(c.container, c.service) {
		c.differs("the image is %s in the file, but %s in Docker", c.service.Image, c.container.Config.Image)
	}
}

func hasImageOf(c dockerengine.Container, service *compose.DescribedService) bool {
	want, got := service.Image, c.Config.Image
	same := compose.NormalizeImage(want) == compose.NormalizeImage(got)
	builtByCompose1 := got == dockerengine.Project(c)+"_"+service.Name && want == dockerengine.Project(c)+"-"+service.Name
	return same || builtByCompose1 || strings.HasPrefix(got, "sha256:")
}

// WithCurrentImage returns the containers whose image skein takes. A stopped one may have an image that
// the file no longer names.
func (c *Candidate) WithCurrentImage() []dockerengine.Container {
	return slices.DeleteFunc(slices.Clone(c.Containers), func(container dockerengine.Container) bool {
		service := c.Description.Service(dockerengine.Service(container))
		return service == nil || !container.State.Running && !hasImageOf(container, service)
	})
}

func (c *comparison) compareCommand() {
	entrypoint := c.service.Entrypoint
	command := c.service.Command
	if len(entrypoint) == 0 && len(command) == 0 {
		command = c.image.Config.Cmd
	}
	if entrypoint == nil {
		entrypoint = c.image.Config.Entrypoint
	}

	config := c.container.Config
	if !slices.Equal(commandLine(entrypoint, command), commandLine(config.Entrypoint, config.Cmd)) {
		c.differs("the command differs")
	}
	if want := cmp.Or(c.service.User, c.image.Config.User); want != config.User {
		c.differs("the user is %q in the file, but %q in Docker", want, config.User)
	}
	if path.Join("/", cmp.Or(c.service.WorkingDir, c.image.Config.WorkingDir)) != path.Join("/", config.WorkingDir) {
		c.differs("the working directory differs")
	}
}

func commandLine(entrypoint, command []string) []string {
	if slices.Equal(entrypoint, []string{""}) {
		return command
	}
	return slices.Concat(entrypoint, command)
}

func (c *comparison) compareVariables() {
	want := variablesOf(c.image.Config.Env)
	for name, value := range c.service.Env {
		delete(want, name)
		if value != nil {
			want[name] = *value
		}
	}

	c.variables = differingKeys(want, variablesOf(c.container.Config.Env))
	if len(c.variables) > 0 {
		c.differs("variables differ: %s", strings.Join(c.variables, ", "))
	}
}

func variablesOf(list []string) map[string]string {
	variables := map[string]string{}
	for _, entry := range list {
		if name, value, set := strings.Cut(entry, "="); set {
			variables[name] = value
		}
	}
	return variables
}

func differingKeys(a, b map[string]string) (keys []string) {
	for key, value := range a {
		if other, ok := b[key]; !ok || other != value {
			keys = append(keys, key)
		}
	}
	for key := range b {
		if _, ok := a[key]; !ok {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// compareLabels matters because a proxy takes its routes and logins from labels.
func (c *comparison) compareLabels() {
	want := map[string]string{}
	maps.Copy(want, c.image.Config.Labels)
	maps.Copy(want, c.service.Labels)

	keys := slices.DeleteFunc(differingKeys(want, c.container.Config.Labels), func(key string) bool { return strings.HasPrefix(key, "com.docker.") })
	if len(keys) > 0 {
		c.differs("labels differ: %s", strings.Join(keys, ", "))
	}
}

func targetOf(m dockerengine.Mount) string { return path.Join("/", m.Destination) }

// isAnonymous reports whether Docker has generated the name of a volume.
func isAnonymous(name string) bool {
	const generatedLength = 64
	return len(name) == generatedLength && strings.Trim(name, "0123456789abcdef") == ""
}

// subpathAt returns the part of a volume that Docker mounts at a target. Versions before 26 ignore that key.
func (c *comparison) subpathAt(target string) string {
	for _, m := range c.container.HostConfig.Mounts {
		if m.VolumeOptions != nil && path.Join("/", m.Target) == target {
			return m.VolumeOptions.Subpath
		}
	}
	return ""
}

func (c *comparison) compareMounts() {
	const nothing, anonymous = "nothing", "an anonymous volume"
	access := map[bool]string{true: " (read-only)"}

	want := map[string]string{}
	for _, m := range c.service.Mounts {
		switch {
		case m.Kind == compose.MountBind:
			want[m.Target] = m.Path + access[m.ReadOnly]
		case m.Volume != "":
			want[m.Target] = "volume " + path.Join(m.Volume, m.Subpath) + access[m.ReadOnly]
			if m.Subpath != "" && c.subpathAt(m.Target) == "" {
				c.ignoresSubpath = true
			}
		case m.Kind == compose.MountVolume:
			want[m.Target] = anonymous
		}
	}

	got := map[string]string{}
	for _, m := range c.container.Mounts {
		switch target := targetOf(m); {
		case m.Type == mount.TypeBind:
			got[target] = path.Clean(m.Source) + access[!m.RW]
		case m.Type != mount.TypeVolume:
		case !isAnonymous(m.Name):
			got[target] = "volume " + path.Join(m.Name, c.subpathAt(target)) + access[!m.RW]
		case want[target] != "": // the others are VOLUMEs of the image
			got[target] = anonymous
		}
	}

	for _, target := range differingKeys(want, got) {
		c.differs("the file mounts %s at %s, but Docker %s", cmp.Or(want[target], nothing), target, cmp.Or(got[target], nothing))
	}
}

func (c *comparison) comparePorts() {
	var want, got []string
	for _, p := range c.service.Ports {
		addr, _ := netip.ParseAddr(strings.Trim(p.HostIP, "[]")) // the zero value means all addresses
		want = append(want, formatPort(addr, p.Published, p.Target, p.Protocol))
	}
	for port, bindings := range c.container.HostConfig.PortBindings {
		for _, b := range bindings {
			got = append(got, formatPort(b.HostIP, b.HostPort, int(port.Num()), string(port.Proto())))
		}
	}

	if want, got := listOf(want), listOf(got); want != got {
		c.differs("the published ports are %s in the file, but %s in Docker", want, got)
	}
}

func formatPort(addr netip.Addr, published string, target int, protocol string) string {
	text := fmt.Sprint(target)
	if published != "" && published != "0" {
		text = published + ":" + text
	}
	if addr.IsValid() && !addr.IsUnspecified() {
		text = addr.String() + ":" + text
	}
	if protocol != "tcp" {
		text += "/" + protocol
	}
	return text
}

// listOf returns a sorted list without duplicates, or "none".
func listOf(items []string) string {
	return cmp.Or(strings.Join(slices.Compact(slices.Sorted(slices.Values(items))), ", "), "none")
}

func (c *comparison) compareNetworks() {
	if want, got := listOf(slices.DeleteFunc(slices.Clone(c.service.Networks), isBuiltinNetwork)), listOf(networksOf(c.container)); want != got {
		c.differs("the networks are %s in the file, but %s in Docker", want, got)
	}
	c.connected = slices.DeleteFunc(networksOf(c.container), func(name string) bool { return slices.Contains(c.service.Networks, name) })
}

// isBuiltinNetwork reports whether a network is one on which Docker resolves no names.
func isBuiltinNetwork(name string) bool {
	return slices.Contains([]string{"bridge", "host", "none"}, name)
}

func networksOf(c dockerengine.Container) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.NetworkSettings.Networks)), isBuiltinNetwork)
}

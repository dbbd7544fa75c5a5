package plan

import (
	"cmp"
	"encoding/json"
	"path"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan/fields"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// An Engine holds what Docker reports beyond the API's types, and the state of its host.
type Engine struct {
	Info     dockerengine.Info
	Reports  dockerengine.Reports
	Defaults dockerengine.Defaults
	HasSwap  bool
	// AllowUnknown turns the fields that skein does not know into notes.
	AllowUnknown bool
}

// checkReports refuses a project for each field of Docker's whose value it would lose.
func (p *Project) checkReports(in *Input) {
	engine := &fields.Engine{Info: in.Engine.Info, HasSwap: in.Engine.HasSwap, LogReader: logReader(in)}
	reports := in.Engine.Reports
	check := func(kind fields.Kind, report []byte, decoded any, subject fields.Subject) {
		if report == nil { // its subject was removed meanwhile
			report, _ = json.Marshal(decoded) // it has come from JSON
		}

		subject.Engine = engine
		for _, f := range fields.Check(kind, report, &subject) {
			if f.Unknown && (in.Engine.AllowUnknown || p.Interrupted(in.Node)) { // the earlier command has accepted it
				p.note("%s", f.Text)
			} else {
				p.refuse(f.Hint, "%s", f.Text)
			}
		}
	}

	check(fields.Daemon, reports.Daemon, in.Engine.Info, fields.Subject{Name: "the daemon"})
	for _, name := range p.networkNames() {
		if n, exists := in.Networks[name]; exists && !p.Interrupted(in.Node) {
			alone := name == composenet.DefaultBridge && len(p.Description.Services) == 1
			check(fields.Network, reports.Networks[name], n, fields.Subject{Name: "the network " + name, Network: n, Alone: alone})
		}
	}
	if p.Manifest == nil { // the file's own problems would be repeated
		return
	}

	for _, service := range p.Description.Services {
		for _, c := range p.models(&service) {
			subject := fields.Subject{Name: service.Name, Service: &service, Container: c, Interrupted: p.Interrupted(in.Node)}
			check(fields.Container, reports.Containers[c.ID], c, subject)

			for _, m := range c.Mounts {
				if v, exists := in.Volumes[m.Name]; exists {
					check(fields.Volume, reports.Volumes[m.Name], v.Volume, fields.Subject{Name: "the volume " + m.Name})
				}
			}
		}
	}
}

// models returns the containers whose behavior a service keeps, in the order of its replicas.
func (c *Candidate) models(service *compose.DescribedService) []dockerengine.Container {
	if service.Inactive || service.NeedsDocker() {
		return nil
	}
	if running := c.running(service.Name); len(running) > 0 {
		return running
	}
	return c.containersOf(service.Name)
}

// logReader returns the name of a running container that mounts the log files of Docker's containers, or "".
func logReader(in *Input) string {
	logs := filepath.Join(filepath.Dir(in.VolumeRoot), "containers")
	for _, c := range in.Containers {
		mountsLogs := slices.ContainsFunc(c.Mounts, func(m dockerengine.Mount) bool { return path.Clean(m.Source) == logs })
		if mountsLogs && c.State.Running {
			return c.Name
		}
	}
	return ""
}

// inherited returns the settings that the containers of a candidate have without a key in its file.
func (in *Input) inherited(c *Candidate) (all map[string]composenet.Inherited) {
	for _, service := range c.Description.Services {
		containers := c.models(&service)
		if len(containers) == 0 {
			continue
		}

		from := in.daemonSettings(&service, containers[0])
		for _, replica := range containers {
			mode := replica.HostConfig.NetworkMode
			hasOwnName := service.Keys.Hostname == "" && !mode.IsHost() && !mode.IsContainer()
			if hasOwnName && replica.Config.Hostname != "" {
				from.Hostnames = append(from.Hostnames, replica.Config.Hostname)
			}
		}

		if all == nil {
			all = map[string]composenet.Inherited{}
		}
		all[compose.Namespace(service.Name)] = from
	}
	return all
}

// daemonSettings returns the defaults of the daemon that apply to a container, and that differ from skein's.
func (in *Input) daemonSettings(service *compose.DescribedService, c dockerengine.Container) (from composenet.Inherited) {
	const defaultShm = 64 << 20
	keys := service.Keys
	h := c.HostConfig

	hasDriver := keys.Logging != nil && keys.Logging.Driver != ""
	hasTag := keys.Logging != nil && keys.Logging.Options["tag"] != ""
	if driver := h.LogConfig.Type; driver == compose.LogJournald || driver == compose.LogNone {
		if !hasTag {
			from.LogTag = h.LogConfig.Config["tag"]
		}
		if !hasDriver || from.LogTag != "" {
			from.LogDriver = driver
		}
	}

	for _, limit := range h.Ulimits {
		if limit != nil && keys.Ulimits[limit.Name] == nil {
			if from.Ulimits == nil {
				from.Ulimits = map[string]composenet.Ulimit{}
			}
			from.Ulimits[limit.Name] = composenet.Ulimit{Soft: limit.Soft, Hard: limit.Hard}
		}
	}

	_, mountsShm := mountAt(c, "/dev/shm")
	_, hasShmTmpfs := h.Tmpfs["/dev/shm"]
	hasOwnShm := !mountsShm && !hasShmTmpfs && !h.IpcMode.IsHost() && !h.IpcMode.IsContainer()
	if hasOwnShm && keys.ShmSize == 0 && cmp.Or(h.ShmSize, defaultShm) != defaultShm {
		from.ShmBytes = h.ShmSize
	}
	from.NoNewPrivileges = slices.Contains(in.Engine.Info.SecurityOptions, "name=no-new-privileges") && !compose.SetsNoNewPrivileges(keys.SecurityOpt)
	from.FileModes = len(keys.Secrets)+len(keys.Configs) > 0

	defaults := in.Engine.Defaults
	from.Init = defaults.Init && h.Init == nil
	if !h.NetworkMode.IsContainer() {
		from.DNS = unlessSet(defaults.DNS, keys.DNS)
		from.DNSSearch = unlessSet(defaults.DNSSearch, keys.DNSSearch)
		from.DNSOptions = unlessSet(defaults.DNSOptions, keys.DNSOpts)
	}

	for _, m := range c.Mounts {
		isRelated := inplace.Within(in.VolumeRoot, path.Clean(m.Source)) || inplace.Within(m.Source, filepath.Dir(in.VolumeRoot))
		if m.Type == mount.TypeBind && m.Propagation == mount.PropagationRSlave && isRelated {
			from.SlaveMounts = append(from.SlaveMounts, targetOf(m))
		}
	}
	slices.Sort(from.SlaveMounts)
	return from
}

// unlessSet returns a default of the daemon, or nil if the file has its own values.
func unlessSet(defaults, own []string) []string {
	if len(own) > 0 {
		return nil
	}
	return defaults
}

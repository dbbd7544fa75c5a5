package compose

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// A Description is a project as Docker Compose would create it. It allows a comparison of the files
// with existing containers.
type Description struct {
	Services []DescribedService // of all profiles, sorted by name
}

// Service returns the service with the given name, or nil.
func (d *Description) Service(name string) *DescribedService {
	if i := slices.IndexFunc(d.Services, func(s DescribedService) bool { return s.Name == name }); i >= 0 {
		return &d.Services[i]
	}
	return nil
}

// A DescribedService describes the containers of a service. An inactive one has only its name, profiles and mounts.
type DescribedService struct {
	Name     string
	At       string
	Profiles []string
	Inactive bool
	Mounts   []DescribedMount // without the VOLUMEs of the image

	Image               string
	Entrypoint, Command []string           // nil selects the image's
	Env                 map[string]*string // nil for a variable that is listed without a value, and is not set
	User, WorkingDir    string
	Labels              map[string]string
	Ports               []DescribedPort
	Networks            []string // Docker's names
	DependsOn           []string // including the service whose network it uses

	Restart    string // Docker's name of the policy, or "" if the file sets none
	MaxRetries int

	Replicas  int
	Once      bool // skein runs it as a Job
	Scheduled bool

	// Keys has all keys of the service, as Compose has loaded them.
	Keys *types.ServiceConfig
}

// A DescribedPort is a published port.
type DescribedPort struct {
	HostIP    string
	Published string // a number, a range, or "" for any
	Target    int
	Protocol  string // in lower case
}

// MountKind describes where the data of a mount is stored.
type MountKind int

// The kinds of mounts.
const (
	MountBind     MountKind = iota // a path on the host
	MountVolume                    // a named or anonymous volume in Docker's own directory
	MountAttached                  // a named volume that attaches a host directory or an NFS export
	MountMemory
)

// A DescribedMount is an entry of volumes, secrets or configs.
type DescribedMount struct {
	Kind     MountKind
	Target   string
	ReadOnly bool
	Path     string // of a bind mount; for MountAttached, the device
	InHome   bool   // Path is written with ~
	Relative bool   // Path is written relative to the file
	Copied   bool   // a secret or config, which the cluster stores
	Volume   string // Docker's name of a named volume
	Subpath  string // in that volume
	// Source is the Claim.Source of a volume. The manifest has no claim for an external volume, which
	// has ExternalClaim instead.
	Source, ExternalClaim string
}

// AnonymousSource returns the Claim.Source of a service's anonymous volume.
func AnonymousSource(service, target string) string { return anonymousSource(service, target) }

// Describe loads a project without converting it. It uses neither the cluster nor the images.
func Describe(ctx context.Context, options Options) (*Description, error) {
	options.Env = nil
	options.EnvFromCluster = false
	input, err := options.locate()
	if err != nil {
		return nil, err
	}
	defer input.cleanup()
	sources, err := readSources(input)
	if err != nil {
		return nil, err
	}
	settings, err := newLoadSettings(input, options)
	if err != nil {
		return nil, err
	}
	env, err := newProjectEnv(ctx, input, sources, settings, options)
	if err != nil {
		return nil, err
	}

	loaded, err := sources.loadProject(ctx, env)
	if err != nil {
		return nil, err
	}
	unresolved, err := loadUnresolved(ctx, settings)
	if err != nil {
		return nil, sources.explain(err)
	}

	c := &converter{project: loaded, unresolved: unresolved, sources: sources, env: env, namespace: objectName(loaded.Name), out: &Manifest{}}
	c.resolveContainerRefs()
	d := &Description{}
	for _, s := range c.allServices() {
		d.Services = append(d.Services, c.describeService(s))
	}
	return d, nil
}

func (c *converter) describeService(s types.ServiceConfig) DescribedService {
	out := DescribedService{Name: s.Name, At: c.sources.at("services", s.Name), Profiles: s.Profiles, Mounts: c.describeMounts(s)}
	if _, active := c.project.Services[s.Name]; !active {
		out.Inactive = true
		return out
	}

	out.Keys = &s
	out.Image = s.Image
	if out.Image == "" {
		out.Image = strings.ToLower(c.project.Name + "-" + s.Name)
	}
	out.Entrypoint = s.Entrypoint
	out.Command = s.Command
	out.Env = s.Environment
	out.User = s.User
	out.WorkingDir = s.WorkingDir
	out.Labels = s.Labels
	out.DependsOn = sortedKeys(s.DependsOn)
	out.Restart, out.MaxRetries = dockerRestartPolicy(s)
	out.Replicas = s.GetScale()
	out.Once = c.runsOnce(s)
	out.Scheduled = isScheduled(s)

	for _, port := range s.Ports {
		out.Ports = append(out.Ports, DescribedPort{HostIP: port.HostIP, Published: port.Published, Target: int(port.Target), Protocol: strings.ToLower(protocolOf(port))})
	}
	for _, key := range networksOf(s) {
		out.Networks = append(out.Networks, c.networkName(key))
	}
	if other, ok := strings.CutPrefix(s.NetworkMode, types.ServicePrefix); ok && !slices.Contains(out.DependsOn, other) {
		out.DependsOn = append(out.DependsOn, other)
	}
	return out
}

// describeMounts returns the mounts of a service, including those of volumes_from. visiting lists the
// services that inherit from s.
func (c *converter) describeMounts(s types.ServiceConfig, visiting ...string) (mounts []DescribedMount) {
	for _, m := range c.ownMounts(s) {
		mounts = append(mounts, c.describeMount(m))
	}

	visiting = append(slices.Clip(visiting), s.Name)
	for _, line := range slices.Backward(s.VolumesFrom) {
		from, readOnly, ok := c.volumesFrom(line)
		if !ok || slices.Contains(visiting, from.Name) {
			continue // Convert refuses it
		}
		for _, m := range c.describeMounts(from, visiting...) {
			if !slices.ContainsFunc(mounts, func(own DescribedMount) bool { return own.Target == m.Target }) {
				m.ReadOnly = m.ReadOnly || readOnly
				mounts = append(mounts, m)
			}
		}
	}

	addFile := func(ref types.FileReferenceConfig, file, dir string) {
		target := ref.Target
		if target == "" {
			target = ref.Source
		}
		if !strings.HasPrefix(target, "/") {
			target = dir + target
		}
		if file != "" { // Compose copies the other kinds into the container
			mounts = append(mounts, DescribedMount{Kind: MountBind, Target: cleanTarget(target), ReadOnly: true, Path: filepath.Clean(file), Copied: true})
		}
	}
	for _, ref := range s.Secrets {
		addFile(types.FileReferenceConfig(ref), c.project.Secrets[ref.Source].File, "/run/secrets/")
	}
	for _, ref := range s.Configs {
		addFile(types.FileReferenceConfig(ref), c.project.Configs[ref.Source].File, "/")
	}
	return mounts
}

func (c *converter) describeMount(m volumeMount) DescribedMount {
	out := DescribedMount{Kind: MountVolume, Target: m.Target, ReadOnly: m.ReadOnly}
	switch {
	case m.Type == types.VolumeTypeBind:
		out.Kind = MountBind
		out.Path = m.Source
		out.InHome = m.inHome
		out.Relative = m.relative && !m.inHome
		return out
	case m.Type != types.VolumeTypeVolume:
		out.Kind = MountMemory
		return out
	case m.Source == "":
		out.Source = anonymousSource(m.owner.Name, m.Target)
		return out
	}

	defined := c.project.Volumes[m.Source]
	out.Volume = defined.Name
	out.Subpath = m.unnamed().SubPath
	switch options := defined.DriverOpts; {
	case options["type"] == "tmpfs":
		out.Kind = MountMemory
	case options["type"] != "" || options["device"] != "":
		out.Kind = MountAttached
		out.Path = options["device"]
	case bool(defined.External):
		out.ExternalClaim = c.externalClaim(m.Source)
	default:
		out.Source = c.volumeSource(m.Source)
	}
	return out
}

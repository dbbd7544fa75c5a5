package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// A Build describes how to build the image of a service with docker, podman or buildah.
type Build struct {
	Service string
	At      string
	Tags    []string // the service's image, then build.tags
	Always  bool     // pull_policy is build
	Fetched bool     // the Compose file came from a URL, so it must not read local files

	Context    string   // a directory or a URL
	Dockerfile string   // the text of dockerfile_inline, or ""
	Flags      []string // build command flags, except --platform and an inline Dockerfile
	Env        []string // KEY=VALUE for the secrets referenced in Flags
	After      []*Build // builds that must run first because they may produce a base image

	platform  string            // the service's platform key
	platforms []string          // build.platforms
	selector  map[string]string // the Pod's node selector
}

// planBuilds fills c.builds and assigns an image name to each service that has build but no image.
func (c *converter) planBuilds() {
	c.builds = map[string]*Build{}
	builders := map[string]types.ServiceConfig{} // by image
	for _, name := range c.project.ServiceNames() {
		s := c.project.Services[name]
		build := c.planBuild(name)
		if build == nil {
			continue
		}
		image := build.Tags[0]
		if other, ok := builders[image]; ok && !reflect.DeepEqual(other.Build, s.Build) {
			c.refuse(build.At, "give each service its own image", "%s and %s build the same image %s with different settings", other.Name, name, image)
		}
		builders[image] = s
		if s.Image == "" {
			c.out.OwnImages = append(c.out.OwnImages, image)
		}
		if s.Image == "" || build.Always {
			// Never pull this image: an image with the same name in a registry would be unrelated.
			s.Image = image
			s.PullPolicy = types.PullPolicyNever
			c.project.Services[name] = s
		} else {
			c.out.Builds = append(c.out.Builds, Note{At: build.At, Text: image, Hint: "add --build"})
		}
	}
}

// planBuild returns the build of a service, or nil if it has none. The service may be in an
// inactive profile.
func (c *converter) planBuild(service string) *Build {
	s, active := c.project.Services[service]
	if !active {
		s = c.project.DisabledServices[service]
	}
	if planned := c.builds[service]; planned != nil || s.Build == nil {
		return planned
	}
	b := &Build{
		Service: service, At: c.sources.at("services", service, "build"), Always: s.PullPolicy == types.PullPolicyBuild, Fetched: c.fetched,
		Tags:    append([]string{cmp.Or(s.Image, strings.ToLower(c.project.Name+"-"+service))}, s.Build.Tags...),
		Context: s.Build.Context, Dockerfile: s.Build.DockerfileInline, platform: s.Platform, platforms: s.Build.Platforms,
	}
	c.builds[service] = b
	b.addFlags(s.Build)
	for _, name := range sortedKeys(s.Build.AdditionalContexts) {
		source := s.Build.AdditionalContexts[name]
		if other, ok := strings.CutPrefix(source, types.ServicePrefix); ok {
			if base := c.planBuild(other); base != nil { // the loader rejects a service without build
				b.After = append(b.After, base)
				source = "docker-image://" + base.Tags[0]
			}
		}
		b.flag("build-context", name+"="+source)
	}
	for _, other := range sortedKeys(s.DependsOn) {
		if base := c.planBuild(other); base != nil && c.project.Services[other].Build != nil {
			b.After = append(b.After, base)
		}
	}
	for _, ref := range s.Build.Secrets {
		c.addBuildSecret(b, ref)
	}
	return b
}

// flag adds a flag for each non-empty value.
func (b *Build) flag(name string, values ...string) {
	for _, value := range values {
		if value != "" {
			b.Flags = append(b.Flags, "--"+name+"="+value)
		}
	}
}

// addFlags adds flags for the build keys that do not depend on the rest of the project.
func (b *Build) addFlags(config *types.BuildConfig) {
	b.flag("tag", b.Tags...)
	file := config.Dockerfile
	if file != "" && !filepath.IsAbs(file) && filepath.IsAbs(b.Context) {
		file = filepath.Join(b.Context, file) // --file is relative to the working directory
	}
	b.flag("file", file)
	b.flag("target", config.Target)
	for _, name := range sortedKeys(config.Args) {
		if value := config.Args[name]; value != nil {
			b.flag("build-arg", name+"="+*value)
		}
	}
	for _, name := range sortedKeys(config.Labels) {
		b.flag("label", name+"="+config.Labels[name])
	}
	for _, key := range slices.SortedFunc(slices.Values(config.SSH), func(a, b types.SSHKey) int { return cmp.Compare(a.ID, b.ID) }) {
		b.flag("ssh", strings.TrimSuffix(key.ID+"="+key.Path, "="))
	}
	b.flag("cache-from", config.CacheFrom...)
	b.flag("cache-to", config.CacheTo...)
	b.flag("no-cache-filter", config.NoCacheFilter...)
	b.flag("network", config.Network)
	b.flag("add-host", slices.Sorted(slices.Values(config.ExtraHosts.AsList(":")))...)
	b.flag("allow", config.Entitlements...)
	if config.Privileged {
		b.flag("allow", "security.insecure")
	}
	if config.NoCache {
		b.flag("no-cache", "true")
	}
	if config.Pull {
		b.flag("pull", "true")
	}
	if config.ShmSize > 0 {
		b.flag("shm-size", fmt.Sprint(int64(config.ShmSize)))
	}
	for _, name := range sortedKeys(config.Ulimits) {
		limit := config.Ulimits[name]
		b.flag("ulimit", fmt.Sprintf("%s=%d:%d", name, cmp.Or(limit.Single, limit.Soft), cmp.Or(limit.Single, limit.Hard)))
	}
}

// addBuildSecret passes a secret by file or by environment, never on the command line.
func (c *converter) addBuildSecret(b *Build, ref types.ServiceSecretConfig) {
	id := "id=" + cmp.Or(ref.Target, ref.Source)
	secret := c.project.Secrets[ref.Source]
	switch {
	case secret.File != "":
		b.flag("secret", id+",src="+secret.File)
	case secret.Environment != "":
		b.flag("secret", id+",env="+secret.Environment)
		if value, set := c.project.Environment[secret.Environment]; set { // the value may come from .env
			b.Env = append(b.Env, secret.Environment+"="+value)
		}
	default:
		c.refuse(c.sources.at("services", b.Service, "build", "secrets"), "define the secret with file or environment", "the external secret %s is not available to a build", ref.Source)
	}
}

// serviceBuild returns the build of one of the Pod's services, or nil.
func (p *pod) serviceBuild(s types.ServiceConfig) *Build {
	b := p.c.builds[s.Name]
	if b != nil {
		b.selector = p.selector // pod.placement fills the map later
	}
	return b
}

// Platform returns the platform to build for, given the labels of each node. This is the service's
// platform if set, and otherwise the platform of the nodes that can run the service. It returns ""
// if no node reports an architecture.
func (b *Build) Platform(nodes []map[string]any) (string, error) {
	if arch, _ := architectureOf(b.platform); arch != "" {
		if parts := strings.Split(b.platform, "/"); len(parts) == 3 {
			arch += "/" + parts[2]
		}
		return "linux/" + arch, nil
	}
	eligible := slices.DeleteFunc(slices.Clone(nodes), func(labels map[string]any) bool {
		return slices.ContainsFunc(sortedKeys(b.selector), func(key string) bool { return labels[key] != b.selector[key] })
	})
	if len(eligible) == 0 {
		eligible = nodes
	}
	found := map[string]bool{}
	for _, labels := range eligible {
		if arch, ok := labels[archLabel].(string); ok {
			found[arch] = true
		}
	}
	archs := slices.Sorted(maps.Keys(found))
	switch {
	case len(archs) == 0:
		return "", nil
	case len(archs) > 1:
		return "", Refusals{{
			At: b.At, Text: b.Service + " can be built for only one architecture, but its nodes have " + strings.Join(archs, " and "),
			Hint: "add \"platform: linux/" + archs[0] + `" to the service; the service then runs only on nodes with that architecture`,
		}}
	case len(b.platforms) == 0:
		return "linux/" + archs[0], nil
	}
	for _, platform := range b.platforms {
		if arch, _ := architectureOf(platform); arch == archs[0] {
			return platform, nil
		}
	}
	return "", Refusals{{At: b.At, Text: "build.platforms does not include linux/" + archs[0] + ", which the nodes require"}}
}

package compose

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A DockerProject is what Docker Compose needs on this host to run a project of the cluster.
type DockerProject struct {
	Name      string
	Directory string
	Files     []string // absolute
	Description

	ExternalNetworks, ExternalVolumes []string // Docker's names

	// Variables and EnvFiles have the inputs of the last apply that the local files lack. The keys of
	// EnvFiles are absolute paths.
	Variables, EnvFiles map[string]string
}

// DockerPlace overrides the directories against which a project's paths are resolved. Empty fields select
// the directory of the first file, and the home of the current user.
type DockerPlace struct{ Directory, Home string }

// LoadForDocker loads a project without converting it. options.Env is required. A stored variable takes
// precedence over the shell, which may be another user's, but not over the env files.
func LoadForDocker(ctx context.Context, options Options, namespace string, place DockerPlace) (*DockerProject, error) {
	data, err := options.Env.Record(ctx, namespace)
	if err != nil {
		return nil, &InspectError{err}
	}
	stored, err := decodeRecord(data, namespace)
	if err != nil {
		return nil, err
	}
	options.EnvFromCluster = true
	options.Environ = slices.DeleteFunc(slices.Clone(options.Environ), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		_, isStored := stored.Values[name]
		return isStored || slices.Contains(stored.Unset, name)
	})

	input, err := options.locate()
	if err != nil {
		return nil, err
	}
	defer input.cleanup()
	if place.Directory != "" {
		input.dir = place.Directory
	}
	sources, err := readSources(input)
	if err != nil {
		return nil, err
	}
	local, err := newLoadSettings(input, options)
	if err != nil {
		return nil, err
	}
	env, err := newProjectEnv(ctx, input, sources, local, options)
	if err != nil {
		return nil, err
	}

	loaded, err := sources.loadProject(ctx, env)
	if err != nil {
		return nil, err
	}
	unresolved, err := loadUnresolved(ctx, env.settings)
	if err != nil {
		return nil, sources.explain(err)
	}

	out := &DockerProject{Name: loaded.Name, Directory: loaded.WorkingDir, Variables: map[string]string{}, EnvFiles: map[string]string{}}
	for _, file := range input.paths() {
		absolute, err := filepath.Abs(file)
		if err != nil {
			return nil, err
		}
		out.Files = append(out.Files, absolute)
	}
	for name, value := range env.values {
		if _, isLocal := local.Environment.Resolve(name); !isLocal {
			out.Variables[name] = value
		}
	}
	out.addMissingEnvFiles(stored.Files)

	c := &converter{project: loaded, unresolved: unresolved, sources: sources, env: env, namespace: namespace, out: &Manifest{}}
	c.describeForDocker(out, place.Home)
	return out, nil
}

// addMissingEnvFiles sets EnvFiles. stored has the texts by their paths as written.
func (p *DockerProject) addMissingEnvFiles(stored map[string]string) {
	for name, text := range stored {
		// The record is writable by the project's users, who must not make root create files elsewhere.
		if !filepath.IsLocal(filepath.FromSlash(name)) {
			continue
		}
		path := filepath.Join(p.Directory, filepath.FromSlash(name))
		if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
			p.EnvFiles[path] = text
		}
	}
}

func (c *converter) describeForDocker(out *DockerProject, home string) {
	c.resolveContainerRefs()
	ownHome, _ := os.UserHomeDir() // without one, the loader has left ~ alone
	for _, s := range c.allServices() {
		described := c.describeService(s)
		if described.Inactive {
			described.Image = s.Image
			described.Replicas = s.GetScale()
		}
		if s.Image == "" {
			described.Image = strings.ToLower(c.project.Name + "-" + s.Name)
		}
		for i, m := range described.Mounts {
			if rel, err := filepath.Rel(ownHome, m.Path); err == nil && m.InHome && home != "" {
				described.Mounts[i].Path = filepath.Join(home, rel)
			}
		}
		out.Services = append(out.Services, described)
	}

	for _, key := range sortedKeys(c.project.Networks) {
		if network := c.project.Networks[key]; network.External {
			out.ExternalNetworks = append(out.ExternalNetworks, network.Name)
		}
	}
	for _, key := range sortedKeys(c.project.Volumes) {
		if volume := c.project.Volumes[key]; volume.External {
			out.ExternalVolumes = append(out.ExternalVolumes, volume.Name)
		}
	}
}

// DockerVolume returns Docker's name for the named volume in a value of SourceAnnotation, or "".
func DockerVolume(source, project string) string {
	if key, ok := strings.CutPrefix(source, sourceVolume); ok {
		return project + "_" + key
	}
	if name, ok := GlobalName(source); ok {
		return name
	}
	return ""
}

// HostPath returns the absolute path in a value of SourceAnnotation for which IsLocal is true.
func HostPath(source string, place DockerPlace) (path string, isFile bool) {
	root, _ := resolveSource(place.Directory, source)
	if rest, inHome := strings.CutPrefix(LocalPath(source), "~/"); inHome && place.Home != "" {
		return filepath.Join(place.Home, rest), root.file
	}
	return root.path, root.file
}

// AnonymousMount returns the service and the target in a value of SourceAnnotation for which IsAnonymous
// is true.
func AnonymousMount(source string) (service, target string) {
	service, target, _ = strings.Cut(strings.TrimPrefix(source, sourceAnonymous), ":")
	return service, target
}

// PinnedDigests returns the digests of a Pod's images by reference, given its annotations.
func PinnedDigests(annotations map[string]string) (digests map[string]string) {
	_ = json.Unmarshal([]byte(annotations[imageDigestsAnnotation]), &digests) // an early release has pinned nothing
	return digests
}

// NetworkLabels returns those of a Pod's labels that identify its networks across projects.
func NetworkLabels(labels map[string]string) []string {
	prefix, _, _ := strings.Cut(byNameLabel, "/")
	return slices.DeleteFunc(sortedKeys(labels), func(key string) bool { return key == byNameLabel || !strings.HasPrefix(key, prefix+"/") })
}

// OwnerOf returns the user and the group of a local file. Both are 0 on systems other than Linux.
func OwnerOf(info fs.FileInfo) (uid, gid int) {
	user, group := fileOwner(info)
	return int(user), int(group)
}

package compose

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/internal/project/hostpaths"
)

// hostPathOf returns the path on a node that a mount refers to, or "".
func (c *converter) hostPathOf(m volumeMount) string {
	switch {
	case m.Type == types.VolumeTypeVolume && bindsDevice(c.project.Volumes[m.Source].DriverOpts):
		return c.devicePath(m.Source)
	case m.Type == types.VolumeTypeBind && !c.isLocal(m):
		return c.nodePath(m.Source, m.relative, m.inHome)
	}
	return ""
}

// recordBackupChoices adds the host paths whose mounts set x-skein.backup to the annotations of the
// Namespace. In a Pod template, a change would restart the service.
func (c *converter) recordBackupChoices(annotations map[string]string) {
	directory := "/"
	if c.placing != nil {
		directory = c.placing.Spec.Directory
	}

	paths := map[bool][]string{}
	for _, s := range c.allServices() {
		for i, m := range c.ownMounts(s) {
			options, _ := m.Extensions[extensionKey].(map[string]any)
			value, isSet := options[optionBackup]
			name := c.hostPathOf(m)
			if !isSet || name == "" {
				continue
			}

			at := c.sources.at("services", s.Name, "volumes", strconv.Itoa(i), extensionKey, optionBackup)
			included, err := strconv.ParseBool(fmt.Sprint(value))
			switch {
			case err != nil:
				c.refuse(at, "", "%s.%s of a host path must be true or false", extensionKey, optionBackup)
			case included && hostpaths.IsSystem(name, directory):
				c.refuse(at, "keep the files in another place, such as the project's directory", "backups cannot include %s, because it belongs to the operating system", name)
			case slices.Contains(paths[!included], name):
				c.refuse(at, "set the same value in both", "another mount of %s has the opposite %s.%s", name, extensionKey, optionBackup)
			default:
				paths[included] = append(paths[included], name)
			}
		}
	}

	put(annotations, hostpaths.AnnotationIncluded, hostpaths.FormatList(paths[true]))
	put(annotations, hostpaths.AnnotationExcluded, hostpaths.FormatList(paths[false]))
}

// recordProfilePaths adds the host paths of the services with a profile to the annotations of the Namespace,
// so that backups have them before the profile is applied. The list is the same for any active profiles.
func (c *converter) recordProfilePaths(annotations map[string]string) {
	if c.placing == nil {
		return
	}

	var paths []string
	for _, s := range c.allServices() {
		for _, m := range c.ownMounts(s) {
			if name := c.hostPathOf(m); name != "" && len(s.Profiles) > 0 {
				paths = append(paths, name)
			}
		}
	}
	put(annotations, hostpaths.AnnotationProfilePaths, hostpaths.FormatList(paths))
}

// recordSources adds the files from which a project in place was read to the annotations of the Namespace,
// so that backups have them. It omits those that backups look for anyway.
func (c *converter) recordSources(annotations map[string]string) {
	if c.placing == nil {
		return
	}

	names := slices.Concat(c.composeFileNames(), c.inputFileNames())
	names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(hostpaths.UsualSources(), name) })
	put(annotations, hostpaths.AnnotationSources, hostpaths.FormatList(names))
}

// composeFileNames returns the Compose files, and the files with their variables.
func (c *converter) composeFileNames() (names []string) {
	options := c.env.options
	for _, file := range slices.Concat(options.Files, options.EnvFiles) {
		if _, isFetched := options.Texts[file]; !isFetched {
			names = append(names, c.sourceName(file))
		}
	}
	for _, file := range c.sources.referenced {
		name := c.sourceName(file.path)
		names = append(names, name, path.Join(path.Dir(name), ".env"))
	}
	return names
}

// inputFileNames returns the files that the Compose files name, other than mounts.
func (c *converter) inputFileNames() (names []string) {
	add := func(written string) {
		switch {
		case written == "":
		case filepath.IsAbs(written):
			names = append(names, c.sourceName(written))
		default:
			names = append(names, path.Clean(filepath.ToSlash(written)))
		}
	}

	for _, services := range []types.Services{c.unresolved.Services, c.unresolved.DisabledServices} {
		for _, s := range services {
			for _, file := range s.EnvFiles {
				add(file.Path)
			}
			for _, file := range s.LabelFiles {
				add(file)
			}
		}
	}
	for _, secret := range c.unresolved.Secrets {
		add(secret.File)
	}
	for _, config := range c.unresolved.Configs {
		add(config.File)
	}
	return names
}

// sourceName returns the name of a local file that is the same on every computer, if it is in the project's
// directory.
func (c *converter) sourceName(file string) string {
	if abs, err := filepath.Abs(file); err == nil {
		file = abs
	}
	if rel, err := filepath.Rel(c.project.WorkingDir, file); err == nil && filepath.IsLocal(rel) {
		file = rel
	}
	return filepath.ToSlash(file)
}

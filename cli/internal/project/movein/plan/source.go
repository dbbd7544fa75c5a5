package plan

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// A Source is a Compose project in Docker, and the way in which Compose has started it.
type Source struct {
	Name, Namespace string
	Directory       string
	Files, EnvFiles []string // absolute
	Profiles        []string
	Home            string // the meaning of ~, if it is not this user's home directory

	// Containers are in the state from before the move, if that was interrupted.
	Containers []dockerengine.Container
	Record     *dockerproject.Project // nil if the cluster has none for the namespace
}

// Sources returns the projects that have containers, or have moved to node or begun to, sorted by name. A
// moved project may have only inert containers, which lack Compose's labels.
func Sources(node string, containers []dockerengine.Container, records []*dockerproject.Project) []*Source {
	byName := map[string]*Source{}
	source := func(name string) *Source {
		if byName[name] == nil {
			byName[name] = &Source{Name: name, Namespace: compose.Namespace(name)}
		}
		return byName[name]
	}

	for _, c := range containers {
		if name := dockerengine.Project(c); name != "" && dockerengine.Service(c) != "" {
			source(name).Containers = append(source(name).Containers, c)
		}
	}
	for _, r := range records {
		isInSkein := r.Phase.Inward() || r.Phase == dockerproject.Moved
		if r.Node == node && isInSkein {
			source(r.Name)
		}
	}

	var sources []*Source
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		s := byName[name]
		s.readLabels()
		if i := slices.IndexFunc(records, func(r *dockerproject.Project) bool { return r.Namespace == s.Namespace }); i >= 0 {
			s.Record = records[i]
		}
		if s.Interrupted(node) || s.Moved(node) && len(s.Containers) == 0 {
			s.readRecord()
		}
		sources = append(sources, s)
	}
	return sources
}

// readLabels takes the files from the newest container that runs, because Compose does not update the
// labels of a container that it keeps.
func (s *Source) readLabels() {
	rank := func(c dockerengine.Container) string {
		if c.State.Running && !dockerengine.IsOneOff(c) {
			return "1" + c.Created
		}
		return "0" + c.Created
	}
	if len(s.Containers) == 0 {
		return
	}
	labels := slices.MaxFunc(s.Containers, func(a, b dockerengine.Container) int { return strings.Compare(rank(a), rank(b)) }).Config.Labels

	s.Directory = labels[dockerengine.LabelWorkingDir]
	s.Files = s.paths(labels[dockerengine.LabelConfigFiles])
	s.EnvFiles = s.paths(labels[dockerengine.LabelEnvFile])
	if slices.Equal(s.EnvFiles, s.paths(".env")) {
		s.EnvFiles = nil // the default, which may be absent
	}
}

// paths splits a label. Compose 1 wrote relative paths.
func (s *Source) paths(label string) (paths []string) {
	for name := range strings.SplitSeq(label, ",") {
		if name != "" && !filepath.IsAbs(name) {
			name = filepath.Join(s.Directory, name)
		}
		if name != "" {
			paths = append(paths, name)
		}
	}
	return paths
}

func (s *Source) readRecord() {
	r := s.Record
	s.Directory = r.Directory
	s.Files = r.Files
	s.EnvFiles = r.EnvFiles
	s.Profiles = r.Profiles

	for i, c := range s.Containers {
		ran := slices.ContainsFunc(r.Containers, func(old dockerproject.Container) bool { return old.Name == c.Name && old.Running })
		if ran {
			s.Containers[i].State = &container.State{Status: container.StateRunning, Running: true}
		}
	}
}

// recordedOn reports whether the record describes this project, and not another one with its namespace.
func (s *Source) recordedOn(node string) bool {
	return s.Record != nil && s.Record.Node == node && s.Record.Name == s.Name
}

// Interrupted reports whether an earlier command has begun to stop the project, and has not finished.
func (s *Source) Interrupted(node string) bool {
	return s.recordedOn(node) && s.Record.Phase.Inward() && s.Record.Phase != dockerproject.InPreparing
}

// Moved reports whether skein has taken the project over.
func (s *Source) Moved(node string) bool {
	return s.recordedOn(node) && s.Record.Phase == dockerproject.Moved
}

// Runs reports whether a service has a running container.
func (s *Source) Runs() bool {
	return slices.ContainsFunc(s.Containers, func(c dockerengine.Container) bool { return c.State.Running && !dockerengine.IsOneOff(c) })
}

// containersOf returns the containers of a service, without those of "docker compose run".
func (s *Source) containersOf(service string) (containers []dockerengine.Container) {
	for _, c := range s.Containers {
		if dockerengine.Service(c) == service && !dockerengine.IsOneOff(c) {
			containers = append(containers, c)
		}
	}
	return containers
}

func (s *Source) running(service string) []dockerengine.Container {
	return slices.DeleteFunc(s.containersOf(service), func(c dockerengine.Container) bool { return !c.State.Running })
}

// MissingProfiles returns the profiles that activate the services that run although d has them inactive.
// Compose records no profile, so it chooses those that activate the fewest other services.
func (s *Source) MissingProfiles(d *compose.Description) (profiles []string) {
	extra := map[string]int{}
	for _, service := range d.Services {
		for _, profile := range service.Profiles {
			if len(s.running(service.Name)) == 0 {
				extra[profile]++
			}
		}
	}

	for _, service := range d.Services {
		covered := slices.ContainsFunc(service.Profiles, func(profile string) bool { return slices.Contains(profiles, profile) })
		if service.Inactive && !covered && len(s.running(service.Name)) > 0 {
			profiles = append(profiles, slices.MinFunc(service.Profiles, func(a, b string) int { return extra[a] - extra[b] }))
		}
	}
	return profiles
}

// ResolvePaths corrects the paths in d, which was loaded relative to the first file, and with the home
// directory own. Compose may have had another project directory, and another home than sudo has. It sets Home.
func (s *Source) ResolvePaths(d *compose.Description, own string) {
	own = strings.TrimSuffix(own, "/")
	for _, service := range d.Services {
		for _, m := range service.Mounts {
			for _, c := range s.containersOf(service.Name) {
				actual, mounted := mountAt(c, m.Target)
				home, sameRest := strings.CutSuffix(filepath.Clean(actual.Source), strings.TrimPrefix(m.Path, own))
				if m.InHome && mounted && sameRest && home != own {
					s.Home = home
				}
			}
		}
	}

	for _, service := range d.Services {
		for i, m := range service.Mounts {
			if m.InHome && s.Home != "" {
				service.Mounts[i].Path = s.Home + strings.TrimPrefix(m.Path, own)
			}
			if rest, err := filepath.Rel(filepath.Dir(s.Files[0]), m.Path); err == nil && m.Relative {
				service.Mounts[i].Path = filepath.Join(s.Directory, rest)
			}
		}
	}
}

func mountAt(c dockerengine.Container, target string) (dockerengine.Mount, bool) {
	i := slices.IndexFunc(c.Mounts, func(m dockerengine.Mount) bool { return targetOf(m) == target })
	if i < 0 {
		return dockerengine.Mount{}, false
	}
	return c.Mounts[i], true
}

// ReplicaOf returns the index of the replica that takes the place of a container, or -1.
func (p *Project) ReplicaOf(c dockerengine.Container) int {
	return p.replicaIndex(dockerengine.Service(c), c)
}

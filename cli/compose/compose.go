// Package compose turns Compose files into Kubernetes manifests.
//
// It owns what a line of a Compose file means in a cluster, and what is told of
// the lines that mean nothing there: each attribute is either kept, or left out
// with a warning because it changes nothing that a program or its user relies
// on, or refused. It reads the files that a project names on this machine. The
// caller inspects images, applies the objects and copies directories into volumes.
package compose

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	project "github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
)

// Options say which project is read, and how.
type Options struct {
	Folder   string            // in which [Options.Find] has found the files, "" if they are named
	Files    []string          // in the order in which later ones override earlier ones
	Texts    map[string][]byte // of those Files that are no paths: [Stdin], or addresses
	Name     string            // of the project; without it that of the files, else of their folder
	Profiles []string          // in place of those of COMPOSE_PROFILES
	Environ  []string          // KEY=VALUE, which precede those of files
	EnvFiles []string          // files of variables, in place of .env
	Root     string            // of this machine's own files, whose time zone a service may ask for
	Inspect  Inspector         // returns the images of the services; nil leaves them unknown
	Service  string            // for "run": activate its profiles, and inspect only the images that it needs
	Scale    map[string]int    // replicas by service name, in place of those in the files
	Stored   StoredFunc        // returns the existing claims; nil if there is no cluster
}

// A Note says something of a line.
type Note struct {
	At   string // compose.yaml:12, or "" if it is of no line
	Text string
	Hint string // what to write instead, or ""
}

func (n Note) String() string {
	text := n.Text
	if n.At != "" {
		text = n.At + ": " + text
	}
	return text
}

// Refusals are all the lines that stand in the way.
type Refusals []Note

func (r Refusals) Error() string {
	texts := make([]string, 0, len(r))
	for _, note := range r {
		texts = append(texts, note.String())
	}
	return strings.Join(texts, "\n")
}

// A Manifest is what a project becomes.
type Manifest struct {
	Project      string // the namespace
	Objects      []Object
	Warnings     []Note
	Folders      []Folder // that are copied into volumes before anything starts
	NodePaths    []Note   // lines that need the folder of a certain node, which the file does not name
	Builds       []Note   // images that the file can build, with the commands for it; they may be there
	Claims       []Claim
	Files        []string                // Secrets that keep mounted files
	Source       string                  // absolute path of the first file
	onNode       []object                // specs of the Pods that have such lines
	owners       map[string]string       // of each service, the one that starts its Pod
	dependencies map[string][]Dependency // by the service that starts the Pod
	services     []string                // as their objects are called
	disabled     []string                // services of other profiles, likewise
	remoteClaims map[string]bool
	External     []External
	Images       []ImageRequest // one for each service
}

// An External is an object that the file says is there, made by somebody else.
type External struct {
	Note              // with the command that makes one
	Kind, Name string // as the command line takes them
}

// An Object is one document of the manifest.
type Object struct {
	Fields map[string]any
	At     string // the line that it was made of

	Service string // that it starts, "" if it starts none
}

// defaultFiles are the names that Compose looks for, with the overrides that stand beside them.
var defaultFiles = map[string][]string{
	"compose.yaml":        {"compose.override.yaml", "compose.override.yml"},
	"compose.yml":         {"compose.override.yml", "compose.override.yaml"},
	"docker-compose.yml":  {"docker-compose.override.yml", "docker-compose.override.yaml"},
	"docker-compose.yaml": {"docker-compose.override.yaml", "docker-compose.override.yml"},
}

// Named tells whether a file is called like a Compose file.
func Named(path string) bool {
	base := filepath.Base(path)
	return strings.Contains(base, "compose") && defaultFiles[base] != nil || strings.HasPrefix(base, "docker-compose")
}

// withOverride adds the override file that stands beside a single file of a default name.
func withOverride(files []string) []string {
	if len(files) != 1 {
		return files
	}
	for _, name := range defaultFiles[filepath.Base(files[0])] {
		path := filepath.Join(filepath.Dir(files[0]), name)
		if _, err := os.Stat(path); err == nil {
			return []string{files[0], path}
		}
	}
	return files
}

// Convert reads a project and returns the objects that it becomes. What stands in the way of
// it is returned as [Refusals], all at once.
func Convert(ctx context.Context, options Options) (*Manifest, error) {
	place, err := options.place()
	if err != nil {
		return nil, err
	}
	defer place.leave()
	sources, err := readSources(place)
	if err != nil {
		return nil, err
	}
	settings, err := settingsOf(place, options)
	if err != nil {
		return nil, err
	}
	if place.fetched {
		if _, err := nameOf(place, sources, settings, options); err != nil {
			return nil, err
		}
	}
	whole, err := sources.loadProject(ctx, settings)
	if err != nil {
		return nil, err
	}
	if s, inactive := whole.DisabledServices[options.Service]; inactive && !slices.Contains(options.Profiles, s.Profiles[0]) {
		options.Profiles = slices.Concat(whole.Profiles, s.Profiles)
		return Convert(ctx, options)
	}
	written, err := asWritten(ctx, settings)
	if err != nil {
		return nil, sources.explain(err)
	}
	var stored Stored
	fresh := func() *converter {
		c := &converter{
			// Without arguments, WithServicesDisabled returns a deep copy.
			project: whole.WithServicesDisabled(), written: written.WithServicesDisabled(),
			root: options.Root, fetched: place.fetched, sources: sources, namespace: objectName(whole.Name),
			out: &Manifest{Project: objectName(whole.Name), Source: options.source()},
		}
		c.claims = claimSet{connected: options.Stored != nil, stored: stored}
		c.scale(options.Scale)
		c.tellUnset(settings)
		return c
	}
	// The first pass finds the errors in the file before any registry is contacted.
	c := fresh()
	c.convert()
	if len(c.refused) == 0 && options.Stored != nil {
		found, err := options.Stored(ctx, c.namespace)
		if err != nil {
			return nil, &InspectError{err}
		}
		stored = *found
		c = fresh()
		c.convert()
	}
	if len(c.refused) == 0 && options.Inspect != nil {
		if c, err = c.withImages(ctx, options, fresh); err != nil {
			return nil, &InspectError{err}
		}
	}
	if len(c.refused) > 0 {
		return nil, Refusals(sorted(c.refused))
	}
	c.out.Warnings = sorted(c.out.Warnings)
	return c.out, nil
}

// asWritten loads the project with its paths as they stand in the files, which tells a folder
// beside them from one of a node.
func asWritten(ctx context.Context, settings *project.ProjectOptions) (*types.Project, error) {
	return loadWith(ctx, settings,
		project.WithResolvedPaths(false), project.WithoutEnvironmentResolution, project.WithoutLabelsResolution,
		project.WithLoadOptions(func(o *loader.Options) { o.SkipConsistencyCheck = true }))
}

// loadWith loads the project with further options. It does not modify settings.
func loadWith(ctx context.Context, settings *project.ProjectOptions, options ...project.ProjectOptionsFn) (*types.Project, error) {
	changed := *settings
	for _, set := range options {
		if err := set(&changed); err != nil {
			return nil, err
		}
	}
	return changed.LoadProject(ctx)
}

// sorted returns each note once, in the order of the lines.
func sorted(notes []Note) []Note {
	slices.SortStableFunc(notes, func(a, b Note) int { return compareLines(a.At, b.At) })
	return slices.Compact(notes)
}

func oneLine(err error) string {
	return strings.Join(strings.Fields(err.Error()), " ")
}

func quote(text string) string { return fmt.Sprintf("%q", text) }

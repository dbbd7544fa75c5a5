// Package compose converts Compose files to Kubernetes manifests.
//
// Each key of a Compose file is implemented, ignored with a warning, or refused. A key is ignored
// only if neither the service's program nor its user depends on it. The package reads the local
// files that a project references. The caller inspects images, applies the objects and copies
// directories into volumes.
package compose

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// Options specify which project to load and how.
type Options struct {
	Dir      string            // directory searched by [Options.Find]; "" if the files were given explicitly
	Files    []string          // later files override earlier ones
	Texts    map[string][]byte // contents of the Files that are [Stdin] or URLs
	Name     string            // project name; defaults to the name in the files, then the directory name
	Profiles []string          // overrides COMPOSE_PROFILES
	Environ  []string          // KEY=VALUE; takes precedence over env files
	EnvFiles []string          // env files to read instead of .env
	Root     string            // root of the local file system, used to look up the time zone
	Inspect  Inspector         // inspects the services' images; nil skips the inspection
	Service  string            // service for "run"; activates its profiles and limits the images to inspect
	Scale    map[string]int    // replicas by service name; overrides the files
	Stored   StoredFunc        // returns the existing claims; nil if there is no cluster

	StoredFiles StoredFilesFunc // requires Env and Stored; if nil, all files are taken to be new

	Env            EnvStore // if not nil, private values are kept in Secrets
	EnvFromCluster bool     // take the variables and env files that are missing locally from Env

	InPlace *InPlace // nil keeps a stored placement, and creates none

	Discovery Discovery // its Granted and Listed count in addition to those in Stored

	Moved *MovedNetwork // nil except during a move from Docker
	IPv6  *bool         // the owner's answer to ProjectNetwork.IPv6Offer
}

// Note is a warning or error about a line of a Compose file.
type Note struct {
	At   string // for example compose.yaml:12; "" if no line applies
	Text string
	Hint string // suggested fix, or ""

	// NeedsAction marks a warning that every apply repeats, because the cluster differs from the file.
	NeedsAction bool
}

func (n Note) String() string {
	text := n.Text
	if n.At != "" {
		text = n.At + ": " + text
	}
	return text
}

// Refusals is an error that lists every problem that prevents conversion.
type Refusals []Note

func (r Refusals) Error() string {
	texts := make([]string, 0, len(r))
	for _, note := range r {
		texts = append(texts, note.String())
	}
	return strings.Join(texts, "\n")
}

// Manifest is the result of converting a project.
type Manifest struct {
	Project     string // the namespace
	Name        string // as Docker Compose spells it
	Objects     []Object
	Warnings    []Note
	LocalCopies []LocalCopy // copied into volumes before any service starts
	MissingDirs []MissingDir
	Unmounted   []UnmountedClaim
	NodePaths   []Note // lines that mount a host path without selecting a node
	Builds      []Note // images that can be built but may already exist; the hint explains how to build

	OwnImages []string // built images that are named after the project

	Claims        []Claim
	Files         []string                // names of the Secrets that hold mounted files
	Source        string                  // absolute path of the first file
	hostPathSpecs []object                // specs of the Pods that mount NodePaths
	owners        map[string]string       // maps each service to the first service of its Pod
	dependencies  map[string][]Dependency // keyed by the first service of each Pod
	services      []string                // object names of the active services
	disabled      []string                // object names of the services in inactive profiles
	remoteClaims  map[string]bool
	directories   []mountedDir
	outages       []Outage // of all services, with or without a host name
	External      []External
	Images        []ImageRequest // one for each service

	Updates []UpdateRule
	Trial   autoupdate.Trial

	Placement        *inplace.Placement // nil unless the project is in place
	PlacementChanged bool               // it differs from the stored one
	Placed           []PlacedMount
	NewPaths         []NewPath

	Network   *ProjectNetwork // nil if the project gets none
	Published []PublishedPort
	// obsoletePolicies names the NetworkPolicies of networks, which the isolation replaces.
	obsoletePolicies []string

	SocketUsers []SocketUser
	ProxyLabels []string // the proxies for which services have labels, such as Traefik

	PrivateConfigs []string // names of the ConfigMaps that contain private values

	UnmountedVersions []FileVersion // stored versions of files that no stored workload mounts
	ChangedVariables  []string      // names of the variables whose values differ from those of the last apply

	readRecord, writtenRecord envRecord // the cluster's record during the conversion, and that in Objects
}

// External is an object that the Compose file declares as external, so it must already exist.
type External struct {
	Note              // Hint is the command that creates the object
	Kind, Name string // in the form that the CLI accepts
}

// Object is one document of the manifest.
type Object struct {
	Fields map[string]any
	At     string // source line in the Compose file

	Service string // the service that this workload runs; "" for other objects
}

// defaultFiles maps the file names that Compose looks for to the names of their override files.
var defaultFiles = map[string][]string{
	"compose.yaml":        {"compose.override.yaml", "compose.override.yml"},
	"compose.yml":         {"compose.override.yml", "compose.override.yaml"},
	"docker-compose.yml":  {"docker-compose.override.yml", "docker-compose.override.yaml"},
	"docker-compose.yaml": {"docker-compose.override.yaml", "docker-compose.override.yml"},
}

// IsComposeFileName reports whether path has a conventional Compose file name.
func IsComposeFileName(path string) bool {
	base := filepath.Base(path)
	return strings.Contains(base, "compose") && defaultFiles[base] != nil || strings.HasPrefix(base, "docker-compose")
}

// withOverride appends the matching override file, such as compose.override.yaml, if files has a
// single entry with a default name and the override file exists in the same directory.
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

// Convert loads a project and returns its manifest. Problems in the project are returned together
// as [Refusals].
func Convert(ctx context.Context, options Options) (*Manifest, error) {
	input, err := options.locate()
	if err != nil {
		return nil, err
	}
	defer input.cleanup()
	sources, err := readSources(input)
	if err != nil {
		return nil, err
	}
	manifest, err := convertSources(ctx, input, sources, options)
	return manifest, sources.nameOddSpaces(err)
}

func convertSources(ctx context.Context, input *projectFiles, sources *sources, options Options) (*Manifest, error) {
	settings, err := newLoadSettings(input, options)
	if err != nil {
		return nil, err
	}
	if input.fetched {
		if _, err := resolveName(input, sources, settings, options); err != nil {
			return nil, err
		}
	}
	env, err := newProjectEnv(ctx, input, sources, settings, options)
	if err != nil {
		return nil, err
	}
	settings = env.settings
	if err := sources.checkReferencedFiles(settings.Environment); err != nil {
		return nil, err
	}
	loaded, err := sources.loadProject(ctx, env)
	if lacking := env.lacking(); len(lacking) > 0 { // an empty value may be the cause of err
		return nil, lacking
	}
	if err != nil {
		return nil, err
	}
	if s, inactive := loaded.DisabledServices[options.Service]; inactive && !slices.Contains(options.Profiles, s.Profiles[0]) {
		options.Profiles = slices.Concat(loaded.Profiles, s.Profiles)
		return Convert(ctx, options)
	}
	if err := env.checkUnset(ctx, objectName(loaded.Name)); err != nil {
		return nil, err
	}
	unresolved, err := loadUnresolved(ctx, settings)
	if err != nil {
		return nil, sources.explain(err)
	}
	var stored Stored
	var files storedFiles
	newConverter := func() *converter {
		c := &converter{
			// Without arguments, WithServicesDisabled returns a deep copy.
			project: loaded.WithServicesDisabled(), unresolved: unresolved.WithServicesDisabled(),
			root: options.Root, fetched: input.fetched, sources: sources, namespace: objectName(loaded.Name),
			out: &Manifest{Project: objectName(loaded.Name), Name: loaded.Name, Source: options.source()},
		}
		c.claims = claimSet{connected: options.Stored != nil, stored: stored}
		c.planDiscovery(stored.Discovery, options.Discovery)
		c.planPlacement(options)
		c.planNetworking(options)
		c.env = env
		c.storedFiles = files
		c.replicateDockersClients()
		c.scale(options.Scale)
		c.inherit()
		c.warnUnset(settings)
		c.warnRepeatedVariables()
		return c
	}
	// The first pass finds the errors in the file before any registry is contacted.
	c := newConverter()
	c.convert()
	// A project in place needs none of the local files that it mounts.
	if len(c.refused) == c.localRefusals && options.Stored != nil {
		found, err := options.Stored(ctx, c.namespace)
		if len(c.refused) > 0 && (err != nil || found.Placement == nil) {
			return nil, Refusals(sorted(c.refused))
		}
		if err == nil {
			err = options.findNode(ctx, found)
		}
		if err != nil {
			return nil, &InspectError{err}
		}
		stored = *found
		if files, err = c.readStoredFiles(ctx, options.StoredFiles); err != nil {
			return nil, &InspectError{err}
		}
		c = newConverter()
		c.convert()
	}
	if len(c.refused) == 0 && options.Inspect != nil {
		if c, err = c.withImages(ctx, options, newConverter); err != nil {
			return nil, &InspectError{err}
		}
	}
	if len(c.refused) == 0 && options.Env != nil {
		if c, err = c.withPrivateValues(ctx, newConverter); err != nil {
			return nil, &InspectError{err}
		}
	}
	if len(c.refused) > 0 {
		return nil, Refusals(sorted(c.refused))
	}
	c.out.Warnings = sorted(c.out.Warnings)
	return c.out, nil
}

// sorted sorts notes by line and removes duplicates.
func sorted(notes []Note) []Note {
	slices.SortStableFunc(notes, func(a, b Note) int { return compareLines(a.At, b.At) })
	return slices.Compact(notes)
}

func oneLine(err error) string {
	return strings.Join(strings.Fields(err.Error()), " ")
}

func quote(text string) string { return fmt.Sprintf("%q", text) }

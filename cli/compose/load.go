package compose

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/compose-spec/compose-go/v2/utils"

	"github.com/skein-dev/skein/internal/project/depgraph"
)

// loadSettings are the inputs for loading a project with compose-go.
type loadSettings struct {
	Environment types.Mapping // from the shell and EnvFiles
	EnvFiles    []string

	input    *projectFiles
	name     string // overrides the name in the files
	profiles []string
}

// newLoadSettings reads the project's variables.
func newLoadSettings(input *projectFiles, options Options) (*loadSettings, error) {
	registerRawFormat()

	settings := &loadSettings{
		Environment: utils.GetAsEqualsMap(options.Environ), EnvFiles: options.projectEnvFiles(input.dir),
		input: input, profiles: options.Profiles,
	}
	for _, file := range settings.EnvFiles {
		if notes := checkEnvFile(file, file, ""); len(notes) > 0 {
			return nil, Refusals(notes)
		}
	}
	fromFiles, err := readVariables(settings.Environment, settings.EnvFiles)
	if err != nil {
		return nil, err
	}
	settings.Environment.Merge(fromFiles)

	if options.Name != loader.NormalizeProjectName(options.Name) {
		return nil, Refusals{{Text: oneLine(loader.InvalidProjectNameErr(options.Name))}}
	}
	settings.name = cmp.Or(options.Name, settings.Environment[consts.ComposeProjectName])

	if len(options.Profiles) == 0 {
		for profile := range strings.SplitSeq(settings.Environment[consts.ComposeProfiles], ",") {
			settings.profiles = append(settings.profiles, strings.TrimSpace(profile))
		}
	}
	return settings, nil
}

// loadUnresolved loads the project without resolving paths. The converter needs the paths as
// written to distinguish a local directory from a host path on a node.
func loadUnresolved(ctx context.Context, settings *loadSettings) (*types.Project, error) {
	p, err := loadWith(ctx, settings, func(o *loader.Options) {
		o.ResolvePaths = false
		o.ConvertWindowsPaths = false
		o.SkipConsistencyCheck = true
	})
	if err == nil {
		enableScheduled(p)
	}
	return p, err
}

// loadWith loads the project with additional options.
func loadWith(ctx context.Context, settings *loadSettings, options ...func(*loader.Options)) (*types.Project, error) {
	dir, err := filepath.Abs(settings.input.dir)
	if err != nil {
		return nil, err
	}

	details := types.ConfigDetails{WorkingDir: dir, Environment: settings.Environment}
	namedInFile := false
	for _, file := range settings.input.files {
		path, err := filepath.Abs(file.path)
		if err != nil {
			return nil, err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Filename: path, Content: text})

		name, _ := declaredName(text) // the loader reports errors
		namedInFile = namedInFile || name != ""
	}

	defaults := func(o *loader.Options) {
		o.Profiles = settings.profiles
		o.ConvertWindowsPaths = utils.StringToBool(settings.Environment["COMPOSE_CONVERT_WINDOWS_PATHS"])
		switch {
		case settings.name != "":
			o.SetProjectName(settings.name, true)
		case !namedInFile:
			o.SetProjectName(loader.NormalizeProjectName(filepath.Base(dir)), false)
		}
	}
	return loadModel(ctx, details, slices.Insert(options, 0, defaults)...)
}

// loadModel is like [loader.LoadWithContext], but its cost does not grow faster than its input.
// It reads no env_file or label_file, because those must be checked against the limits first.
//
// compose-go searches for cycles along every path through the dependencies, which takes minutes for
// 40 services that each depend on two others. It therefore gets only the dependencies that cannot be
// part of a cycle, and the others are checked here.
func loadModel(ctx context.Context, details types.ConfigDetails, options ...func(*loader.Options)) (*types.Project, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	var resolved *loader.Options // the loader adds the project's name
	limit := func(o *loader.Options) {
		resolved = o
		o.SkipResolveEnvironment = true
		o.SkipResolveLabels = true
		o.Interpolate.Substitute = limitedSubstitute(o.Interpolate.Substitute)
	}
	model, err := loader.LoadModelWithContext(ctx, details, append(options, limit)...)
	if err != nil {
		return nil, err
	}

	dependencies := takeDependencies(model, resolved.Profiles)
	p, err := loader.ModelToProject(model, resolved, details)
	if err != nil {
		return nil, err
	}

	graph := depgraph.Graph{}
	for name, taken := range dependencies {
		s := p.Services[name]
		maps.Copy(taken, s.DependsOn)
		s.DependsOn = taken
		p.Services[name] = s
		for _, other := range sortedKeys(taken) {
			graph[name] = append(graph[name], depgraph.Edge{On: other})
		}
	}
	if cycle := graph.Cycle(); cycle != nil && !resolved.SkipConsistencyCheck {
		return nil, fmt.Errorf("dependency cycle detected: %s", strings.Join(cycle, " -> "))
	}
	return p, nil
}

// takeDependencies removes the dependencies between active services from a model, and returns them
// by dependent service.
func takeDependencies(model object, profiles []string) map[string]types.DependsOnConfig {
	services, _ := model["services"].(object)
	active := map[string]types.DependsOnConfig{}
	for name := range services {
		fields := nestedObject(services, name)
		var s types.ServiceConfig
		err := loader.Transform(object{"profiles": fields["profiles"], "depends_on": fields["depends_on"]}, &s)
		if err == nil && s.HasProfile(profiles) { // the loader reports an error with its path
			active[name] = s.DependsOn
		}
	}

	taken := map[string]types.DependsOnConfig{}
	for name, dependsOn := range active {
		for other := range dependsOn {
			if _, isActive := active[other]; isActive {
				delete(nestedObject(services, name, "depends_on"), other)
				taken[name] = dependsOn
			}
		}
	}
	return taken
}

// limitedSubstitute returns substitute with a limit on the total size of the values that it inserts.
func limitedSubstitute(substitute func(string, template.Mapping) (string, error)) func(string, template.Mapping) (string, error) {
	var budget expansionBudget
	return func(text string, lookup template.Mapping) (string, error) {
		result, err := substitute(text, budget.limit(lookup))
		if budget.exceeded() {
			return "", errExpansion
		}
		return result, err
	}
}

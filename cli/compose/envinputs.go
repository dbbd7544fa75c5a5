package compose

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
)

// A projectEnv loads a project, and tracks which variables and env files the project uses.
type projectEnv struct {
	options  Options
	input    *projectFiles
	sources  *sources
	settings *loadSettings // with EnvFromCluster, the variables include the stored ones

	values        map[string]string
	unset         map[string]unsetUse
	included      map[string]bool   // see envRecord.Included
	files         map[string]string // see envRecord.Files
	inactiveFiles map[string]bool   // the env files of services in inactive profiles
	absentFiles   map[string]string // the line of each env file that the services do not get
	missingFiles  []Note

	stored    envRecord
	hasRecord bool
	key       string          // "" until the record has been fetched
	hidden    map[string]bool // the workloads that keep private values in Secrets, by their first service
}

// An unsetUse is a use of a variable that has no value.
type unsetUse struct {
	at       string
	required bool // it has no default
	passed   bool // it is listed without a value, so the container's variable is unset rather than empty
}

// newProjectEnv prepares the variables of a project. settings holds those that are set locally.
func newProjectEnv(ctx context.Context, input *projectFiles, sources *sources, settings *loadSettings, options Options) (*projectEnv, error) {
	e := &projectEnv{
		options: options, input: input, sources: sources, settings: settings,
		values: map[string]string{}, unset: map[string]unsetUse{}, included: map[string]bool{},
		files: map[string]string{}, inactiveFiles: map[string]bool{}, absentFiles: map[string]string{},
	}
	if !options.EnvFromCluster {
		return e, nil
	}

	namespace, err := resolveName(input, sources, settings, options)
	if err != nil {
		return nil, err
	}
	if err := e.fetch(ctx, namespace); err != nil {
		return nil, &InspectError{err}
	}

	if err := e.addStoredValues(); err != nil {
		return nil, err
	}

	// A stored value in the name would pass this project's values to another one.
	name, err := resolveName(input, sources, e.settings, options)
	if err != nil {
		return nil, err
	}
	if name != namespace {
		return nil, Refusals{{Text: "the stored variables of project " + namespace + " change its name to " + name, Hint: "set the project name with -p"}}
	}
	return e, nil
}

func (e *projectEnv) hasInputs() bool {
	return len(e.values)+len(e.unset)+len(e.included)+len(e.files)+len(e.inactiveFiles)+len(e.absentFiles) > 0
}

// load loads the project, with its scheduled services enabled.
func (e *projectEnv) load(ctx context.Context) (*types.Project, error) {
	observe := func(o *loader.Options) { o.Interpolate.Substitute = e.substitute }
	p, err := loadWith(ctx, e.settings, observe)
	if err != nil {
		return nil, e.sources.explainScheduledDependency(ctx, e.settings, err)
	}
	if err := enableAndCheckScheduled(ctx, e.settings, p); err != nil {
		return nil, err
	}

	if err := e.sources.checkServiceEnvFiles(p); err != nil {
		return nil, err
	}
	p, err = e.resolveEnvFiles(ctx, p)
	if err != nil {
		return nil, err
	}
	e.trackOtherUses(p)
	return p.WithServicesLabelsResolved(false)
}

// substitute interpolates a value of a Compose file. In an included project, lookup also finds the
// variables of that project's env file.
func (e *projectEnv) substitute(text string, lookup template.Mapping) (string, error) {
	return template.Substitute(text, func(name string) (string, bool) {
		value, found := lookup(name)
		switch {
		case name == consts.ComposeProjectName, e.use(name):
		case found:
			e.included[name] = true
		default:
			hasDefault := slices.ContainsFunc([]string{"-", ":-", "+", ":+"}, func(operator string) bool { return strings.Contains(text, "${"+name+operator) })
			e.useUnset(name, unsetUse{required: !hasDefault})
		}
		return value, found
	})
}

// use records the value of a variable, and reports whether it is set.
func (e *projectEnv) use(name string) bool {
	value, set := e.settings.Environment.Resolve(name)
	if set && name != consts.ComposeProjectName { // the loader sets it
		e.values[name] = value
	}
	return set
}

func (e *projectEnv) useUnset(name string, use unsetUse) {
	if !e.unset[name].required {
		e.unset[name] = use
	}
}

// resolveEnvFiles returns p with the variables of each service's env files.
func (e *projectEnv) resolveEnvFiles(ctx context.Context, p *types.Project) (*types.Project, error) {
	usesFiles := false
	for _, s := range p.AllServices() {
		usesFiles = usesFiles || len(s.EnvFiles) > 0
	}
	if e.options.Env == nil || !usesFiles {
		return p.WithServicesEnvironmentResolved(false)
	}

	// A file is stored under its path as written, because each checkout has another absolute path.
	written, err := loadUnresolved(ctx, e.settings)
	if err != nil {
		return nil, err
	}
	for _, s := range written.DisabledServices {
		for _, file := range s.EnvFiles {
			e.inactiveFiles[storedPath(file)] = true
		}
	}

	withCopies := p.WithServicesDisabled() // a deep copy
	for name, s := range withCopies.Services {
		for i := range s.EnvFiles {
			at := e.sources.at("services", name, "env_file", strconv.Itoa(i))
			if err := e.locateEnvFile(&s.EnvFiles[i], storedPath(written.Services[name].EnvFiles[i]), at); err != nil {
				return nil, err
			}
		}
	}
	resolved, err := withCopies.WithServicesEnvironmentResolved(false)
	if err != nil {
		return nil, err
	}

	for name, s := range resolved.Services {
		s.EnvFiles = p.Services[name].EnvFiles
		resolved.Services[name] = s
		for i, file := range s.EnvFiles {
			e.trackEnvFile(file.Path, e.files[storedPath(written.Services[name].EnvFiles[i])], file.Format, s.Environment)
		}
	}
	return resolved, nil
}

func storedPath(file types.EnvFile) string { return filepath.ToSlash(filepath.Clean(file.Path)) }

// locateEnvFile records the text of an env file under name. If the file is taken from the cluster, it
// points file to a temporary copy, because compose-go reads only from disk.
func (e *projectEnv) locateEnvFile(file *types.EnvFile, name, at string) (err error) {
	if _, err := os.Stat(file.Path); !errors.Is(err, fs.ErrNotExist) {
		if text, ok := readEnvFile(file.Path); ok {
			e.files[name] = text
		}
		return nil
	}

	text, stored := e.stored.Files[name]
	switch {
	case !e.options.EnvFromCluster:
		e.absentFiles[name] = at
	case stored:
		e.files[name] = text
		file.Path, err = e.input.write([]byte(text))
	case bool(file.Required):
		e.missingFiles = append(e.missingFiles, Note{
			At: at, Text: "env_file " + name + " does not exist, and the cluster has no copy of it", Hint: "apply the project once from a machine that has the file",
		})
	}
	return err
}

// readEnvFile returns the text of a regular file. A pipe can be read only once, and is left to the
// loader, as are errors.
func readEnvFile(path string) (text string, ok bool) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return "", false
	}
	data, err := os.ReadFile(path)
	return string(data), err == nil
}

// trackEnvFile records the variables that an env file refers to. own holds the variables of the
// file's service, which the file may refer to as well.
func (e *projectEnv) trackEnvFile(path, text, format string, own types.MappingWithEquals) {
	lookup := func(name string) (string, bool) {
		if e.use(name) {
			return e.settings.Environment.Resolve(name)
		}
		if value := own[name]; value != nil {
			return *value, true
		}
		return "", false
	}
	_ = dotenv.ParseWithFormat(strings.NewReader(text), path, map[string]string{}, lookup, format) // the loader has accepted the file
	if format == "raw" {
		return
	}

	isSet := func(name string) bool {
		_, set := e.settings.Environment.Resolve(name)
		return set || own[name] != nil
	}
	for _, u := range findUnset(text, true, isSet) {
		e.useUnset(u.name, unsetUse{at: lineAt(e.sources.displayPath(path), u.line), required: true})
	}
}

// trackOtherUses records the variables that p uses without interpolation, and those that .env refers
// to.
func (e *projectEnv) trackOtherUses(p *types.Project) {
	for _, path := range e.settings.EnvFiles {
		if text, ok := readEnvFile(path); ok {
			e.trackEnvFile(path, text, "", nil)
		}
	}
	// A profile that the shell selects is meant for one command.
	if !slices.ContainsFunc(e.options.Environ, func(v string) bool { return strings.HasPrefix(v, consts.ComposeProfiles+"=") }) {
		e.use(consts.ComposeProfiles)
	}

	all := p.AllServices()
	for _, service := range sortedKeys(all) {
		s := all[service]
		for name, value := range s.Environment {
			if value == nil && !e.use(name) {
				e.useUnset(name, unsetUse{at: e.sources.at("services", service, "environment", name), required: true, passed: true})
			}
		}
		e.trackPassed(s.Environment)
		if s.Build != nil {
			e.trackPassed(s.Build.Args)
		}
		for _, ref := range s.Secrets {
			e.use(p.Secrets[ref.Source].Environment)
		}
		for _, ref := range s.Configs {
			e.use(p.Configs[ref.Source].Environment)
		}
	}
}

// trackPassed records the variables that are listed without a value. The loader has already filled
// them in, so they are recognized by their values.
func (e *projectEnv) trackPassed(variables types.MappingWithEquals) {
	for name, value := range variables {
		if outer, set := e.settings.Environment.Resolve(name); set && value != nil && *value == outer && !e.sources.spellsOut(name, outer) {
			e.use(name)
		}
	}
}

// lacking returns, with EnvFromCluster, a refusal for each input that neither this machine nor the
// cluster has.
func (e *projectEnv) lacking() Refusals {
	if !e.options.EnvFromCluster {
		return nil
	}
	notes := slices.Clone(e.missingFiles)
	for _, name := range sortedKeys(e.unset) {
		use := e.unset[name]
		if use.at == "" {
			use.at = e.sources.firstReference(name)
		}

		switch {
		case slices.Contains(e.stored.Included, name) && !e.included[name]:
			notes = append(notes, Note{
				At: use.at, Text: "variable " + name + " is not set, and the cluster does not store the env files of included projects", Hint: "set it in the shell",
			})
		case use.required && !slices.Contains(e.stored.Unset, name):
			notes = append(notes, Note{
				At: use.at, Text: "variable " + name + " is not set, and the cluster has no value for it", Hint: "set it, or apply the project once without --env-from-cluster from a machine that has it",
			})
		}
	}
	return sorted(notes)
}

// firstReference returns the first line of the Compose files that refers to a variable, or "".
func (s *sources) firstReference(name string) string {
	reference := regexp.MustCompile(`\$\{?` + regexp.QuoteMeta(name) + `\b`)
	for _, file := range slices.Concat(s.files, s.referenced) {
		if i := slices.IndexFunc(strings.Split(string(file.text), "\n"), reference.MatchString); i >= 0 {
			return lineAt(file.displayName, i+1)
		}
	}
	return ""
}

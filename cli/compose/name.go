package compose

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"path/filepath"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/internal/project/composename"
)

// Namespace returns the namespace for a project name.
func Namespace(project string) string { return objectName(project) }

// ProjectName returns the namespace of a project. It reads only the project name from the files,
// because their other keys may be invalid or may have changed since the last apply.
func ProjectName(options Options) (string, error) {
	input, err := options.locate()
	if err != nil {
		return "", err
	}
	defer input.cleanup()
	sources, err := readSources(input)
	if err != nil {
		return "", err
	}
	settings, err := newLoadSettings(input, options)
	if err != nil {
		return "", err
	}
	return resolveName(input, sources, settings, options)
}

// ServiceNames returns the object names of the services that the files list. Like ProjectName, it reads
// no other key, so it omits the services of included files.
func ServiceNames(options Options) ([]string, error) {
	input, err := options.locate()
	if err != nil {
		return nil, err
	}
	defer input.cleanup()
	sources, err := readSources(input)
	if err != nil {
		return nil, err
	}

	var names []string
	for _, file := range sources.files {
		var top struct {
			Services map[string]yaml.Node `yaml:"services"`
		}
		if err := yaml.Unmarshal(file.text, &top); err != nil {
			return nil, sources.explain(err)
		}
		for name := range top.Services {
			names = append(names, objectName(name))
		}
	}
	return names, nil
}

// resolveName returns the project name. In order of precedence, it comes from the options,
// COMPOSE_PROJECT_NAME, the files, or their directory.
func resolveName(input *projectFiles, sources *sources, settings *loadSettings, options Options) (string, error) {
	if name := settings.Environment["COMPOSE_PROJECT_NAME"]; options.Name == "" && name != "" {
		return objectName(name), nil
	}
	var err error
	name := options.Name
	for _, file := range sources.files {
		declared, err := declaredName(file.text)
		if err != nil {
			return "", cmp.Or(CheckSyntax(file.displayName, file.text), sources.explain(err))
		}
		if options.Name == "" && declared != "" {
			name = declared
		}
	}
	if name, err = limitedSubstitute(template.Substitute)(name, settings.Environment.Resolve); err != nil {
		return "", sources.explain(err)
	}

	name = loader.NormalizeProjectName(name)
	if name == "" {
		if input.fetched { // without a name, files from different URLs would share a project
			return "", Refusals{{At: sources.files[0].displayName, Text: "the file does not set a project name", Hint: "set a project name with -p"}}
		}
		dir, err := filepath.Abs(input.dir)
		if err != nil {
			return "", err
		}
		name = loader.NormalizeProjectName(filepath.Base(dir))
	}
	return objectName(name), nil
}

// declaredName returns the project name that a file sets, or "".
func declaredName(text []byte) (string, error) {
	name := ""
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var top struct {
			Name string `yaml:"name"`
		}
		err := decoder.Decode(&top)
		if errors.Is(err, io.EOF) {
			return name, nil
		}
		if err != nil {
			return "", err
		}
		if top.Name != "" {
			name = top.Name
		}
	}
}

// objectName converts a Compose name to a valid Kubernetes name.
func objectName(name string) string { return composename.Object(name) }

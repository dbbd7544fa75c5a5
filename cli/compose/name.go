package compose

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"path/filepath"
	"strings"

	project "github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/sirupsen/logrus"
	"go.yaml.in/yaml/v3"
)

// Namespace is what a project of this name has.
func Namespace(project string) string { return objectName(project) }

// ProjectName returns the namespace of a project. Of its files it reads the name alone: what else
// is in them may have changed since they were applied, or be wrong.
func ProjectName(options Options) (string, error) {
	place, err := options.place()
	if err != nil {
		return "", err
	}
	defer place.leave()
	sources, err := readSources(place)
	if err != nil {
		return "", err
	}
	settings, err := settingsOf(place, options)
	if err != nil {
		return "", err
	}
	return nameOf(place, sources, settings, options)
}

// nameOf finds the name: the one that is asked for, else that of the variables, of the files, or of
// their folder.
func nameOf(place *place, sources *sources, settings *project.ProjectOptions, options Options) (string, error) {
	if name := settings.Environment["COMPOSE_PROJECT_NAME"]; options.Name == "" && name != "" {
		return objectName(name), nil
	}
	var err error
	name := options.Name
	for _, file := range sources.files {
		written, err := nameIn(file.text)
		if err != nil {
			return "", cmp.Or(CheckSyntax(file.shown, file.text), sources.explain(err))
		}
		if options.Name == "" && written != "" {
			name = written
		}
	}
	if name, err = template.Substitute(name, settings.Environment.Resolve); err != nil {
		return "", sources.explain(err)
	}
	if name = loader.NormalizeProjectName(name); name == "" {
		if place.fetched { // what comes from two addresses is not one project
			return "", Refusals{{At: sources.files[0].shown, Text: "the file gives the project no name", Hint: "name it with -p"}}
		}
		folder, err := filepath.Abs(place.folder)
		if err != nil {
			return "", err
		}
		name = loader.NormalizeProjectName(filepath.Base(folder))
	}
	return objectName(name), nil
}

// nameIn is the name that a file gives its project, "" if it gives none.
func nameIn(text []byte) (string, error) {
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

// settingsOf are how the library reads a project, with its variables.
func settingsOf(place *place, options Options) (*project.ProjectOptions, error) {
	logrus.SetOutput(io.Discard) // what the library says of variables is told here with its lines
	registerRawFormat()
	files := options.variablesOf(place.folder)
	for _, file := range files {
		if notes := checkEnvFile(file, file, ""); len(notes) > 0 {
			return nil, Refusals(notes)
		}
	}
	settings, err := project.NewProjectOptions(
		place.paths(),
		project.WithWorkingDirectory(place.folder),
		project.WithEnv(options.Environ),
		project.WithEnvFiles(files...),
		project.WithDotEnv,
		project.WithName(options.Name),
		project.WithDefaultProfiles(options.Profiles...),
	)
	if err != nil {
		return nil, Refusals{{Text: oneLine(err)}}
	}
	return settings, nil
}

// objectName makes a name of Kubernetes out of one of Compose.
func objectName(name string) string {
	var out strings.Builder
	for _, r := range strings.ToLower(name) {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			out.WriteRune(r)
		} else if text := out.String(); text != "" && !strings.HasSuffix(text, "-") {
			out.WriteByte('-')
		}
	}
	text := out.String()
	if len(text) > 50 { // room for what is added to it
		text = text[:50]
	}
	return strings.Trim(text, "-")
}

package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"
)

// maxIsolatedLoads limits how many attributes loadErrors loads individually.
const maxIsolatedLoads = 500

// loadErrors returns all errors that compose-go finds in the project. The loader stops at the first
// error, so each attribute is loaded on its own, in a project whose other services are empty.
func (s *sources) loadErrors(ctx context.Context, settings *loadSettings, first error) error {
	if errors.Is(first, errExpansion) {
		return s.explain(first)
	}

	top := object{}
	services := object{}
	var files []object
	for _, file := range s.files {
		var all object
		if err := yaml.Unmarshal(file.text, &all); err != nil {
			return s.explain(first)
		}
		fileServices, _ := all["services"].(object)
		files = append(files, fileServices)
		for name := range fileServices {
			services[name] = object{"image": "none"}
		}
		delete(all, "services")
		delete(all, "include")
		maps.Copy(top, all)
	}
	top["name"] = "none"
	var found Refusals
	remaining := maxIsolatedLoads
	try := func(service, attribute string, value any, path ...string) {
		remaining--
		if remaining < 0 {
			return
		}
		isolated := object{"image": "none"}
		isolated[attribute] = value
		doc := maps.Clone(top)
		// The cost of a load grows with the number of services, so only the named ones are kept.
		text := fmt.Sprint(value)
		docServices := maps.Clone(services)
		maps.DeleteFunc(docServices, func(name string, _ any) bool { return !strings.Contains(text, name) && !strings.Contains(text, "$") })
		docServices[service] = isolated
		doc["services"] = docServices
		if err := s.load(ctx, settings, doc); err != nil {
			var notes Refusals
			if errors.As(s.explain(err), &notes) {
				at := s.at(append([]string{"services", service, attribute}, path...)...)
				if len(path) == 0 && notes[0].At != "" {
					at = notes[0].At
				}
				found = append(found, Note{At: at, Text: notes[0].Text, Hint: notes[0].Hint})
			}
		}
	}
	top["services"] = services
	if s.load(ctx, settings, top) != nil { // the error is outside the services, so every attribute would fail too
		return s.explain(first)
	}
	for _, fileServices := range files {
		for _, service := range sortedKeys(fileServices) {
			attributes, _ := fileServices[service].(object)
			for _, name := range sortedKeys(attributes) {
				items, isList := attributes[name].([]any)
				for i, item := range items {
					try(service, name, []any{item}, strconv.Itoa(i))
				}
				if !isList {
					try(service, name, attributes[name])
				}
			}
		}
	}
	var firstNotes Refusals
	if !errors.As(s.explain(first), &firstNotes) {
		return first
	}
	for _, note := range found {
		if strings.Contains(firstNotes[0].Text, note.Text) {
			return Refusals(sorted(found))
		}
	}
	return Refusals(sorted(append(found, firstNotes...)))
}

// load loads an in-memory project with compose-go and returns the error.
func (s *sources) load(ctx context.Context, settings *loadSettings, doc object) error {
	text, err := yaml.Marshal(doc)
	if err != nil {
		return err
	}
	path, err := filepath.Abs(s.files[0].path)
	if err != nil {
		return err
	}
	dir, err := filepath.Abs(s.dir)
	if err != nil {
		return err
	}
	p, err := loadModel(ctx, types.ConfigDetails{
		WorkingDir: dir, Environment: maps.Clone(settings.Environment), ConfigFiles: []types.ConfigFile{{Filename: path, Content: text}},
	}, func(o *loader.Options) { o.SetProjectName("none", true) })
	if err != nil {
		return err
	}

	if err := s.checkServiceEnvFiles(p); err != nil {
		return err
	}
	_, envErr := p.WithServicesEnvironmentResolved(false)
	_, labelErr := p.WithServicesLabelsResolved(false)
	return cmp.Or(envErr, labelErr)
}

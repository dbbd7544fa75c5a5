package compose

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"strconv"
	"strings"

	project "github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"
)

// maxPieces bounds how many attributes are read by themselves.
const maxPieces = 500

// faults finds all that the library refuses. It stops at the first fault, so each attribute is
// given to it alone, in a project whose other services are empty.
func (s *sources) faults(ctx context.Context, settings *project.ProjectOptions, first error) error {
	top, services := object{}, object{}
	var files []object
	for _, file := range s.files {
		var all object
		if err := yaml.Unmarshal(file.text, &all); err != nil {
			return s.explain(first)
		}
		own, _ := all["services"].(object)
		files = append(files, own)
		for name := range own {
			services[name] = object{"image": "none"}
		}
		delete(all, "services")
		delete(all, "include")
		maps.Copy(top, all)
	}
	top["name"] = "none"
	var found Refusals
	left := maxPieces
	try := func(service, attribute string, value any, path ...string) {
		if left--; left < 0 {
			return
		}
		one := object{"image": "none"}
		one[attribute] = value
		whole := maps.Clone(top)
		with := maps.Clone(services)
		with[service] = one
		whole["services"] = with
		if err := s.load(ctx, settings, whole); err != nil {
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
	if s.load(ctx, settings, top) != nil { // otherwise every attribute would be blamed for it
		return s.explain(first)
	}
	for _, own := range files {
		for _, service := range sortedKeys(own) {
			attributes, _ := own[service].(object)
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
	var known Refusals
	if !errors.As(s.explain(first), &known) {
		return first
	}
	for _, note := range found {
		if strings.Contains(known[0].Text, note.Text) {
			return Refusals(sorted(found))
		}
	}
	return Refusals(sorted(append(found, known...)))
}

// load gives the library a project that is in no file.
func (s *sources) load(ctx context.Context, settings *project.ProjectOptions, whole object) error {
	text, err := yaml.Marshal(whole)
	if err != nil {
		return err
	}
	path, err := filepath.Abs(s.files[0].path)
	if err != nil {
		return err
	}
	folder, err := filepath.Abs(s.folder)
	if err != nil {
		return err
	}
	_, err = loader.LoadWithContext(ctx, types.ConfigDetails{
		WorkingDir: folder, Environment: maps.Clone(settings.Environment), ConfigFiles: []types.ConfigFile{{Filename: path, Content: text}},
	}, func(o *loader.Options) { o.SetProjectName("none", true) })
	return err
}

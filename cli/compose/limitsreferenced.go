package compose

import (
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"
)

// checkReferencedFiles applies the limits to the included and extended files, and to the env files of
// included projects.
func (s *sources) checkReferencedFiles(variables types.Mapping) error {
	seen := map[string]bool{}
	for _, file := range s.files {
		if err := checkReferences(file.text, s.dir, variables, seen); err != nil {
			return err
		}
	}
	return nil
}

// checkReferences checks the files that text refers to, relative to dir.
func checkReferences(text []byte, dir string, variables types.Mapping, seen map[string]bool) error {
	var budget expansionBudget
	resolve := func(path string) string {
		path, _ = template.Substitute(path, budget.limit(variables.Resolve)) // the loader reports errors
		if filepath.IsAbs(path) {
			return path
		}
		return filepath.Join(dir, path)
	}
	check := func(path, base string, variables types.Mapping) error {
		if seen[path] {
			return nil
		}
		seen[path] = true

		text, err := readLimited(path, path, maxSourceBytes)
		if err != nil {
			return refusalsIn(err)
		}
		if err := checkSize(path, text); err != nil {
			return err
		}
		return checkReferences(text, base, variables, seen)
	}

	var refs references
	_ = yaml.Unmarshal(text, &refs) // the loader reports errors; use whatever was decoded
	for _, name := range sortedKeys(refs.Services) {
		var base struct{ File string }
		extends := refs.Services[name].Extends
		if extends.Decode(&base) != nil || base.File == "" {
			continue
		}
		path := resolve(base.File)
		if err := check(path, filepath.Dir(path), variables); err != nil {
			return err
		}
	}

	for _, node := range refs.Include {
		include := parseInclude(&node).resolved(resolve)
		own, err := include.variables(variables)
		if err != nil {
			return err
		}
		for _, path := range include.paths {
			if err := check(path, include.dir, own); err != nil {
				return err
			}
		}
	}
	return nil
}

// variables returns the variables of an included project, given those of the including one.
func (i include) variables(outer types.Mapping) (types.Mapping, error) {
	regular := slices.DeleteFunc(slices.Clone(i.envFiles), func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || !info.Mode().IsRegular()
	})
	own, err := readVariables(outer, regular)
	if err != nil {
		return nil, err
	}
	maps.Copy(own, outer)
	return own, nil
}

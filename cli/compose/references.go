package compose

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/cli/internal/textutil"
)

// maxReferenced limits how many included and extended files are indexed.
const maxReferenced = 100

// references holds the keys of a file that import keys from elsewhere.
type references struct {
	Include  []yaml.Node
	Services map[string]struct{ Extends yaml.Node }
}

// inherit extends lines, the index of one file, with the keys that the file imports through include
// and extends. It returns lines. The file's own keys take precedence over imported ones. dir is the
// base directory for the file's relative paths.
func (s *sources) inherit(lines map[string]string, text []byte, dir string) map[string]string {
	var refs references
	_ = yaml.Unmarshal(text, &refs) // the loader reports errors; use whatever was decoded
	for _, entry := range refs.Include {
		for _, path := range parseInclude(&entry).paths {
			copyLines(lines, s.indexReferenced(dir, path), "", "")
		}
	}
	done := map[string]bool{}
	var extend func(name string)
	extend = func(name string) {
		node := refs.Services[name].Extends
		if done[name] || node.Kind == 0 {
			return
		}
		done[name] = true
		var base struct{ File, Service string }
		_ = node.Decode(&base) // fails for the short form, which is just a service name
		base.Service = cmp.Or(base.Service, node.Value)
		from := lines
		if base.File != "" {
			from = s.indexReferenced(dir, base.File)
		} else {
			extend(base.Service)
		}
		copyLines(lines, from, "services/"+base.Service+"/", "services/"+name+"/")
	}
	for _, name := range sortedKeys(refs.Services) {
		extend(name)
	}
	return lines
}

// An include is an entry of the key include.
type include struct {
	paths    []string
	dir      string
	envFiles []string
}

// parseInclude reads an entry in short or long form.
func parseInclude(node *yaml.Node) include {
	var long struct {
		Path    yaml.Node
		Dir     string    `yaml:"project_directory"`
		EnvFile yaml.Node `yaml:"env_file"`
	}
	if node.Kind != yaml.MappingNode || node.Decode(&long) != nil {
		return include{paths: stringOrList(node)}
	}
	return include{paths: stringOrList(&long.Path), dir: long.Dir, envFiles: stringOrList(&long.EnvFile)}
}

func stringOrList(node *yaml.Node) (list []string) {
	if node.Decode(&list) != nil {
		return []string{node.Value}
	}
	return list
}

// resolved returns i with its defaults, and with resolve applied to each path.
func (i include) resolved(resolve func(path string) string) (out include) {
	for _, path := range i.paths {
		out.paths = append(out.paths, resolve(path))
	}
	for _, path := range i.envFiles {
		out.envFiles = append(out.envFiles, resolve(path))
	}

	out.dir = resolve(i.dir)
	if i.dir == "" && len(out.paths) > 0 {
		out.dir = filepath.Dir(out.paths[0])
	}
	if len(out.envFiles) == 0 {
		out.envFiles = []string{filepath.Join(out.dir, ".env")}
	}
	return out
}

// indexReferenced returns the index of an included or extended file, or nil if it cannot be read.
func (s *sources) indexReferenced(dir, path string) map[string]string {
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	if lines, seen := s.indexed[path]; seen || len(s.referenced) >= maxReferenced {
		return lines
	}
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > maxSourceBytes {
		return nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	text = textutil.Decode(text)
	if checkSize(path, text) != nil { // checkReferencedFiles reports it
		return nil
	}
	s.referenced = append(s.referenced, source{path: path, displayName: path, text: text})
	s.indexed[path] = s.index(path, text)
	return s.inherit(s.indexed[path], text, filepath.Dir(path))
}

// copyLines copies the entries of from that start with prefix into lines, replacing prefix with
// newPrefix. Existing entries are kept.
func copyLines(lines, from map[string]string, prefix, newPrefix string) {
	for _, path := range sortedKeys(from) {
		if rest, ok := strings.CutPrefix(path, prefix); ok && lines[newPrefix+rest] == "" {
			lines[newPrefix+rest] = from[path]
		}
	}
}

package compose

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"
)

// maxVisits bounds the walk through a file: an alias is walked wherever it is used.
const maxVisits = 200_000

// maxSource is the size of a Compose file that is read, in bytes.
const maxSource = 4 << 20

// sources know on which line each attribute of the files stands.
type sources struct {
	files  []source
	folder string            // from which their relative paths lead
	lines  map[string]string // by the attribute's path, like services/web/image: FILE:LINE
	left   int

	referenced []source                     // included and extended files
	indexed    map[string]map[string]string // their lines, by path
}

type source struct {
	path, shown string
	text        []byte
}

// readSources reads and indexes the files. A file that the library could not read as it is saved is
// replaced in p by a plain copy.
func readSources(p *place) (*sources, error) {
	s := &sources{folder: p.folder, lines: map[string]string{}, left: maxVisits, indexed: map[string]map[string]string{}}
	for i, file := range p.files {
		info, err := os.Stat(file.path)
		if err != nil {
			return nil, err
		}
		if info.Size() > maxSource {
			return nil, Refusals{{At: file.shown, Text: "the file is larger than 4 MB"}}
		}
		saved, err := os.ReadFile(file.path)
		if err != nil {
			return nil, err
		}
		if file.text, err = plainYAML(file.shown, saved); err != nil {
			return nil, err
		}
		if !bytes.Equal(file.text, saved) {
			if file.path, err = p.write(file.text); err != nil {
				return nil, err
			}
			p.files[i].path = file.path
		}
		s.files = append(s.files, file)
		maps.Copy(s.lines, s.inherit(s.index(file.shown, file.text), file.text, p.folder))
	}
	return s, nil
}

// index returns FILE:LINE for each key and list item of a file, up to its first syntax error.
func (s *sources) index(shown string, text []byte) map[string]string {
	lines := map[string]string{}
	documents, _ := parseYAML(text)
	for _, document := range documents {
		for _, node := range document.Content {
			s.walk(nil, node, func(path []string, line int) { lines[strings.Join(path, "/")] = lineAt(shown, line) })
		}
	}
	return lines
}

// walk calls add for everything below node. A scalar list item is added by index and as "=VALUE".
func (s *sources) walk(path []string, node *yaml.Node, add func(path []string, line int)) {
	if s.left--; s.left < 0 || len(path) > 20 {
		return
	}
	switch node.Kind {
	case yaml.AliasNode:
		s.walk(path, node.Alias, add)
	case yaml.MappingNode:
		for i := 0; i+1 < len(node.Content); i += 2 {
			key, value := node.Content[i], node.Content[i+1]
			switch {
			case key.Tag != "!!merge":
				at := append(slices.Clone(path), key.Value)
				add(at, key.Line)
				s.walk(at, value, add)
			case value.Kind == yaml.SequenceNode: // "<<" merges one mapping or a list of them
				for _, item := range value.Content {
					s.walk(path, item, add)
				}
			default:
				s.walk(path, value, add)
			}
		}
	case yaml.SequenceNode:
		for i, item := range node.Content {
			at := append(slices.Clone(path), strconv.Itoa(i))
			add(at, item.Line)
			if item.Kind == yaml.ScalarNode {
				add(append(slices.Clone(path), "="+item.Value), item.Line)
			}
			s.walk(at, item, add)
		}
	}
}

// at returns where an attribute stands, or else the nearest one above it.
func (s *sources) at(path ...string) string {
	for ; len(path) > 0; path = path[:len(path)-1] {
		if line, ok := s.lines[strings.Join(path, "/")]; ok {
			return line
		}
	}
	return s.files[0].shown
}

var attributes = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\b(?:services|volumes|networks|configs|secrets|jobs)\.[\w.-]+`)
})

// bracketed finds 'services[web].mem_limit', as the library writes some attributes.
var bracketed = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`'(\w+)\[([^]]+)\]([^']*)'`) })

var ofService = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\bservice "([^"]+)"`) })

var lineOf = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\bline (\d+)`) })

// explain adds to what the library says the line that it speaks of.
func (s *sources) explain(err error) error {
	var refused Refusals
	if errors.As(err, &refused) {
		return err
	}
	text := strings.TrimPrefix(oneLine(err), "decoding failed due to the following error(s): ")
	text = bracketed().ReplaceAllString(strings.TrimSuffix(text, ": invalid compose project"), "$1.$2$3:")
	for _, file := range s.files {
		if abs, err := filepath.Abs(file.path); err == nil {
			text = strings.ReplaceAll(text, abs, file.shown)
		}
	}
	at := ""
	if found := attributes().FindString(text); found != "" {
		at = s.longest(strings.Split(strings.Trim(found, "."), "."))
	} else if found := lineOf().FindStringSubmatch(text); found != nil {
		at = s.files[0].shown + ":" + found[1]
	} else if found := ofService().FindStringSubmatch(text); found != nil {
		at = s.at("services", found[1])
	}
	text = strings.TrimPrefix(strings.TrimPrefix(text, "validating "+s.files[0].shown+": "), "failed to parse "+s.files[0].shown+": ")
	if path, unknown := strings.CutSuffix(text, " false schema"); unknown {
		dot := strings.LastIndexByte(path, '.')
		return s.unknownKeys(path[:max(dot, 0)], path[dot+1:])
	}
	if found := additional().FindStringSubmatch(text); found != nil {
		return s.unknownKeys(found[1], strings.Split(found[2], "', '")...)
	}
	return Refusals{{At: at, Text: text}}
}

// additional matches the schema's error for unknown keys. The library has no type for it.
var additional = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^ ?(\S*) ?additional properties '(.+)' not allowed$`)
})

// unknownKeys refuses keys that the specification does not have below the dotted path parent.
func (s *sources) unknownKeys(parent string, keys ...string) Refusals {
	var notes []Note
	for _, key := range keys {
		path := joinKey(parent, key)
		notes = append(notes, Note{
			At: s.longest(strings.Split(path, ".")), Text: cmp.Or(parent, "a Compose file") + " has no attribute " + key, Hint: unknownKeyHint(path),
		})
	}
	return sorted(notes)
}

// longest finds the line of an attribute whose names may have dots in them.
func (s *sources) longest(words []string) string {
	best := ""
	for path, line := range s.lines {
		dotted := strings.Split(strings.ReplaceAll(path, "/", "."), ".")
		if len(dotted) <= len(words) && slices.Equal(dotted, words[:len(dotted)]) && len(path) > len(best) {
			best, _ = path, line
		}
	}
	return s.lines[best]
}

// cutLine takes FILE:LINE apart; the line is 0 where there is none.
func cutLine(at string) (file string, line int) {
	i := strings.LastIndexByte(at, ':')
	if i < 0 {
		return at, 0
	}
	line, err := strconv.Atoi(at[i+1:])
	if err != nil {
		return at, 0
	}
	return at[:i], line
}

func fileOf(at string) string {
	file, _ := cutLine(at)
	return file
}

// compareLines orders FILE:LINE by file, then by number.
func compareLines(a, b string) int {
	fileA, lineA := cutLine(a)
	fileB, lineB := cutLine(b)
	if fileA != fileB {
		return strings.Compare(fileA, fileB)
	}
	return lineA - lineB
}

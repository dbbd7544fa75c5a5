package compose

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"
)

// maxVisits limits the number of YAML nodes visited, because an alias is walked again at each use.
const maxVisits = 200_000

// sources maps each attribute of the Compose files to its file and line.
type sources struct {
	files      []source
	dir        string            // base directory for relative paths
	lines      map[string]string // attribute path, such as services/web/image, to FILE:LINE
	visitsLeft int

	referenced []source                     // included and extended files
	indexed    map[string]map[string]string // index of each referenced file, by path

	assignments map[assignment]bool // use sources.spellsOut
}

type source struct {
	path, displayName string
	text              []byte
}

// readSources reads and indexes the files. compose-go cannot read a file that is not UTF-8, so p is
// updated to point to a UTF-8 copy of such a file.
func readSources(p *projectFiles) (*sources, error) {
	s := &sources{dir: p.dir, lines: map[string]string{}, visitsLeft: maxVisits, indexed: map[string]map[string]string{}}
	for i, file := range p.files {
		raw, err := readLimited(file.path, file.displayName, maxSourceBytes)
		if err != nil {
			return nil, err
		}
		if file.text, err = plainYAML(file.displayName, raw); err != nil {
			return nil, err
		}
		if err := checkSize(file.displayName, file.text); err != nil {
			return nil, err
		}
		if !bytes.Equal(file.text, raw) {
			if file.path, err = p.write(file.text); err != nil {
				return nil, err
			}
			p.files[i].path = file.path
		}
		s.files = append(s.files, file)
		maps.Copy(s.lines, s.inherit(s.index(file.displayName, file.text), file.text, p.dir))
	}
	return s, nil
}

// index returns FILE:LINE for each key and list item of a file, up to its first syntax error.
func (s *sources) index(displayName string, text []byte) map[string]string {
	lines := map[string]string{}
	documents, _ := parseYAML(text)
	for _, document := range documents {
		for _, node := range document.Content {
			s.walk(nil, node, func(path []string, line int) { lines[strings.Join(path, "/")] = lineAt(displayName, line) })
		}
	}
	return lines
}

// walk calls add for every key and list item below node. A scalar list item is added both by index
// and as "=VALUE".
func (s *sources) walk(path []string, node *yaml.Node, add func(path []string, line int)) {
	s.visitsLeft--
	if s.visitsLeft < 0 || len(path) > 20 {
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

// at returns the file and line of an attribute, or of its nearest indexed ancestor.
func (s *sources) at(path ...string) string {
	for ; len(path) > 0; path = path[:len(path)-1] {
		if line, ok := s.lines[strings.Join(path, "/")]; ok {
			return line
		}
	}
	return s.files[0].displayName
}

var attributes = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\b(?:services|volumes|networks|configs|secrets|jobs)\.[\w.-]+`)
})

// bracketedPath matches compose-go's alternative attribute notation, as in
// 'services[web].mem_limit'.
var bracketedPath = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`'(\w+)\[([^]]+)\]([^']*)'`) })

var serviceInError = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\bservice "([^"]+)"`) })

var lineInError = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\bline (\d+)`) })

// explain converts a compose-go error to [Refusals] that point to the offending line.
func (s *sources) explain(err error) error {
	var refused Refusals
	if errors.As(err, &refused) {
		return err
	}
	text := strings.TrimPrefix(oneLine(err), "decoding failed due to the following error(s): ")
	text = bracketedPath().ReplaceAllString(strings.TrimSuffix(text, ": invalid compose project"), "$1.$2$3:")
	for _, file := range s.files {
		if abs, err := filepath.Abs(file.path); err == nil {
			text = strings.ReplaceAll(text, abs, file.displayName)
		}
	}
	at := ""
	if match := attributes().FindString(text); match != "" {
		at = s.longestMatch(strings.Split(strings.Trim(match, "."), "."))
	} else if match := lineInError().FindStringSubmatch(text); match != nil {
		at = s.files[0].displayName + ":" + match[1]
	} else if match := serviceInError().FindStringSubmatch(text); match != nil {
		at = s.at("services", match[1])
	}
	text = strings.TrimPrefix(strings.TrimPrefix(text, "validating "+s.files[0].displayName+": "), "failed to parse "+s.files[0].displayName+": ")
	if path, unknown := strings.CutSuffix(text, " false schema"); unknown {
		dot := strings.LastIndexByte(path, '.')
		return s.unknownKeys(path[:max(dot, 0)], path[dot+1:])
	}
	if match := unknownKeysError().FindStringSubmatch(text); match != nil {
		return s.unknownKeys(match[1], strings.Split(match[2], "', '")...)
	}
	return Refusals{{At: at, Text: text}}
}

// unknownKeysError matches the schema error for unknown keys. compose-go has no error type for it.
var unknownKeysError = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^ ?(\S*) ?additional properties '(.+)' not allowed$`)
})

// unknownKeys returns a refusal for each of keys, which the Compose specification does not define.
// parent is the dotted path of the mapping that contains them.
func (s *sources) unknownKeys(parent string, keys ...string) Refusals {
	var notes []Note
	for _, key := range keys {
		path := joinKey(parent, key)
		notes = append(notes, Note{
			At: s.longestMatch(strings.Split(path, ".")), Text: cmp.Or(parent, "a Compose file") + " has no attribute " + key, Hint: unknownKeyHint(path),
		})
	}
	return sorted(notes)
}

// longestMatch returns the line of the longest attribute path that is a prefix of words. Attribute
// names may themselves contain dots.
func (s *sources) longestMatch(words []string) string {
	best := ""
	for path, line := range s.lines {
		dotted := strings.Split(strings.ReplaceAll(path, "/", "."), ".")
		if len(dotted) <= len(words) && slices.Equal(dotted, words[:len(dotted)]) && len(path) > len(best) {
			best = path
			_ = line
		}
	}
	return s.lines[best]
}

// cutLine splits FILE:LINE. line is 0 if at has no line number.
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

package compose

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"
)

// Limits on the input of a project. compose-go has none, and a few lines can make it compute for
// minutes or exhaust the memory, so each file is checked before compose-go reads it.
const (
	maxSourceBytes  = 4 << 20 // of a Compose file
	maxValues       = 200_000 // in a Compose file; an alias counts at each use
	maxNesting      = 64      // of lists and mappings
	maxEnvFileBytes = 1 << 20
	// maxReferences limits the variables in one line. compose-go scans the rest of the line for each.
	maxReferences = 500
	// maxExpansion limits the values that variables insert, together with the services' env files.
	maxExpansion = 16 << 20
)

var errExpansion = fmt.Errorf("the variables expand to more than %d MiB", maxExpansion>>20)

// An expansionBudget counts the bytes that variables insert.
type expansionBudget struct{ used int }

func (b *expansionBudget) exceeded() bool { return b.used > maxExpansion }

// limit returns a lookup that counts its results, and returns empty ones once the budget is exceeded.
func (b *expansionBudget) limit(lookup func(string) (string, bool)) func(string) (string, bool) {
	return func(name string) (string, bool) {
		value, found := lookup(name)
		b.used += len(value)
		if b.exceeded() {
			return "", true
		}
		return value, found
	}
}

// parseEnv adds the variables of an env file to vars. They may refer to those of lookup, and then to
// those of vars.
func (b *expansionBudget) parseEnv(text []byte, name, format string, vars map[string]string, lookup func(string) (string, bool)) error {
	b.used += len(text)
	// The parser would look into vars itself, which could not be counted.
	counted := b.limit(func(variable string) (string, bool) {
		if value, found := lookup(variable); found {
			return value, true
		}
		value, found := vars[variable]
		return value, found
	})

	err := dotenv.ParseWithFormat(bytes.NewReader(text), name, vars, counted, format)
	if b.exceeded() {
		return Refusals{{At: name, Text: errExpansion.Error()}}
	}
	return err
}

// readLimited reads a file, which may be a pipe or a device, and refuses one above a limit.
func readLimited(path, displayName string, limit int) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	text, err := io.ReadAll(io.LimitReader(file, int64(limit)+1))
	if len(text) > limit {
		return nil, Refusals{{At: displayName, Text: fmt.Sprintf("the file is larger than %d MiB", limit>>20)}}
	}
	return text, err
}

// readLimitedEnv reads an env file. The error is [Refusals] if the file is over a limit.
func readLimitedEnv(path, displayName, format string) ([]byte, error) {
	text, err := readOnce(path, func() ([]byte, error) { return readLimited(path, displayName, maxEnvFileBytes) })
	if err != nil || format == "raw" {
		return text, err
	}
	if line := crowdedLine(string(text)); line > 0 {
		return nil, Refusals{{At: lineAt(displayName, line), Text: tooManyReferences}}
	}
	return text, nil
}

var tooManyReferences = fmt.Sprintf("the line has more than %d variables", maxReferences)

// crowdedLine returns the number of the first line with too many variables, or 0.
func crowdedLine(text string) int {
	number := 0
	for line := range strings.Lines(text) {
		number++
		if strings.Count(line, "${") > maxReferences {
			return number
		}
	}
	return 0
}

// checkSize returns [Refusals] if YAML text is over a limit. It ignores syntax errors.
func checkSize(displayName string, text []byte) error {
	if hasTooManyItems(text) {
		return Refusals{{At: displayName, Text: tooManyValues}}
	}

	documents, _ := parseYAML(text)
	var size yamlSize
	for _, document := range documents {
		if line, problem := size.add(document, 0); problem != "" {
			return Refusals{{At: lineAt(displayName, line), Text: problem}}
		}
	}
	return nil
}

// hasTooManyItems reports whether text is far over maxValues. The parser needs some 200 bytes for each
// value, so this is checked before it runs.
func hasTooManyItems(text []byte) bool {
	return bytes.Count(text, []byte(","))+bytes.Count(text, []byte("- ")) > 2*maxValues
}

var tooManyValues = fmt.Sprintf("the file has more than %d keys and values, counting each use of an alias", maxValues)

// yamlSize is the size of YAML nodes with their aliases expanded.
type yamlSize struct{ values, bytes int }

// add counts a node and its contents, and returns the first place that is over a limit.
func (s *yamlSize) add(node *yaml.Node, depth int) (line int, problem string) {
	line = node.Line
	if node.Kind == yaml.AliasNode {
		node = node.Alias
	}

	s.values++
	s.bytes += len(node.Value)
	switch {
	case depth > maxNesting:
		return line, fmt.Sprintf("the value is nested more than %d levels deep", maxNesting)
	case s.values > maxValues:
		return line, tooManyValues
	case s.bytes > maxExpansion:
		return line, fmt.Sprintf("the aliases expand to more than %d MiB", maxExpansion>>20)
	case crowdedLine(node.Value) > 0:
		return line, tooManyReferences
	}

	for _, child := range node.Content {
		if line, problem := s.add(child, depth+1); problem != "" {
			return line, problem
		}
	}
	return 0, ""
}

// refusalsIn returns err if it is [Refusals], and otherwise nil. The loader reports other errors.
func refusalsIn(err error) error {
	if _, ok := errors.AsType[Refusals](err); ok {
		return err
	}
	return nil
}

// checkServiceEnvFiles applies the limits to the env_file and label_file of all services. A file
// counts for each service that gets it.
func (s *sources) checkServiceEnvFiles(p *types.Project) error {
	var budget expansionBudget
	check := func(files []types.EnvFile, vars types.Mapping, lookup func(string) (string, bool)) error {
		for _, file := range files {
			if info, err := os.Stat(file.Path); err != nil || info.Mode()&os.ModeNamedPipe != 0 {
				continue // a pipe can be read only once
			}
			name := s.displayPath(file.Path)
			text, err := readLimitedEnv(file.Path, name, file.Format)
			if err == nil {
				err = budget.parseEnv(text, name, file.Format, vars, lookup)
			}
			if err := refusalsIn(err); err != nil {
				return err
			}
		}
		return nil
	}

	for _, name := range p.ServiceNames() {
		service := p.Services[name]
		var labelFiles []types.EnvFile
		for _, path := range service.LabelFiles {
			labelFiles = append(labelFiles, types.EnvFile{Path: path})
		}

		err := cmp.Or(
			check(service.EnvFiles, service.Environment.ToMapping(), p.Environment.Resolve),
			check(labelFiles, types.Mapping{}, types.Mapping{}.Resolve),
		)
		if err != nil {
			return err
		}
	}
	return nil
}

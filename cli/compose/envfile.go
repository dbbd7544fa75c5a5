package compose

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"
)

// registerRawFormat registers "format: raw" with compose-go, which does not implement it.
var registerRawFormat = sync.OnceFunc(func() { dotenv.RegisterFormat("raw", parseRaw) })

// parseRaw reads an env_file as "docker run --env-file" does. A value is the rest of its line,
// including quotes and dollar signs. A name without a value takes its value from lookup.
func parseRaw(r io.Reader, filename string, vars map[string]string, lookup func(string) (string, bool)) error {
	scanner := bufio.NewScanner(r)
	scanner.Buffer(nil, maxSourceBytes)
	for number := 1; scanner.Scan(); number++ {
		line := strings.TrimLeft(scanner.Text(), "\ufeff \t")
		if line == "" || line[0] == '#' {
			continue
		}
		name, value, set := strings.Cut(line, "=")
		if name == "" || strings.ContainsAny(name, " \t") {
			return fmt.Errorf("read %s: line %d: %q is not a variable name", filename, number, name)
		}
		if !set {
			value, set = lookup(name)
		}
		if set {
			vars[name] = value
		}
	}
	return scanner.Err()
}

// readVariables returns the variables of a project's env files. They may refer to those of outer.
func readVariables(outer types.Mapping, files []string) (types.Mapping, error) {
	logrus.SetOutput(io.Discard) // warnUnset reports unset variables, with line numbers

	var budget expansionBudget
	vars := types.Mapping{}
	for _, file := range files {
		text, err := readLimitedEnv(file, file, "")
		if err == nil {
			err = budget.parseEnv(text, file, "", vars, outer.Resolve)
		}

		switch {
		case errors.Is(err, fs.ErrNotExist):
			absolute, _ := filepath.Abs(file) // it fails only without a working directory
			return nil, Refusals{{Text: "couldn't find env file: " + absolute}}
		case refusalsIn(err) != nil:
			return nil, err
		case err != nil:
			return nil, Refusals{{Text: oneLine(err)}}
		}
	}
	return vars, nil
}

var envFileError = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\bline (\d+): (.*)`) })

// checkEnvFile returns the encoding and syntax errors in an env file. Unreadable files are left for
// the loader to report.
func checkEnvFile(path, displayName, format string) []Note {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // a pipe can be read only once
		return nil
	}
	text, err := readLimitedEnv(path, displayName, format)
	if err != nil {
		notes, _ := errors.AsType[Refusals](err)
		return notes
	}
	if notes := checkNUL(displayName, text); notes != nil {
		return notes
	}
	vars := map[string]string{}
	if err := dotenv.ParseWithFormat(bytes.NewReader(text), displayName, vars, func(string) (string, bool) { return "x", true }, format); err != nil {
		if found := envFileError().FindStringSubmatch(oneLine(err)); found != nil {
			return []Note{{At: displayName + ":" + found[1], Text: found[2]}}
		}
		return nil
	}
	valid := true
	for _, value := range vars {
		valid = valid && utf8.ValidString(value)
	}
	var notes []Note
	for i, line := range bytes.Split(text, []byte("\n")) {
		if !valid && hasContent(line) && !utf8.Valid(line) {
			notes = append(notes, Note{At: lineAt(displayName, i+1), Text: notUTF8, Hint: saveAsUTF8})
		}
	}
	return notes
}

// checkEnvFiles checks the env_file and label_file of every service.
func (s *sources) checkEnvFiles(p *types.Project) []Note {
	var notes []Note
	checked := map[types.EnvFile]bool{}
	check := func(file types.EnvFile) {
		if !checked[file] {
			checked[file] = true
			notes = append(notes, checkEnvFile(file.Path, s.displayPath(file.Path), file.Format)...)
		}
	}
	for _, service := range p.Services {
		for _, file := range service.EnvFiles {
			check(file)
		}
		for _, path := range service.LabelFiles {
			check(types.EnvFile{Path: path})
		}
	}
	return sorted(notes)
}

// loadProject loads the project. Each error includes the file and line that caused it.
func (s *sources) loadProject(ctx context.Context, env *projectEnv) (*types.Project, error) {
	settings := env.settings
	loaded, loadErr := env.load(ctx)
	checked := loaded
	if refusalsIn(loadErr) != nil {
		return nil, loadErr
	}
	if loadErr != nil {
		for _, file := range append(s.files[:len(s.files):len(s.files)], s.referenced...) {
			if err := CheckSyntax(file.displayName, file.text); err != nil {
				return nil, err
			}
		}
		checked, _ = loadWith(ctx, settings) // loadErrors reports the error
	}
	if checked != nil {
		if notes := s.checkEnvFiles(checked); len(notes) > 0 {
			return nil, Refusals(notes)
		}
	}
	if loadErr != nil {
		return nil, s.loadErrors(ctx, settings, loadErr)
	}
	return loaded, nil
}

// checkEnvironment refuses names with a non-breaking space, and values from the shell that are not valid
// UTF-8.
func (p *pod) checkEnvironment(s types.ServiceConfig) {
	for name, value := range s.Environment {
		if strings.ContainsFunc(name, isOddSpace) {
			p.c.refuse(p.at(s, "environment", name), "delete that character", "the name %+q has a non-breaking space or a similar character", name)
		}
		if value != nil && !utf8.ValidString(*value) {
			p.c.refuse(p.at(s, "environment", name), "", "the value of %s is not valid UTF-8", name)
		}
	}
}

// unsetEnvAnnotation is the prefix of an annotation key that ends with a container's name. The
// value is a space-separated list of the variables that the container must not inherit from its
// image.
const unsetEnvAnnotation = "compose.skein.dev/unset-env."

// unsetEnvironment annotates the Pod to unset the variables that the file lists without a value and
// that the shell does not set.
func (p *pod) unsetEnvironment(s types.ServiceConfig) {
	var names []string
	for _, name := range sortedKeys(s.Environment) {
		if s.Environment[name] == nil {
			names = append(names, name)
		}
	}
	put(p.annotations, unsetEnvAnnotation+objectName(s.Name), strings.Join(names, " "))
}

package compose

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode"

	project "github.com/compose-spec/compose-go/v2/cli"
)

// variable finds $$, which is a dollar, and variables without a default.
var variable = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\$\$|\\\$|\$(?:([A-Za-z_][A-Za-z0-9_]*)|\{([A-Za-z_][A-Za-z0-9_]*)\})`)
})

// An unset variable is replaced by nothing.
type unset struct {
	line int
	name string
	text string // as it is written: $pot, or ${TAG}
	word bool   // it stands in the middle of a word, as in pa$word
}

// unsetIn lists the variables in a text that are not known. Of a file of variables, values in
// single quotes are literal, and each line adds to what is known.
func unsetIn(text string, ofVariables bool, known func(string) bool) []unset { //nolint:revive // two kinds of files
	var out []unset
	own := map[string]bool{}
	number := 0
	for line := range strings.Lines(text) {
		number++
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") {
			continue
		}
		if i := strings.Index(line, " #"); i >= 0 {
			line = line[:i]
		}
		if ofVariables {
			name, value, _ := strings.Cut(strings.TrimPrefix(line, "export "), "=")
			line = strings.TrimSpace(value)
			own[strings.TrimSpace(name)] = true
			if strings.HasPrefix(line, "'") {
				continue
			}
		}
		if !ofVariables { // there a backslash is one
			line = strings.ReplaceAll(line, `\$`, ` $`)
		}
		for _, at := range variable().FindAllStringIndex(line, -1) {
			found := variable().FindStringSubmatch(line[at[0]:at[1]])
			name := found[1] + found[2]
			if name != "" && !known(name) && !own[name] {
				inWord := found[1] != "" && at[0] > 0 && (unicode.IsLetter(rune(line[at[0]-1])) || unicode.IsDigit(rune(line[at[0]-1])))
				out = append(out, unset{line: number, name: name, text: found[0], word: inWord})
			}
		}
	}
	return out
}

// tellUnset warns of variables that are not set and have no default, wherever they stand.
func (c *converter) tellUnset(settings *project.ProjectOptions) {
	known := func(name string) bool {
		_, ok := settings.Environment.Resolve(name)
		return ok
	}
	for _, file := range c.sources.files {
		for _, u := range unsetIn(string(file.text), false, known) {
			if u.word {
				c.warn(fmt.Sprintf("%s:%d", file.shown, u.line), "%s is taken for a variable, which is not set: it is cut out of the value; write $%s", u.text, u.text)
				continue
			}
			c.warn(fmt.Sprintf("%s:%d", file.shown, u.line), "the variable %s is not set, and becomes empty", u.name)
		}
	}
	seen := map[string]bool{}
	read := func(path string, known func(string) bool) {
		text, err := os.ReadFile(path)
		if err != nil || seen[path] {
			return // the library tells of files that it needs
		}
		seen[path] = true
		for _, u := range unsetIn(string(text), true, known) {
			c.warn(fmt.Sprintf("%s:%d", c.sources.shown(path), u.line), "%s is taken for a variable, which is not set: it is cut out of the value; write $%s, or the value in single quotes", u.text, u.text)
		}
	}
	for _, path := range settings.EnvFiles {
		read(path, known)
	}
	for _, service := range c.project.Services {
		for i, file := range service.EnvFiles {
			if c.keepsOut(file.Path, c.sources.at("services", service.Name, "env_file", strconv.Itoa(i))) || file.Format == "raw" {
				continue
			}
			read(file.Path, func(name string) bool {
				_, ok := service.Environment[name]
				return ok || known(name)
			})
		}
	}
}

// shown returns a path as the user would type it: relative if the Compose file's path is.
func (s *sources) shown(path string) string {
	root, err := filepath.Abs(s.folder)
	if err != nil {
		return path
	}
	if inside, err := filepath.Rel(root, path); err == nil && !strings.HasPrefix(inside, "..") {
		return filepath.Join(s.folder, inside)
	}
	return path
}

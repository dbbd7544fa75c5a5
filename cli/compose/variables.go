package compose

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode"
)

// variable matches escaped dollar signs and references to variables without a default.
var variable = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`\$\$|\\\$|\$(?:([A-Za-z_][A-Za-z0-9_]*)|\{([A-Za-z_][A-Za-z0-9_]*)\})`)
})

// unsetVariable is a reference to a variable that is not set, which expands to an empty string.
type unsetVariable struct {
	line    int
	name    string
	text    string // as written, such as $pot or ${TAG}
	midWord bool   // in the middle of a word, as in pa$word
}

// findUnset returns the references in text to variables that are not set. In an env file,
// single-quoted values are literal, and each line defines a variable.
func findUnset(text string, isEnvFile bool, isSet func(string) bool) []unsetVariable {
	var out []unsetVariable
	defined := map[string]bool{}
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
		if isEnvFile {
			name, value, _ := strings.Cut(strings.TrimPrefix(line, "export "), "=")
			line = strings.TrimSpace(value)
			defined[strings.TrimSpace(name)] = true
			if strings.HasPrefix(line, "'") {
				continue
			}
		}
		if !isEnvFile { // in YAML, a backslash does not escape $
			line = strings.ReplaceAll(line, `\$`, ` $`)
		}
		for _, at := range variable().FindAllStringIndex(line, -1) {
			match := variable().FindStringSubmatch(line[at[0]:at[1]])
			name := match[1] + match[2]
			if name != "" && !isSet(name) && !defined[name] {
				inWord := match[1] != "" && at[0] > 0 && (unicode.IsLetter(rune(line[at[0]-1])) || unicode.IsDigit(rune(line[at[0]-1])))
				out = append(out, unsetVariable{line: number, name: name, text: match[0], midWord: inWord})
			}
		}
	}
	return out
}

// warnUnset warns about every reference to a variable that is not set and has no default. It
// also adds the other warnings about env files.
func (c *converter) warnUnset(settings *loadSettings) {
	isSet := func(name string) bool {
		_, ok := settings.Environment.Resolve(name)
		return ok
	}
	for _, file := range c.sources.files {
		for _, u := range findUnset(string(file.text), false, isSet) {
			if u.midWord {
				c.warn(fmt.Sprintf("%s:%d", file.displayName, u.line), "%s is treated as an unset variable and removed from the value; to keep the text, write $%s", u.text, u.text)
				continue
			}
			c.warn(fmt.Sprintf("%s:%d", file.displayName, u.line), "the variable %s is not set; using an empty string", u.name)
		}
	}
	seen := map[string]bool{}
	read := func(path, format string, isSet func(string) bool) {
		text, err := readLimitedEnv(path, path, format)
		if err != nil || seen[path] {
			return // compose-go reports missing required files
		}
		seen[path] = true
		c.out.Warnings = append(c.out.Warnings, envFileWarnings(c.sources.displayPath(path), string(text), format)...)
		if format == "raw" {
			return
		}
		for _, u := range findUnset(string(text), true, isSet) {
			c.warn(fmt.Sprintf("%s:%d", c.sources.displayPath(path), u.line), "%s is treated as an unset variable and removed from the value; to keep the text, "+
				"write $%s or put the value in single quotes", u.text, u.text)
		}
	}
	for _, path := range settings.EnvFiles {
		read(path, "", isSet)
	}
	for _, service := range c.project.Services {
		for i, file := range service.EnvFiles {
			if c.refuseIfFetched(file.Path, c.sources.at("services", service.Name, "env_file", strconv.Itoa(i))) {
				continue
			}
			read(file.Path, file.Format, func(name string) bool {
				_, ok := service.Environment[name]
				return ok || isSet(name)
			})
		}
	}
}

// displayPath returns a path as the user would type it: relative if the Compose file's path is
// relative.
func (s *sources) displayPath(path string) string {
	root, err := filepath.Abs(s.dir)
	if err != nil {
		return path
	}
	if rel, err := filepath.Rel(root, path); err == nil && !strings.HasPrefix(rel, "..") {
		return filepath.Join(s.dir, rel)
	}
	return path
}

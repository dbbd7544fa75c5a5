package compose

import (
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/cli/internal/textutil"
)

// This file warns about text that Docker Compose accepts, but that rarely does what it appears to.

// warnOddSpaces warns about characters that look like a space but do not separate the words of a
// command. They usually come from a web page.
func (p *pod) warnOddSpaces(s types.ServiceConfig) {
	check := func(words []string, path ...string) {
		text := strings.Join(words, " ")
		if i := strings.IndexFunc(text, isOddSpace); i >= 0 {
			r, _ := utf8.DecodeRuneInString(text[i:])
			p.c.warn(p.at(s, path...), "%s contains a non-breaking space or a similar character (%U), which does not separate words; replace it with an ordinary space", path[0], r)
		}
	}
	check(s.Command, "command")
	check(s.Entrypoint, "entrypoint")
	if s.HealthCheck != nil {
		check(s.HealthCheck.Test, "healthcheck", "test")
	}
	for _, hook := range s.PostStart {
		check(hook.Command, "post_start")
	}
	for _, hook := range s.PreStop {
		check(hook.Command, "pre_stop")
	}

	// The program would write beside its volume, and lose the data at the next restart.
	for i, v := range s.Volumes {
		if strings.TrimRightFunc(v.Target, isOddSpace) != v.Target {
			p.c.refuse(p.at(s, "volumes", strconv.Itoa(i)), "delete that character", "the mount's target %+q ends with a non-breaking space or a similar character", v.Target)
		}
	}
}

func isOddSpace(r rune) bool { return r != ' ' && unicode.Is(unicode.Zs, r) || r == '\u200b' }

// definitions holds the last definition of each variable in one list or env file.
type definitions map[string]struct{ at, value string }

// add records a definition, and returns a warning if it replaces a different value.
func (d definitions) add(at, name, value string) []Note {
	earlier, repeated := d[name]
	d[name] = struct{ at, value string }{at, value}
	if !repeated || earlier.value == value {
		return nil
	}
	return []Note{{At: at, Text: "the variable " + name + " is listed twice; this value replaces the one at " + earlier.at}}
}

// repeatedVariables returns a warning for each variable that a service's environment list sets
// twice. The loader keeps only the last value, so the lists are read from the files.
func repeatedVariables(file source) []Note {
	var top struct {
		Services map[string]struct{ Environment yaml.Node }
	}
	_ = yaml.Unmarshal(file.text, &top) // the loader reports errors
	var notes []Note
	for _, service := range top.Services {
		list := &service.Environment
		seen := definitions{}
		if list.Kind == yaml.AliasNode {
			list = list.Alias
		}
		if list.Kind != yaml.SequenceNode {
			continue
		}
		for _, item := range list.Content {
			name, value, _ := strings.Cut(item.Value, "=")
			if item.Kind == yaml.ScalarNode {
				notes = append(notes, seen.add(lineAt(file.displayName, item.Line), name, value)...)
			}
		}
	}
	return notes
}

// envFileWarnings returns the warnings about the lines of an env file.
func envFileWarnings(displayName, text, format string) []Note {
	if line := textutil.LineWithLoneCR(text); line > 0 {
		return []Note{{At: lineAt(displayName, line), Text: textutil.LoneCRWarning}}
	}
	var notes []Note
	seen := definitions{}
	openQuote := ""
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if openQuote != "" { // inside a value that spans lines
			if strings.Contains(strings.ReplaceAll(line, `\`+openQuote, ""), openQuote) {
				openQuote = ""
			}
			continue
		}
		name, value, ok := strings.Cut(strings.TrimPrefix(line, "export "), "=")
		if !ok || strings.HasPrefix(line, "#") {
			continue
		}
		name, value = strings.TrimSpace(name), strings.TrimSpace(value)
		if format != "raw" && value != "" && strings.Contains(`"'`, value[:1]) && !strings.Contains(strings.ReplaceAll(value[1:], `\`+value[:1], ""), value[:1]) {
			openQuote = value[:1]
		}
		extends := format != "raw" && (strings.Contains(value, "$"+name) || strings.Contains(value, "${"+name))
		found := seen.add(lineAt(displayName, i+1), name, value)
		if !extends {
			notes = append(notes, found...)
		}
	}
	return notes
}

// warnRepeatedVariables warns about the environment lists of all Compose files.
func (c *converter) warnRepeatedVariables() {
	for _, file := range slices.Concat(c.sources.files, c.sources.referenced) {
		c.out.Warnings = append(c.out.Warnings, repeatedVariables(file)...)
	}
}

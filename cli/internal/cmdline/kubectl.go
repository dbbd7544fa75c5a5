package cmdline

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// compatFlag describes a kubectl or Docker flag that skein does not define, either because its
// behavior is always enabled or because skein's flag has another name.
type compatFlag struct {
	ignored    bool              // takes a value, which is ignored
	accepted   []string          // values that have no effect; the first is used if none is given
	translated map[string]string // values that translate to another flag
	takesValue bool              // the value may be the next word
	reason     string            // why other values are rejected
	hint       string
}

var compatFlags = map[string]compatFlag{
	"skein apply --field-manager":   {ignored: true}, // the token identifies who changed a field
	"skein get --chunk-size":        {ignored: true}, // lists are not paginated
	"skein logs --max-log-requests": {ignored: true}, // one request reads all Pods
	"skein logs --ignore-errors":    {accepted: []string{"true", "false"}, reason: "expected true or false"},
	"skein logs --all-pods":         {accepted: []string{"", "false"}, translated: map[string]string{"": "--prefix=true", "true": "--prefix=true"}, reason: "expected true or false"},
	"skein apply --server-side":     {accepted: []string{"true"}, reason: "the server always merges changes and tracks who set each field"},
	"skein apply --validate":        {accepted: []string{"true", "strict"}, reason: "unknown fields are always rejected"},
	"skein apply --wait":            {accepted: []string{"true"}, translated: map[string]string{"false": "--no-wait=true"}, reason: "expected true or false"},
	"skein apply --force-conflicts": {
		accepted: []string{"", "false"}, translated: map[string]string{"": "--force=true", "true": "--force=true"}, reason: "expected true or false",
	},
	"skein apply --record": {
		accepted: []string{"", "false"}, reason: "the command is not recorded in the history",
		hint: "record the cause yourself: skein annotate deploy/NAME kubernetes.io/change-cause=TEXT --overwrite",
	},
	"skein ps --format": {
		accepted: []string{"table"}, translated: map[string]string{"json": "--output=json"}, takesValue: true, reason: "Docker templates are not supported", hint: "use -o custom-columns=NAME:.metadata.name or -o jsonpath=…",
	},
	"skein delete --dry-run": {
		accepted: []string{"", "false", "none"}, reason: "delete does not support dry runs", hint: "to preview the objects: skein get, with the same names or selector",
	},
}

// setContextNamespace returns NAME if words are "config set-context --current --namespace=NAME",
// and "" otherwise.
func setContextNamespace(words []string) string {
	if len(words) < 3 || words[0] != "config" || words[1] != "set-context" || !slices.Contains(words, "--current") {
		return ""
	}
	for i, word := range words {
		if name, ok := strings.CutPrefix(word, "--namespace="); ok {
			return name
		}
		if word == "--namespace" && i+1 < len(words) {
			return words[i+1]
		}
	}
	return ""
}

// hasFileFlag reports whether the words after "create" are kubectl's "create -f FILE" form.
func hasFileFlag(words []string) bool {
	if end := slices.Index(words, "--"); end >= 0 {
		words = words[:end]
	}
	return len(words) > 0 && strings.HasPrefix(words[0], "-") && slices.ContainsFunc(words, func(word string) bool {
		return strings.HasPrefix(word, "-f") || word == "-Rf" || strings.HasPrefix(word, "--filename")
	})
}

// takeVerbosity consumes kubectl's verbosity flag in any of the forms -v=6, -v6, --v=6 and -v 6. It
// reports whether word was such a flag. The level is ignored, because the CLI does not log.
func (p *parser) takeVerbosity(word string) bool {
	if _, defined := p.local["v"]; defined {
		return false
	}
	level, ok := strings.CutPrefix(word, "--v")
	if !ok {
		level, ok = strings.CutPrefix(word, "-v")
	}
	if !ok {
		return false
	}
	if level == "" && len(p.remaining) > 0 && isLevel(p.remaining[0]) {
		p.remaining = p.remaining[1:]
		return true
	}
	return isLevel(strings.TrimPrefix(level, "="))
}

func isLevel(text string) bool {
	return len(text) > 0 && len(text) < 3 && strings.Trim(text, "0123456789") == ""
}

// takeCompatFlag consumes a compatibility flag that the command does not define. It reports whether
// name is such a flag.
func (p *parser) takeCompatFlag(name, value string, hasValue bool) (bool, error) {
	compat, ok := compatFlags[p.inv.Name()+" --"+name]
	if _, defined := p.local[name]; !ok || defined {
		return false, nil
	}
	switch {
	case hasValue:
	case compat.ignored && len(p.remaining) > 0:
		p.remaining = p.remaining[1:]
	case compat.ignored:
	case compat.takesValue && len(p.remaining) > 0:
		value = p.remaining[0]
		p.remaining = p.remaining[1:]
	default:
		value = compat.accepted[0]
	}
	if compat.ignored {
		return true, nil
	}
	if flag := compat.translated[value]; flag != "" {
		p.inv.flags = append(p.inv.flags, flag)
		return true, nil
	}
	if value != "" && slices.Contains(compat.accepted, value) {
		return true, nil
	}
	return true, clierr.Usage(cmp.Or(compat.hint, "omit the flag"), "--%s=%s: %s", name, cmp.Or(value, "true"), compat.reason)
}

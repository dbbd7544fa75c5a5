package cmdline

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// A habit is a flag that scripts pass to kubectl and that skein has no use for, as it does
// just that anyway, or has under another name.
type habit struct {
	any    bool              // takes a value, and any will do
	does   []string          // values that ask for what is done anyway; the first is that of the flag alone
	is     map[string]string // values that another flag stands for
	takes  bool              // the value may be the next word
	refuse string            // why other values are refused
	hint   string
}

var habits = map[string]habit{
	"skein apply --field-manager":   {any: true}, // who changed what is known by their token
	"skein get --chunk-size":        {any: true}, // a list comes whole
	"skein logs --max-log-requests": {any: true}, // all Pods are read by one request
	"skein logs --ignore-errors":    {does: []string{"true", "false"}, refuse: "want true or false"},
	"skein logs --all-pods":         {does: []string{"", "false"}, is: map[string]string{"": "--prefix=true", "true": "--prefix=true"}, refuse: "want true or false"},
	"skein apply --server-side":     {does: []string{"true"}, refuse: "the cluster merges, and remembers who set which field"},
	"skein apply --validate":        {does: []string{"true", "strict"}, refuse: "a field that is not known is always refused"},
	"skein apply --wait":            {does: []string{"true"}, is: map[string]string{"false": "--no-wait=true"}, refuse: "want true or false"},
	"skein apply --force-conflicts": {
		does: []string{"", "false"}, is: map[string]string{"": "--force=true", "true": "--force=true"}, refuse: "want true or false",
	},
	"skein apply --record": {
		does: []string{"", "false"}, refuse: "the command is not noted in the history",
		hint: "say why yourself: skein annotate deploy/NAME kubernetes.io/change-cause=TEXT --overwrite",
	},
	"skein ps --format": {
		does: []string{"table"}, is: map[string]string{"json": "--output=json"}, takes: true, refuse: "templates are those of kubectl", hint: "-o custom-columns=NAME:.metadata.name, or -o jsonpath=…",
	},
	"skein delete --cascade": {
		does: []string{"background", "foreground", "true"}, refuse: "what an object has made is always deleted with it",
		hint: "without the flag its Pods are deleted, too; one that is neither exclusive nor of a Job stays if it has lost a label of the selector: \"skein label pod POD KEY-\"",
	},
	"skein delete --dry-run": {
		does: []string{"", "false", "none"}, refuse: "delete cannot only look", hint: "see what there is: skein get, with the same names or selector",
	},
}

// namespaceOfContext is NAME of "config set-context --current --namespace=NAME", "" of other words.
func namespaceOfContext(words []string) string {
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

// namesFiles tells whether the words behind "create" are those of kubectl's "create -f FILE".
func namesFiles(words []string) bool {
	if end := slices.Index(words, "--"); end >= 0 {
		words = words[:end]
	}
	return len(words) > 0 && strings.HasPrefix(words[0], "-") && slices.ContainsFunc(words, func(word string) bool {
		return strings.HasPrefix(word, "-f") || word == "-Rf" || strings.HasPrefix(word, "--filename")
	})
}

// verbosity tells whether a word is kubectl's -v=6, -v6 or --v=6, or -v before a number. skein has
// no log of its own to write more to.
func (p *parser) verbosity(word string) bool {
	if _, ours := p.local["v"]; ours {
		return false
	}
	level, ok := strings.CutPrefix(word, "--v")
	if !ok {
		level, ok = strings.CutPrefix(word, "-v")
	}
	if !ok {
		return false
	}
	if level == "" && len(p.left) > 0 && isLevel(p.left[0]) {
		p.left = p.left[1:]
		return true
	}
	return isLevel(strings.TrimPrefix(level, "="))
}

func isLevel(text string) bool {
	return len(text) > 0 && len(text) < 3 && strings.Trim(text, "0123456789") == ""
}

// habitual takes a flag of kubectl's that a verb here does not define. It reports whether
// it was one.
func (p *parser) habitual(name, value string, given bool) (bool, error) {
	known, ok := habits[p.inv.Name()+" --"+name]
	if _, ours := p.local[name]; !ok || ours {
		return false, nil
	}
	switch {
	case given:
	case known.any && len(p.left) > 0:
		p.left = p.left[1:]
	case known.any:
	case known.takes && len(p.left) > 0:
		value, p.left = p.left[0], p.left[1:]
	default:
		value = known.does[0]
	}
	if known.any {
		return true, nil
	}
	if flag := known.is[value]; flag != "" {
		p.inv.flags = append(p.inv.flags, flag)
		return true, nil
	}
	if value != "" && slices.Contains(known.does, value) {
		return true, nil
	}
	return true, clierr.Usage(cmp.Or(known.hint, "leave it out"), "--%s=%s: %s", name, cmp.Or(value, "true"), known.refuse)
}

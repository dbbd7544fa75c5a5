package cmdline

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/textutil"
)

// withTarget adds the namespace or project of a rejected command line to the commands in its hint.
// Otherwise, the hint for "skein compose down -p staging" would delete the directory's default project.
func (p *parser) withTarget(hint string) string {
	if strings.Contains(hint, "skein ctx") { // -n would change the context
		return hint
	}
	p.takeRemainingGlobals()

	publishesPorts := strings.Contains(hint, `"skein run`) // with -p
	command := "skein "
	for _, word := range slices.Concat(p.inv.Globals, p.inv.flags) {
		switch name, value, _ := strings.Cut(word, "="); {
		case name == "--namespace":
			command += "-n " + textutil.ShellQuote(value) + " "
		case name == "--project-name" && !publishesPorts:
			command += "-p " + textutil.ShellQuote(value) + " "
		}
	}
	return strings.NewReplacer(`"skein `, `"`+command, "&& skein ", "&& "+command, "| skein ", "| "+command).Replace(hint)
}

// takeRemainingGlobals records the global flags with values that follow an unknown command or flag.
func (p *parser) takeRemainingGlobals() {
	for len(p.remaining) > 0 && p.remaining[0] != "--" {
		word := p.remaining[0]
		p.remaining = p.remaining[1:]

		name, value := splitFlag(word)
		flag := p.globals[name]
		if flag == nil || !TakesValue(flag) {
			continue
		}
		_ = p.add(flag, word, value, value != "") // the line already has an error
	}
}

// splitFlag splits --name=VALUE, -n=VALUE or -nVALUE. The name is empty if word is not a flag.
func splitFlag(word string) (name, value string) {
	if long, ok := strings.CutPrefix(word, "--"); ok {
		name, value, _ = strings.Cut(long, "=")
		return name, value
	}
	if len(word) < 2 || word[0] != '-' {
		return "", ""
	}
	return word[1:2], strings.TrimPrefix(word[2:], "=")
}

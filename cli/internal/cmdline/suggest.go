package cmdline

import (
	"cmp"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
)

// meant is what a person probably wants who typed a word that a verb does not have,
// "" if nobody can tell. next follows it, further is where the word is a verb, near is the nearest that the verb has.
func meant(verb, word, next, further, near string) string {
	k := resource.LookupKind(word)
	switch other := cmp.Or(aliases[verb+" "+word+" "+next], aliases[verb+" "+word]); {
	case other != "":
		return other
	case verb == "skein" && len(k.Names) > 1:
		return "skein get " + k.Names[1]
	case further != "":
		return further
	case near != "":
		return verb + " " + near
	}
	return aliases[verb] // a noun between them was left out
}

// below finds the commands of this very name further down: "skein volume undelete" of undelete.
// It is "" if there is none, or if there are more than two.
func below(verb, word string, commands []*cli.Command) string {
	var found []string
	for _, c := range commands {
		cmdutil.WalkCommands(c.Subcommands, func(sub *cli.Command) {
			if sub.HasName(word) && !sub.Hidden && !c.Hidden {
				found = append(found, verb+" "+c.Name+" "+sub.Name)
			}
		})
	}
	if len(found) > 2 {
		return ""
	}
	return strings.Join(found, `" or "`)
}

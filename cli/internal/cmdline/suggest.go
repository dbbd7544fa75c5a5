package cmdline

import (
	"cmp"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
)

// suggestCommand returns the command that the user probably meant by an unknown word under parent,
// or "" if there is no good guess. next is the word that follows. nested is a command with that
// name further down in the command tree, and near is the subcommand of parent with the most similar
// name.
func suggestCommand(parent, word, next, nested, near string) string {
	k := resource.LookupKind(word)
	switch other := cmp.Or(aliases[parent+" "+word+" "+next], aliases[parent+" "+word]); {
	case other != "":
		return other
	case parent == "skein" && len(k.Names) > 1:
		return "skein get " + k.Names[1]
	case nested != "":
		return nested
	case near != "":
		return parent + " " + near
	}
	return aliases[parent] // an intermediate subcommand was omitted
}

// findNested returns the subcommands named word that are further down in the command tree, such as
// "skein volume undelete" for "undelete". It returns "" if there are none or more than two.
func findNested(parent, word string, commands []*cli.Command) string {
	var found []string
	for _, c := range commands {
		cmdutil.WalkCommands(c.Subcommands, func(sub *cli.Command) {
			if sub.HasName(word) && !sub.Hidden && !c.Hidden {
				found = append(found, parent+" "+c.Name+" "+sub.Name)
			}
		})
	}
	if len(found) > 2 {
		return ""
	}
	return strings.Join(found, `" or "`)
}

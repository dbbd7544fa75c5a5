package cli

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

var update = flag.Bool("update", false, "rewrite docs/cli.md")

// The reference page is written from the verbs themselves: -update rewrites it.
func TestTheReferencePageIsCurrent(t *testing.T) {
	path := filepath.Join("..", "docs", "cli.md")
	want := reference()
	if *update {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("docs/cli.md is out of date: go test ./cli -run Reference -update (-want +got):\n%s", diff)
	}
}

func TestEveryVerbExplainsItself(t *testing.T) {
	app := testApp()
	cmdutil.WalkCommands(app.Commands, func(c *cli.Command) {
		if c.Usage == "" && !c.Hidden {
			t.Errorf("%s says not what it does", c.Name)
		}
		if len(c.Subcommands) == 0 && !c.Hidden && !strings.HasPrefix(c.UsageText, "skein ") && !strings.Contains(c.UsageText, "skein "+c.Name) {
			t.Errorf("%s has no example", c.Name)
		}
		for _, f := range c.Flags {
			if left, usage, ok := cmdline.DescribeFlag(f); !ok || usage == "" {
				t.Errorf("%s: flag %s says not what it does", c.Name, left)
			}
		}
	})
	for _, c := range app.Commands {
		known := false
		for _, group := range cmdutil.Groups {
			known = known || c.Category == group
		}
		if !known && !c.Hidden {
			t.Errorf("%s is in no group of the help", c.Name)
		}
	}
}

// Every example in the help is a command line that the parser takes.
func TestExamplesAreTakenAsTheyStand(t *testing.T) {
	cmdutil.WalkCommands(testApp().Commands, func(c *cli.Command) {
		for line := range strings.SplitSeq(cmdline.Examples(c), "\n") {
			_, line, ok := strings.Cut(" "+line, " skein ")
			if !ok || strings.Contains(line, "…") {
				continue
			}
			line, _, _ = strings.Cut(line, " #")
			line = strings.NewReplacer("<(", "", ")", "", "'", "").Replace(line)
			for _, end := range []string{" | ", " && "} {
				line, _, _ = strings.Cut(line, end)
			}
			if _, err := cmdline.Parse(testApp(), strings.Fields(line)); err != nil {
				t.Errorf("skein %s: %v", line, err)
			}
		}
	})
}

func reference() string {
	app := testApp()
	common := commonFlags(app)
	var b strings.Builder
	b.WriteString(strings.ReplaceAll(referenceHead, "~", "`"))
	b.WriteString("| flag of every verb | variable | |\n|---|---|---|\n")
	for _, f := range cmdutil.GlobalFlags() {
		left, usage, _ := cmdline.DescribeFlag(f)
		variable := ""
		for _, name := range f.(cli.DocGenerationFlag).GetEnvVars() { //nolint:forcetypeassert // all are
			variable = "`" + name + "`"
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", strings.TrimSpace(left), variable, usage)
	}
	b.WriteString("\nThese flags mean the same wherever a verb names them as common:\n\n| common flag | |\n|---|---|\n")
	for _, row := range common {
		b.WriteString(row)
	}
	b.WriteString(strings.ReplaceAll(exitCodes, "~", "`"))
	for _, group := range cmdutil.Groups {
		fmt.Fprintf(&b, "\n## %s\n", group)
		for _, c := range app.Commands {
			if c.Category == group && !c.Hidden {
				referVerb(&b, []*cli.Command{c}, common)
			}
		}
	}
	return b.String()
}

const referenceHead = `# The command line

<!-- Written by "go test ./cli -run Reference -update" from the verbs themselves: change those. -->

~skein~ talks to any node of the cluster. Flags may stand before or after arguments; everything after ~--~ is passed on
unchanged. Data goes to standard output; progress, warnings and hints go to standard error. Colour is used on terminals only,
and not with ~NO_COLOR~.

Commands that change something wait until the change has taken effect, and show the progress of image pulls meanwhile.
~--no-wait~ returns at once, ~--timeout~ limits the wait (2m).

## Which cluster

The first of these that is set: ~--socket~; ~--server~ with ~--token~ and ~--ca~; ~--context~; the current context
(~skein ctx use~); the agent on this machine, through ~/run/skein/skein.sock~. Contexts are stored in
~$SKEIN_CONFIG~, by default ~.config/skein/config.json~ in the home directory. To give a person access:

~~~
skein token create --role edit                                      # on a node; prints this line:
skein ctx add --server https://192.0.2.10:7373 --token skeinp1-…    # for the person's machine
~~~

The role ~view~ reads, ~edit~ also changes what runs and reads Secrets, ~admin~ does all. ~skein diff~ and ~--dry-run~ take the
role that the change itself takes, which is ~edit~ for most.

`

const exitCodes = `
## Exit codes

| code | meaning |
|---|---|
| 0 | done, and converged where the verb waits |
| 1 | failed |
| 2 | usage, or an invalid manifest (nothing was changed) |
| 3 | accepted, but not placed or not converged by the deadline |
| 4 | the rollout failed and was rolled back |
| 5 | refused for safety (would lose quorum, break a budget) |
| 6 | not authenticated, or not allowed |
| 7 | no leader (reads are still answered, with their age) |
| 130 | cancelled |
| 255 | the connection to a program that runs in a container is lost |

~skein exec~ exits with the program's own code, or 127 or 126 if it cannot be started. ~skein diff~ exits with 1 if there are
differences, and with 2 or more if it failed. Each error begins with ~skein: ~, and a line
with ~hint: ~ follows where there is a way out.
`

// commonFlags are the rows of flags that at least four verbs have alike. Of a flag
// with several meanings it is the most frequent one.
func commonFlags(app *cli.App) []string {
	verbs := make(map[string]int) // by row
	rows := make(map[string]string)
	var order []string
	cmdutil.WalkCommands(app.Commands, func(c *cli.Command) {
		if c.Hidden || len(c.Subcommands) > 0 {
			return
		}
		for _, f := range c.Flags {
			row, name := flagRow(f), f.Names()[0]
			if verbs[row]++; verbs[row] < 4 || verbs[row] <= verbs[rows[name]] {
				continue
			}
			if rows[name] == "" {
				order = append(order, name)
			}
			rows[name] = row
		}
	})
	for i, name := range order {
		order[i] = rows[name]
	}
	return order
}

func flagRow(f cli.Flag) string {
	left, usage, _ := cmdline.DescribeFlag(f)
	escape := strings.NewReplacer("|", `\|`)
	return fmt.Sprintf("| `%s` | %s |\n", escape.Replace(strings.TrimSpace(left)), escape.Replace(usage))
}

func referVerb(b *strings.Builder, path []*cli.Command, common []string) {
	c := path[len(path)-1]
	if len(c.Subcommands) > 0 {
		for _, sub := range c.Subcommands {
			referVerb(b, append(path[:len(path):len(path)], sub), common)
		}
		return
	}
	name := cmdline.CommandName(path)
	fmt.Fprintf(b, "\n### %s\n\n`%s`: %s.", name, strings.TrimSpace(name+" "+c.ArgsUsage), c.Usage)
	if c.Description != "" {
		fmt.Fprintf(b, " %s", c.Description)
	}
	fmt.Fprintf(b, "\n\n```\n%s\n```\n", cmdline.Examples(c))
	var own, shared []string
	for _, f := range c.Flags {
		if row := flagRow(f); slices.Contains(common, row) {
			shared = append(shared, "`--"+f.Names()[0]+"`")
		} else {
			own = append(own, row)
		}
	}
	if len(own) > 0 {
		b.WriteString("\n| flag | |\n|---|---|\n" + strings.Join(own, ""))
	}
	if len(shared) > 0 {
		fmt.Fprintf(b, "\nCommon flags: %s.\n", strings.Join(shared, ", "))
	}
}

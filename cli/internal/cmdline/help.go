package cmdline

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/text/textwrap"
)

// rootExamples are the first commands for a new user to try.
const rootExamples = `skein run web --image nginx:1.27 --replicas 3
skein get pods -w
skein logs deploy/web -f
skein status`

// PrintHelp prints the examples, usage and flags of a command, or the top-level help if path is
// empty.
func PrintHelp(s *cmdutil.Session, path []*cli.Command) error {
	var b strings.Builder
	if len(path) == 0 {
		rootHelp(s, &b)
	} else {
		commandHelp(&b, path, s.Columns())
	}
	_, err := io.WriteString(s.Stdout, textwrap.Wrap(b.String(), s.Columns()))
	return err
}

func rootHelp(s *cmdutil.Session, b *strings.Builder) {
	fmt.Fprintf(b, "skein: %s\n\n", s.App.Usage)
	section(b, "Examples", rootExamples)
	for _, group := range cmdutil.Groups {
		var rows [][]string
		for _, c := range s.App.Commands {
			if c.Category != group || c.Hidden {
				continue
			}
			name := c.Name
			usage := c.Usage
			if len(c.Subcommands) == 1 {
				name = name + " " + c.Subcommands[0].Name
				usage = c.Subcommands[0].Usage
			} else if len(c.Subcommands) > 1 {
				usage += " (" + strings.ReplaceAll(JoinNames(c.Subcommands), "|", ", ") + ")"
			}
			rows = append(rows, []string{name, usage})
		}
		section(b, group, aligned(rows, 34, s.Columns()))
	}
	section(b, "Global flags", flagLines(s.App.Flags, s.Columns()))
	b.WriteString("Run \"skein COMMAND --help\" for more information on a command.\n" +
		"Most global flags can also be set in the environment, such as SKEIN_NAMESPACE.\n")
}

// JoinNames joins command names with "|", as in "ls|cordon".
func JoinNames(commands []*cli.Command) string {
	var names []string
	for _, c := range commands {
		names = append(names, c.Name)
	}
	return strings.Join(names, "|")
}

func commandHelp(b *strings.Builder, path []*cli.Command, columns int) {
	c := path[len(path)-1]
	name := CommandName(path)
	fmt.Fprintf(b, "%s: %s\n\n", name, c.Usage)
	section(b, "Examples", fitExamples(Examples(c), columns-2))
	usage := strings.TrimSpace(name + " " + c.ArgsUsage)
	if len(c.Subcommands) > 0 {
		usage = name + " COMMAND"
	}
	if textwrap.Width(usage) > columns-2 {
		usage = name + "\n" + textwrap.Fill("    "+c.ArgsUsage, columns-2)
	}
	section(b, "Usage", usage)
	if c.Description != "" {
		section(b, "", textwrap.Fill(c.Description, columns-2))
	}
	var rows [][]string
	for _, sub := range c.Subcommands {
		rows = append(rows, []string{sub.Name, sub.Usage})
	}
	section(b, "Commands", aligned(rows, 12, columns))
	section(b, "Flags", flagLines(c.Flags, columns))
	b.WriteString("Run \"skein --help\" to list the global flags.\n")
}

// sideNote matches the start of a note that follows an example after two or more spaces.
var sideNote = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?m)(\S {2,})([^ #])`) })

// Examples returns a command's examples with side notes turned into shell comments, so that they
// can be pasted into a shell. For a command group, it returns the first line of each subcommand's
// examples. That first line must therefore be a complete command.
func Examples(c *cli.Command) string {
	if c.UsageText != "" {
		return sideNote().ReplaceAllString(c.UsageText, "$1# $2")
	}
	var lines []string
	for _, sub := range c.Subcommands {
		first, _, _ := strings.Cut(Examples(sub), "\n")
		lines = append(lines, first)
	}
	return sideNote().ReplaceAllString(strings.Join(lines, "\n"), "$1# $2")
}

// fitExamples moves the comment of each example that is wider than columns to the line above it.
func fitExamples(examples string, columns int) string {
	lines := strings.Split(examples, "\n")
	for i, line := range lines {
		if command, comment, ok := strings.Cut(line, "  # "); ok && textwrap.Width(line) > columns {
			lines[i] = "# " + comment + "\n" + strings.TrimRight(command, " ")
		}
	}
	return strings.Join(lines, "\n")
}

func section(b *strings.Builder, title, text string) {
	if text == "" {
		return
	}
	if title != "" {
		b.WriteString(title + ":\n")
	}
	for line := range strings.SplitSeq(strings.TrimRight(text, "\n"), "\n") {
		b.WriteString(strings.TrimRight("  "+line, " ") + "\n")
	}
	b.WriteString("\n")
}

// aligned formats rows as two columns. If the first cell of a row is wider than maxWidth, the
// second cell moves to the next line.
func aligned(rows [][]string, maxWidth, columns int) string {
	width := 0
	for _, row := range rows {
		if textwrap.Width(row[0]) <= maxWidth {
			width = max(width, textwrap.Width(row[0]))
		}
	}
	var b strings.Builder
	for _, row := range rows {
		gap := "\n" + strings.Repeat(" ", width+2)
		if textwrap.Width(row[0]) <= width {
			gap = strings.Repeat(" ", width-textwrap.Width(row[0])+2)
		}
		indent := "\n" + strings.Repeat(" ", width+2)
		text := textwrap.Fill(row[1], columns-width-4)
		b.WriteString(row[0] + gap + strings.ReplaceAll(text, "\n", indent) + "\n")
	}
	return b.String()
}

func flagLines(flags []cli.Flag, columns int) string {
	var rows [][]string
	for _, flag := range flags {
		if left, usage, ok := DescribeFlag(flag); ok {
			rows = append(rows, []string{left, usage})
		}
	}
	return aligned(rows, 28, columns)
}

// DescribeFlag returns a flag's synopsis, such as "-f, --filename FILE", and its usage. The
// backquoted word in the usage is the placeholder for the value.
func DescribeFlag(flag cli.Flag) (left, usage string, ok bool) {
	documented, ok := flag.(cli.DocGenerationFlag)
	if visible, canHide := flag.(cli.VisibleFlag); !ok || canHide && !visible.IsVisible() {
		return "", "", false
	}
	usage = documented.GetUsage()
	value := ""
	if before, rest, found := strings.Cut(usage, "`"); found {
		name, after, _ := strings.Cut(rest, "`")
		value = " " + name
		usage = before + name + after
	} else if documented.TakesValue() {
		value = " VALUE"
	}
	left = "    "
	for _, name := range flag.Names() {
		if len(name) == 1 {
			left = "-" + name + ", "
		}
	}
	left += "--" + flag.Names()[0] + value
	if text := documented.GetDefaultText(); hasDefault(flag) && text != "" {
		usage += " (default " + strings.Trim(text, `"`) + ")"
	}
	return left, usage, true
}

// hasDefault reports whether a flag has a non-zero default that is worth showing.
func hasDefault(flag cli.Flag) bool {
	switch f := flag.(type) {
	case *cli.StringFlag:
		return f.Value != ""
	case *cli.IntFlag:
		return f.Value != 0
	default:
		return false
	}
}

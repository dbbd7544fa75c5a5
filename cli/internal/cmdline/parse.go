package cmdline

import (
	"cmp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// Invocation is a parsed command line. It exists because urfave/cli stops parsing flags at the
// first argument, while kubectl users put flags anywhere.
type Invocation struct {
	Path     []*cli.Command // the command and its subcommands
	Globals  []string       // "--name=value"
	flags    []string       // flags of the last command in Path
	Args     []string
	Trailing []string // words after "--", for commands that run a program
	Project  string   // value of the global --project-name flag
	Help     bool
}

func (i *Invocation) Leaf() *cli.Command { return i.Path[len(i.Path)-1] }

// Name returns the full command name, such as "skein node drain".
func (i *Invocation) Name() string { return CommandName(i.Path) }

func CommandName(path []*cli.Command) string {
	name := "skein"
	for _, c := range path {
		name += " " + c.Name
	}
	return name
}

// Argv returns the command line in the order that urfave/cli expects.
func (i *Invocation) Argv() []string {
	argv := append([]string{"skein"}, i.Globals...)
	for _, c := range i.Path {
		argv = append(argv, c.Name)
	}
	if len(i.Path) == 0 {
		return argv
	}
	argv = append(argv, i.flags...)
	return append(append(argv, "--"), i.Args...)
}

// programAfter lists the commands that run a program. The value is the number of arguments after
// which the remaining words belong to the program even without "--", or -1 if "--" is required.
var programAfter = map[string]int{"skein exec": 1, "skein debug": 1, "skein run": -1, "skein create job": -1, "skein create deployment": -1, "skein create cronjob": -1}

// Parse parses a command line. An unknown command or flag is a usage error that suggests the
// closest match.
func Parse(app *cli.App, args []string) (*Invocation, error) {
	p := &parser{app: app, inv: &Invocation{}, globals: FlagTable(app.Flags), all: args, remaining: args}
	for len(p.remaining) > 0 {
		arg := p.remaining[0]
		p.remaining = p.remaining[1:]
		if err := p.take(arg); err != nil {
			return p.inv, err
		}
	}
	if len(p.inv.Path) == 0 {
		p.inv.Help = true // "skein" alone prints help
	}
	p.inv.resolveProject(p.local)
	return p.inv, nil
}

// resolveProject translates the global --project-name flag into the project's namespace. Commands
// that read Compose files define their own --project-name flag, so for these commands the value is
// passed on to that flag instead.
func (i *Invocation) resolveProject(local map[string]cli.Flag) {
	var others []string
	project := ""
	for _, word := range i.Globals {
		if name, ok := strings.CutPrefix(word, "--project-name="); ok {
			project = name
		} else {
			others = append(others, word)
		}
	}
	switch {
	case project == "":
		i.Globals = others
	case local["project-name"] != nil:
		i.Globals = others
		i.flags = append([]string{"--project-name=" + project}, i.flags...)
	default:
		i.Project = project
		i.Globals = append(others, "--namespace="+compose.Namespace(project))
	}
}

type parser struct {
	app       *cli.App
	inv       *Invocation
	globals   map[string]cli.Flag
	local     map[string]cli.Flag
	all       []string
	remaining []string
}

func (p *parser) take(arg string) error {
	switch {
	case arg == "--":
		p.rest(p.remaining)
	case arg == "--help" || arg == "-h":
		p.inv.Help = true
	case p.takeVerbosity(arg):
	case strings.HasPrefix(arg, "--"):
		return p.long(arg)
	case len(arg) > 1 && arg[0] == '-':
		return p.short(arg)
	default:
		return p.word(arg)
	}
	return nil
}

// rest consumes the words after "--" verbatim.
func (p *parser) rest(words []string) {
	if _, runsProgram := programAfter[p.inv.Name()]; runsProgram {
		p.inv.Trailing = append(p.inv.Trailing, words...)
	} else {
		p.inv.Args = append(p.inv.Args, words...)
	}
	p.remaining = nil
}

func (p *parser) word(arg string) error {
	commands := p.app.Commands
	if len(p.inv.Path) > 0 {
		commands = p.inv.Leaf().Subcommands
		if len(commands) == 0 {
			if after, runsProgram := programAfter[p.inv.Name()]; runsProgram && after >= 0 && len(p.inv.Args) >= after {
				p.rest(append([]string{arg}, p.remaining...))
				return nil
			}
			p.inv.Args = append(p.inv.Args, arg)
			if p.startsServiceCommand() {
				p.inv.Args = append(p.inv.Args, p.remaining...)
				p.remaining = nil
			}
			return nil
		}
	} else if arg == "help" && !p.inv.Help {
		p.inv.Help = true
		return nil
	} else if arg == "create" && hasFileFlag(p.remaining) {
		arg = "apply"
		p.inv.flags = []string{"--create-only=true"}
	}
	for _, c := range commands {
		if c.HasName(arg) {
			p.inv.Path = append(p.inv.Path, c)
			p.local = FlagTable(c.Flags)
			return nil
		}
	}
	if p.inv.Help && len(p.inv.Path) > 0 {
		return nil
	}
	return p.unknownCommand(arg, commands)
}

// startsServiceCommand reports whether the last argument is the first word of COMMAND in "run
// [FLAGS] SERVICE COMMAND…". If so, the remaining words belong to COMMAND, as in Docker Compose.
// The exception is a line without --rm so far whose remaining words include --image or --rm. In
// that case, the remaining words are still parsed as flags of "run".
func (p *parser) startsServiceCommand() bool {
	has := func(words []string, flag string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return word == flag || strings.HasPrefix(word, flag+"=") })
	}
	if p.inv.Name() != "skein run" || len(p.inv.Args) != 2 || has(p.inv.flags, "--image") {
		return false
	}
	return has(p.inv.flags, "--rm") || !has(p.remaining, "--image") && !has(p.remaining, "--rm")
}

func (p *parser) unknownCommand(arg string, commands []*cli.Command) error {
	var names []string
	for _, c := range commands {
		if !c.Hidden {
			names = append(names, c.Names()...)
		}
	}
	hint := p.inv.Name() + " --help"
	next := ""
	if len(p.remaining) > 0 {
		next = p.remaining[0]
	}
	typed := p.inv.Name() + " " + arg
	if namespace := setContextNamespace(append([]string{arg}, p.remaining...)); namespace != "" {
		return clierr.Usage("skein ctx use -n "+textutil.ShellQuote(namespace), "unknown command %q", arg)
	}
	if text := cmp.Or(advice[typed+" "+next], advice[typed]); text != "" && aliases[typed+" "+next] == "" {
		hint = text
	} else if other := suggestCommand(p.inv.Name(), arg, next, findNested(p.inv.Name(), arg, commands), textutil.Nearest(arg, names)); other != "" {
		hint = "did you mean \"" + other + "\"?"
	}
	hint = p.withTarget(hint)
	if len(p.inv.Path) == 0 {
		return clierr.Usage(hint, "unknown command %q", arg)
	}
	return clierr.Usage(hint, "unknown command %q for %q", arg, p.inv.Name())
}

func (p *parser) long(arg string) error {
	name, value, hasValue := strings.Cut(arg[2:], "=")
	if taken, err := p.takeCompatFlag(name, value, hasValue); taken {
		return err
	}
	flag, err := p.find("--"+name, name)
	if err != nil {
		return err
	}
	return p.add(flag, "--"+name, value, hasValue)
}

// short parses -f, -fVALUE, -f=VALUE and combined flags such as -it and -itc NAME.
func (p *parser) short(arg string) error {
	letters := arg[1:]
	for letters != "" {
		letter := letters[:1]
		flag, err := p.find(arg, letter)
		if err != nil {
			return err
		}
		letters = letters[1:]
		if TakesValue(flag) {
			return p.add(flag, "-"+letter, strings.TrimPrefix(letters, "="), letters != "")
		}
		if value, ok := strings.CutPrefix(letters, "="); ok {
			return p.add(flag, "-"+letter, value, true)
		}
		if err := p.add(flag, "-"+letter, "", false); err != nil {
			return err
		}
	}
	return nil
}

func (p *parser) find(typed, name string) (cli.Flag, error) {
	if flag, ok := p.local[name]; ok {
		return flag, nil
	}
	if flag, ok := p.globals[name]; ok {
		return flag, nil
	}
	var known []string
	for name := range p.local {
		known = append(known, name)
	}
	for name := range p.globals {
		known = append(known, name)
	}
	slices.Sort(known)
	hint := p.inv.Name() + " --help"
	if line := p.moveFlagAfterCommand(typed, name); line != "" {
		return nil, clierr.Usage("put the flag after the command: "+line, "%q has no flag %s", p.inv.Name(), typed)
	}
	if near := textutil.Nearest(name, known); near != "" && len(name) > 1 {
		hint = "did you mean \"--" + near + "\"?"
	}
	if name == "password-file" && p.local["passphrase-file"] != nil { // as in restic
		hint = `did you mean "--passphrase-file"?`
	}
	if other := aliases[p.inv.Name()+" "+typed]; other != "" {
		hint = p.withTarget("did you mean \"" + other + "\"?")
	}
	if text := cmp.Or(advice[p.inv.Name()+" "+typed], advice[typed]); text != "" {
		hint = p.withTarget(text)
	}
	command := len(p.inv.Args) > 1 && FlagsFirst(p.all) // the flag may belong to the container's command
	if _, docker := dockerFlags[name]; (docker || command) && p.inv.Name() == "skein run" {
		if line := FromDocker(p.all); line != "" {
			hint = line
		}
	}
	return nil, clierr.Usage(hint, "%q has no flag %s", p.inv.Name(), typed)
}

// moveFlagAfterCommand handles a flag that precedes its command, as is usual with docker compose.
// It returns the corrected command line, or "" if none of the later words is a command that has the
// flag.
func (p *parser) moveFlagAfterCommand(typed, name string) string {
	if len(p.inv.Path) > 0 {
		return ""
	}
	pos := len(p.all) - len(p.remaining) - 1
	for i, word := range p.remaining {
		for _, c := range p.app.Commands {
			if c.Hidden || !c.HasName(word) || FlagTable(c.Flags)[name] == nil {
				continue
			}
			words := []string{"skein"}
			for _, part := range slices.Concat(p.all[:pos], []string{word, p.all[pos]}, p.remaining[:i], p.remaining[i+1:]) {
				words = append(words, textutil.ShellQuote(part))
			}
			return strings.Join(words, " ")
		}
	}
	if slices.Contains(p.remaining, "up") {
		return "skein apply -f . " + typed + " …"
	}
	return ""
}

// dryRuns maps kubectl's --dry-run values to booleans. A dry run is always validated by the server.
var dryRuns = map[string]string{"server": "true", "client": "true", "none": "false"}

func (p *parser) add(flag cli.Flag, typed, value string, hasValue bool) error {
	if !hasValue && TakesValue(flag) {
		if len(p.remaining) == 0 {
			return clierr.Usage(p.inv.Name()+" --help", "%s requires a value", typed)
		}
		value = p.remaining[0]
		hasValue = true
		p.remaining = p.remaining[1:]
	}
	word := "--" + flag.Names()[0]
	if mapped, ok := dryRuns[value]; ok && word == "--dry-run" {
		value = mapped
	}
	if hasValue {
		word += "=" + value
	}
	if p.local[flag.Names()[0]] == flag {
		p.inv.flags = append(p.inv.flags, word)
	} else {
		p.inv.Globals = append(p.inv.Globals, word)
	}
	return nil
}

func FlagTable(flags []cli.Flag) map[string]cli.Flag {
	table := make(map[string]cli.Flag)
	for _, flag := range flags {
		for _, name := range flag.Names() {
			table[name] = flag
		}
	}
	return table
}

func TakesValue(flag cli.Flag) bool {
	documented, ok := flag.(cli.DocGenerationFlag)
	return !ok || documented.TakesValue()
}

func OnUsageError(c *cli.Context, err error, _ bool) error {
	want := "an integer"
	if strings.Contains(err.Error(), "boolean") {
		want = "true or false"
	}
	message := strings.NewReplacer(": parse error", ": expected "+want, "invalid boolean", "invalid", "for flag -", "for --", "for -", "for --",
		"flag provided but not defined: -", "unknown flag --").Replace(err.Error())
	return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "%s", message)
}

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

// An Invocation is a command line taken apart. urfave/cli stops looking for
// flags at the first argument; people who know kubectl write them anywhere.
type Invocation struct {
	Path     []*cli.Command // from the verb down
	Globals  []string       // "--name=value"
	flags    []string       // of the last command in path
	Args     []string
	Trailing []string // behind "--", for verbs that run a program
	Project  string   // that --project-name of every verb names
	Help     bool
}

func (i *Invocation) Leaf() *cli.Command { return i.Path[len(i.Path)-1] }

// Name is the verb as typed: "skein node drain".
func (i *Invocation) Name() string { return CommandName(i.Path) }

func CommandName(path []*cli.Command) string {
	name := "skein"
	for _, c := range path {
		name += " " + c.Name
	}
	return name
}

// Argv is the same command line in the order that urfave/cli reads.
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

// programAfter says of verbs that run a program after how many arguments its
// words begin, although no "--" was written; -1: only behind "--".
var programAfter = map[string]int{"skein exec": 1, "skein run": -1, "skein create job": -1, "skein create deployment": -1, "skein create cronjob": -1}

// Parse takes a command line apart. What it does not know is a usage error
// that names the nearest word.
func Parse(app *cli.App, args []string) (*Invocation, error) {
	p := &parser{app: app, inv: &Invocation{}, globals: FlagTable(app.Flags), all: args, left: args}
	for len(p.left) > 0 {
		arg := p.left[0]
		p.left = p.left[1:]
		if err := p.take(arg); err != nil {
			return p.inv, err
		}
	}
	if len(p.inv.Path) == 0 {
		p.inv.Help = true // "skein" alone explains itself
	}
	p.inv.inProject(p.local)
	return p.inv, nil
}

// inProject has --project-name of every verb mean the namespace of the project. Verbs that take
// Compose files have a flag of this name themselves.
func (i *Invocation) inProject(local map[string]cli.Flag) {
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
		i.Globals, i.flags = others, append([]string{"--project-name=" + project}, i.flags...)
	default:
		i.Project, i.Globals = project, append(others, "--namespace="+compose.Namespace(project))
	}
}

type parser struct {
	app     *cli.App
	inv     *Invocation
	globals map[string]cli.Flag
	local   map[string]cli.Flag
	all     []string
	left    []string
}

func (p *parser) take(arg string) error {
	switch {
	case arg == "--":
		p.rest(p.left)
	case arg == "--help" || arg == "-h":
		p.inv.Help = true
	case p.verbosity(arg):
	case strings.HasPrefix(arg, "--"):
		return p.long(arg)
	case len(arg) > 1 && arg[0] == '-':
		return p.short(arg)
	default:
		return p.word(arg)
	}
	return nil
}

// rest takes what follows "--" as it stands.
func (p *parser) rest(words []string) {
	if _, runs := programAfter[p.inv.Name()]; runs {
		p.inv.Trailing = append(p.inv.Trailing, words...)
	} else {
		p.inv.Args = append(p.inv.Args, words...)
	}
	p.left = nil
}

func (p *parser) word(arg string) error {
	commands := p.app.Commands
	if len(p.inv.Path) > 0 {
		commands = p.inv.Leaf().Subcommands
		if len(commands) == 0 {
			if after, runs := programAfter[p.inv.Name()]; runs && after >= 0 && len(p.inv.Args) >= after {
				p.rest(append([]string{arg}, p.left...))
				return nil
			}
			p.inv.Args = append(p.inv.Args, arg)
			if p.startsServiceCommand() {
				p.inv.Args, p.left = append(p.inv.Args, p.left...), nil
			}
			return nil
		}
	} else if arg == "help" && !p.inv.Help {
		p.inv.Help = true
		return nil
	} else if arg == "create" && namesFiles(p.left) {
		arg, p.inv.flags = "apply", []string{"--create-only=true"}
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
	return p.unknownVerb(arg, commands)
}

// startsServiceCommand reports whether the last argument is the first word of the command in
// "run [FLAGS] SERVICE COMMAND…". As with Docker Compose, the remaining words then belong to that
// command. They remain flags of run if one of them is --image, or a --rm that was not given before.
func (p *parser) startsServiceCommand() bool {
	has := func(words []string, flag string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return word == flag || strings.HasPrefix(word, flag+"=") })
	}
	if p.inv.Name() != "skein run" || len(p.inv.Args) != 2 || has(p.inv.flags, "--image") {
		return false
	}
	return has(p.inv.flags, "--rm") || !has(p.left, "--image") && !has(p.left, "--rm")
}

func (p *parser) unknownVerb(arg string, commands []*cli.Command) error {
	var names []string
	for _, c := range commands {
		if !c.Hidden {
			names = append(names, c.Names()...)
		}
	}
	hint := p.inv.Name() + " --help"
	next := ""
	if len(p.left) > 0 {
		next = p.left[0]
	}
	typed := p.inv.Name() + " " + arg
	if namespace := namespaceOfContext(append([]string{arg}, p.left...)); namespace != "" {
		return clierr.Usage("skein ctx use -n "+textutil.ShellQuote(namespace), "there is no verb %q", arg)
	}
	if instead := cmp.Or(told[typed+" "+next], told[typed]); instead != "" && aliases[typed+" "+next] == "" {
		hint = instead
	} else if other := meant(p.inv.Name(), arg, next, below(p.inv.Name(), arg, commands), textutil.Nearest(arg, names)); other != "" {
		hint = "did you mean \"" + other + "\"?"
	}
	if len(p.inv.Path) == 0 {
		return clierr.Usage(hint, "there is no verb %q", arg)
	}
	return clierr.Usage(hint, "there is no verb %q in %q", arg, p.inv.Name())
}

func (p *parser) long(arg string) error {
	name, value, given := strings.Cut(arg[2:], "=")
	if taken, err := p.habitual(name, value, given); taken {
		return err
	}
	flag, err := p.find("--"+name, name)
	if err != nil {
		return err
	}
	return p.add(flag, "--"+name, value, given)
}

// short takes -f, -fVALUE, -f=VALUE, and several in one word: -it, -itc NAME.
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
	if line := p.behindVerb(typed, name); line != "" {
		return nil, clierr.Usage("flags of a verb stand behind it: "+line, "%q has no flag %s", p.inv.Name(), typed)
	}
	if near := textutil.Nearest(name, known); near != "" && len(name) > 1 {
		hint = "did you mean \"--" + near + "\"?"
	}
	if other := aliases[p.inv.Name()+" "+typed]; other != "" {
		hint = "did you mean \"" + other + "\"?"
	}
	if instead := cmp.Or(told[p.inv.Name()+" "+typed], told[typed]); instead != "" {
		hint = instead
	}
	command := len(p.inv.Args) > 1 && FlagsFirst(p.all) // of which it is a flag
	if _, docker := dockerFlags[name]; (docker || command) && p.inv.Name() == "skein run" {
		if line := FromDocker(p.all); line != "" {
			hint = line
		}
	}
	return nil, clierr.Usage(hint, "%q has no flag %s", p.inv.Name(), typed)
}

// behindVerb is the command line with a flag behind the verb that has it, in front of which it stands as
// with docker compose; "" if there is no such verb.
func (p *parser) behindVerb(typed, name string) string {
	if len(p.inv.Path) > 0 {
		return ""
	}
	at := len(p.all) - len(p.left) - 1
	for i, word := range p.left {
		for _, c := range p.app.Commands {
			if c.Hidden || !c.HasName(word) || FlagTable(c.Flags)[name] == nil {
				continue
			}
			words := []string{"skein"}
			for _, part := range slices.Concat(p.all[:at], []string{word, p.all[at]}, p.left[:i], p.left[i+1:]) {
				words = append(words, textutil.ShellQuote(part))
			}
			return strings.Join(words, " ")
		}
	}
	if slices.Contains(p.left, "up") {
		return "skein apply -f . " + typed + " …"
	}
	return ""
}

// dryRuns are the words that kubectl has for it. Here the cluster always checks.
var dryRuns = map[string]string{"server": "true", "client": "true", "none": "false"}

func (p *parser) add(flag cli.Flag, typed, value string, given bool) error {
	if !given && TakesValue(flag) {
		if len(p.left) == 0 {
			return clierr.Usage(p.inv.Name()+" --help", "%s needs a value", typed)
		}
		value, given = p.left[0], true
		p.left = p.left[1:]
	}
	word := "--" + flag.Names()[0]
	if is, ok := dryRuns[value]; ok && word == "--dry-run" {
		value = is
	}
	if given {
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
	want := "a whole number"
	if strings.Contains(err.Error(), "boolean") {
		want = "true or false"
	}
	message := strings.NewReplacer(": parse error", ": want "+want, "invalid boolean", "invalid", "for flag -", "for --", "for -", "for --",
		"flag provided but not defined: -", "there is no flag --").Replace(err.Error())
	return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "%s", message)
}

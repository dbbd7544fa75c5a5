package hostjobs

import (
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A shell has the state that a script's text shows. It follows no branches.
type shell struct {
	user      string
	dir       string
	variables map[string]string
	// items are those of the latest loop. Its variable has all of them, separated by spaces.
	items []string
}

func (sh *shell) clone() *shell {
	return &shell{user: sh.user, dir: sh.dir, variables: maps.Clone(sh.variables), items: sh.items}
}

// alternatives returns the values that a text has in the passes of a loop.
func (sh *shell) alternatives(text string) (values []string) {
	all := strings.Join(sh.items, " ")
	if len(sh.items) < 2 || !strings.Contains(text, all) {
		return []string{text}
	}
	for _, item := range sh.items {
		values = append(values, strings.ReplaceAll(text, all, item))
	}
	return values
}

func (sh *shell) login(user, home string) {
	sh.user = user
	sh.dir = home
	sh.variables["HOME"] = home
}

func (sh *shell) resolve(name string) string {
	if path.IsAbs(name) {
		return path.Clean(name)
	}
	return path.Join(sh.dir, name)
}

// maxValue keeps variables that contain themselves from growing without a limit.
const maxValue = 4096

func (sh *shell) expand(text string) string {
	if text == "~" || strings.HasPrefix(text, "~/") {
		text = "$HOME" + text[1:]
	}
	text = os.Expand(text, func(name string) string {
		name, fallback, _ := strings.Cut(name, ":-")
		if value, known := sh.variables[name]; known {
			return value
		}
		if fallback != "" {
			return fallback
		}
		return "$" + name
	})
	return text[:min(len(text), maxValue)]
}

// A word is an argument after expansion. start and end are its position in the line.
type word struct {
	value      string
	start, end int
	redirected bool // it follows < or >
}

// A command is a simple command, with the state in which it runs.
type command struct {
	line  string
	words []word
	shell *shell
}

// text returns the words from i to j as they are written.
func (c command) text(i, j int) string {
	if i >= j {
		return ""
	}
	return c.line[c.words[i].start:c.words[j-1].end]
}

func (c command) onlyPrints() bool {
	return slices.Contains([]string{"echo", "printf", "logger"}, c.words[0].value)
}

// shellFor returns the shell of the script that word i names.
func (c command) shellFor(i int) *shell {
	if i > 0 && (c.words[i-1].value == "." || c.words[i-1].value == "source") {
		return c.shell
	}

	sh := c.shell.clone()
	sh.variables["0"] = sh.resolve(c.words[i].value)
	for n, w := range c.words[i+1:] {
		sh.variables[strconv.Itoa(n+1)] = w.value
	}
	return sh
}

var (
	assignment = regexp.MustCompile(`^[A-Za-z_]\w*=`)
	// ownDirectory matches the usual ways in which a script names its own directory.
	ownDirectory = regexp.MustCompile(`^\$\((cd .*|realpath .*|readlink .*)?dirname .*\$\{?(0|BASH_SOURCE)`)
	keywords     = []string{"if", "then", "else", "elif", "do", "while", "until", "!", "{", "export", "local", "readonly", "declare"}
)

// A parser splits a line into commands, including those in substitutions and in "sh -c".
type parser struct {
	line     string
	at       int
	shell    *shell
	commands []command
}

// parse returns the commands of a line from start on, and applies their effects to sh.
func parse(line string, start int, sh *shell) []command {
	p := &parser{line: line, at: start, shell: sh}
	p.readList(len(line), 0)
	return p.commands
}

// readList reads up to limit, or past the character closing.
func (p *parser) readList(limit int, closing byte) {
	var words []word
	redirected := false
	for p.at < limit {
		switch char := p.line[p.at]; {
		case char == closing:
			p.at++
			p.finish(words)
			return
		case char == '#':
			p.at = limit
		case char == '<', char == '>':
			redirected = true
			p.at++
		case char == ' ', char == '\t', char == '&' && redirected:
			p.at++
		case strings.IndexByte(";&|()", char) >= 0:
			p.finish(words)
			words = nil
			p.at++
		default:
			w := p.readWord(limit, closing)
			w.redirected = redirected
			redirected = false
			words = append(words, p.split(w)...)
		}
	}
	p.finish(words)
}

// split turns an unquoted variable, such as $COMPOSE, into its words.
func (p *parser) split(w word) (words []word) {
	if p.line[w.start] != '$' || strings.Contains(w.value, "$(") {
		return []word{w}
	}
	for field := range strings.FieldsSeq(w.value) {
		w.value = field
		words = append(words, w)
	}
	return words
}

func (p *parser) readWord(limit int, closing byte) word {
	start := p.at
	var value strings.Builder
	var quote byte
	for p.at < limit {
		char := p.line[p.at]
		endsWord := char == closing || strings.IndexByte(" \t;&|()<>", char) >= 0
		if quote == 0 && endsWord {
			break
		}

		switch {
		case char == quote:
			quote = 0
			p.at++
		case quote == 0 && (char == '"' || char == '\''):
			quote = char
			p.at++
		case quote != '\'' && char == '\\' && p.at+1 < limit:
			value.WriteByte(p.line[p.at+1])
			p.at += 2
		case quote != '\'' && (char == '`' || strings.HasPrefix(p.line[p.at:limit], "$(")):
			value.WriteString(p.readSubstitution(limit))
		default:
			value.WriteByte(char)
			p.at++
		}
	}
	return word{value: p.shell.expand(value.String()), start: start, end: p.at}
}

// readSubstitution returns the output of a substitution if it is known, and otherwise a placeholder.
func (p *parser) readSubstitution(limit int) string {
	start := p.at
	closing := byte('`')
	if p.line[p.at] == '$' {
		closing = ')'
		p.at++
	}
	p.at++

	outer := p.shell
	p.shell = outer.clone()
	p.readList(limit, closing)
	p.shell = outer

	text := p.line[start:p.at]
	switch script := outer.variables["0"]; {
	case script != "" && ownDirectory.MatchString(text):
		return path.Dir(script)
	case strings.HasSuffix(text, " docker)"): // which, command -v
		return "docker"
	}
	return "$(…)"
}

func (p *parser) finish(words []word) {
	for len(words) > 0 {
		name, value, _ := strings.Cut(words[0].value, "=")
		if assignment.MatchString(words[0].value) {
			p.shell.variables[name] = p.shell.expand(value)
		} else if !slices.Contains(keywords, words[0].value) {
			break
		}
		words = words[1:]
	}
	if len(words) == 0 {
		return
	}

	const firstItem = 3 // for NAME in ITEM
	switch program := words[0].value; {
	case (program == "cd" || program == "pushd") && len(words) > 1:
		first := 1 + max(0, slices.IndexFunc(words[1:], func(w word) bool { return !strings.HasPrefix(w.value, "-") }))
		p.shell.dir = p.shell.resolve(unsplit(words, first))
	case program == "for" && len(words) > firstItem:
		var items []string
		for _, w := range words[firstItem:] {
			items = append(items, strings.TrimSuffix(w.value, "/"))
		}
		p.shell.items = items
		p.shell.variables[words[1].value] = strings.Join(items, " ")
	default:
		p.add(words)
	}
}

// unsplit reverses parser.split for the word at i.
func unsplit(words []word, i int) string {
	value := words[i].value
	for _, w := range words[i+1:] {
		if w.start == words[i].start {
			value += " " + w.value
		}
	}
	return value
}

// add appends a command, and those of the script that it passes to a shell of the host.
func (p *parser) add(words []word) {
	c := command{line: p.line, words: words, shell: p.shell}
	if slices.ContainsFunc(words, isOrchestrator) {
		c.shell = p.shell.clone() // the rest of the line may change the directory
		p.commands = append(p.commands, c)
		return
	}
	p.commands = append(p.commands, c)

	for i, w := range words[1:] {
		flag := words[i].value
		isScript := strings.HasPrefix(flag, "-") && strings.HasSuffix(flag, "c") && strings.IndexByte(`"'`, p.line[w.start]) >= 0
		if isScript && w.end-w.start > 2 {
			inner := &parser{line: p.line, at: w.start + 1, shell: p.shell.clone()}
			inner.readList(w.end-1, 0)
			p.commands = append(p.commands, inner.commands...)
		}
	}
}

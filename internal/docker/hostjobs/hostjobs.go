// Package hostjobs finds the lines in a host's crontabs, systemd units and their scripts that reach a
// Compose project through Docker. Such a line stops working when the project moves, often without an error.
package hostjobs

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// IgnoreMarker, in a comment on a line or directly above it, exempts the line.
const IgnoreMarker = "skein: ignore"

const (
	maxFileSize = 256 << 10
	// maxDepth limits the chain of scripts that name each other.
	maxDepth = 4
)

// A Project is what a job can name.
type Project struct {
	Name, Namespace string
	Directory       string
	Files           []string
	Containers      []Container
	Volumes         []string // the names of those that skein has taken
	// InDocker reverses the search: it finds the lines that use the project through skein.
	InDocker bool
}

// A Container is one of a project's containers in Docker.
type Container struct{ Name, Service string }

// ProjectOf returns the project of a record.
func ProjectOf(r *dockerproject.Project) Project {
	p := Project{Name: r.Name, Namespace: r.Namespace, Directory: r.Directory, Files: r.Files}
	for _, c := range r.Containers {
		p.Containers = append(p.Containers, Container{Name: c.Name, Service: c.Service})
	}
	for _, v := range r.Volumes {
		if v.Name != "" {
			p.Volumes = append(p.Volumes, v.Name)
		}
	}
	return p
}

// A Job is a line that must change.
type Job struct {
	Namespace string
	File      string
	Line      int    // from 1
	Text      string // may contain secrets
	User      string // that runs it
	// Either Replacement is the new line, or Advice describes the change.
	Replacement, Advice string
}

type format int

const (
	script      format = iota
	userTable          // a crontab whose file is named after its user
	systemTable        // a crontab with a column for the user
	unit
)

var sources = []struct {
	pattern string
	format  format
}{
	{"/etc/crontab", systemTable},
	{"/etc/cron.d/*", systemTable},
	{"/etc/anacrontab", script},
	{"/etc/cron.*ly/*", script},
	{"/etc/periodic/*/*", script},
	{"/etc/rc.local", script},
	{"/var/spool/cron/*", userTable},
	{"/var/spool/cron/*/*", userTable},
	{"/etc/systemd/system/*.service", unit},
	{"/etc/systemd/system/*.service.d/*.conf", unit},
	{"/etc/systemd/user/*.service", unit},
	{"/usr/local/lib/systemd/system/*.service", unit},
	{"/root/.config/systemd/user/*.service", unit},
	{"/home/*/.config/systemd/user/*.service", unit},
}

// Find returns the jobs of some projects on the host whose root directory is root. It skips the files
// that it cannot read.
func Find(root string, projects []Project) []Job {
	s := &search{root: root, projects: projects, visited: map[string]bool{}}
	for _, source := range sources {
		names, _ := filepath.Glob(filepath.Join(root, source.pattern)) // the patterns are valid
		for _, name := range names {
			file := path.Join("/", strings.TrimPrefix(name, filepath.Clean(root)))
			if !isLeftover(file) {
				s.readFile(file, source.format, s.newShell(file, source.format), 0)
			}
		}
	}

	slices.SortStableFunc(s.jobs, func(a, b Job) int { return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line)) })
	return slices.CompactFunc(s.jobs, func(a, b Job) bool { return a.File == b.File && a.Line == b.Line && a.Namespace == b.Namespace })
}

// isLeftover reports whether cron ignores a file as the copy of an editor or a package manager.
func isLeftover(file string) bool {
	return strings.HasSuffix(file, "~") || strings.Contains(path.Ext(file), ".dpkg-") || strings.Contains(path.Ext(file), ".rpm")
}

type search struct {
	root     string
	projects []Project
	visited  map[string]bool // by file, working directory and arguments
	jobs     []Job
}

func (s *search) newShell(file string, f format) *shell {
	sh := &shell{variables: map[string]string{}}
	switch owner, _, _ := strings.Cut(strings.TrimPrefix(file, "/home/"), "/"); {
	case f == userTable:
		sh.login(path.Base(file), s.homeOf(path.Base(file)))
	case owner != "":
		sh.login(owner, s.homeOf(owner))
	default:
		sh.login("root", "/root")
		sh.dir = "/"
	}
	return sh
}

func (s *search) homeOf(user string) string {
	const homeField = 5
	for line := range strings.Lines(s.read("/etc/passwd")) {
		if fields := strings.Split(line, ":"); fields[0] == user && len(fields) > homeField {
			return fields[homeField]
		}
	}
	if user == "root" {
		return "/root"
	}
	return "/home/" + user
}

// read returns a small text file, or "".
func (s *search) read(file string) string {
	name := filepath.Join(s.root, file)
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 || info.Size() > maxFileSize {
		return ""
	}
	data, _ := os.ReadFile(name) // see Find
	if bytes.IndexByte(data, 0) >= 0 {
		return ""
	}
	return string(data)
}

// A line includes its continuations.
type line struct {
	number int
	text   string
	exempt bool
}

func splitLines(text string) (lines []line) {
	continues := false
	markedAbove := false
	for i, text := range strings.Split(text, "\n") {
		text = strings.TrimSpace(text)
		isMarked := strings.Contains(text, IgnoreMarker)
		if strings.HasPrefix(text, "#") && !continues {
			markedAbove = isMarked
			continue
		}

		if !continues {
			lines = append(lines, line{number: i + 1, exempt: markedAbove})
		}
		last := &lines[len(lines)-1]
		text, continues = strings.CutSuffix(text, `\`)
		last.text += text
		last.exempt = last.exempt || isMarked
		markedAbove = false
	}
	return lines
}

var (
	schedule    = regexp.MustCompile(`^(@\w+|[\d*]\S*(\s+\S+){4})\s+`)
	userColumn  = regexp.MustCompile(`^(\S+)\s+`)
	unitCommand = regexp.MustCompile(`^Exec\w+\s*=\s*[-@:+!]*`)
)

func (s *search) readFile(file string, f format, sh *shell, depth int) {
	key := file + "\x00" + sh.dir + "\x00" + sh.variables["1"]
	if s.visited[key] || depth > maxDepth {
		return
	}
	s.visited[key] = true

	lines := splitLines(s.read(file))
	if f == unit {
		s.readSettings(lines, sh)
	}
	for _, l := range lines {
		start, own := s.commandOf(l.text, f, sh)
		if own == nil || l.exempt {
			continue
		}

		var changes []change
		for _, c := range parse(l.text, start, own) {
			changes = append(changes, s.examine(c, depth)...)
		}
		s.report(file, l, own.user, changes)
	}
}

// readSettings applies the settings of a unit, which may follow its commands.
func (s *search) readSettings(lines []line, sh *shell) {
	for _, l := range lines {
		switch key, value, _ := strings.Cut(l.text, "="); strings.TrimSpace(key) {
		case "WorkingDirectory":
			sh.dir = sh.resolve(sh.expand(strings.Trim(value, `-" `)))
		case "User":
			sh.user = strings.TrimSpace(value)
		case "Environment":
			parse(value, 0, sh)
		case "EnvironmentFile":
			for _, assignment := range splitLines(s.read(strings.Trim(value, "- "))) {
				parse(assignment.text, 0, sh)
			}
		}
	}
}

// commandOf returns where the command of a line starts, and the shell that runs it. That is nil if the line has none.
func (s *search) commandOf(text string, f format, sh *shell) (start int, _ *shell) {
	switch f {
	case script:
		return 0, sh
	case unit:
		if prefix := unitCommand.FindString(text); prefix != "" {
			return len(prefix), sh.clone()
		}
		return 0, nil
	case userTable, systemTable:
	}

	start = len(schedule.FindString(text))
	if start == 0 {
		return 0, sh // it sets a variable
	}
	own := sh.clone()
	if user := userColumn.FindStringSubmatch(text[start:]); user != nil && f == systemTable {
		start += len(user[0])
		own.login(user[1], s.homeOf(user[1]))
	}
	return start, own
}

// examine returns the changes that a command needs, and reads the scripts that it names.
func (s *search) examine(c command, depth int) (changes []change) {
	if i := slices.IndexFunc(c.words, isOrchestrator); i >= 0 && !c.onlyPrints() {
		for n := range s.projects {
			switch p := &s.projects[n]; {
			case p.InDocker && isSkein(c.words[i]):
				changes = append(changes, p.skeinChangesOf(c, i)...)
			case !p.InDocker && isDocker(c.words[i]):
				changes = append(changes, p.changesOf(c, i)...)
			}
		}
		return changes
	}

	for i, w := range c.words {
		if file := s.scriptAt(c, i); file != "" && !w.redirected {
			s.readFile(file, script, c.shellFor(i), depth+1)
		}
	}
	return nil
}

var interpreters = []string{"sh", "bash", "dash", "zsh", "ash", ".", "source"}

// scriptAt returns the script that a word names, or "".
func (s *search) scriptAt(c command, i int) string {
	name := c.words[i].value
	program := i - 1
	for program > 0 && strings.HasPrefix(c.words[program].value, "-") {
		program--
	}
	isInterpreted := program >= 0 && slices.Contains(interpreters, path.Base(c.words[program].value))
	candidates := []string{c.shell.resolve(name)}
	if !strings.Contains(name, "/") && !isInterpreted {
		candidates = []string{"/usr/local/sbin/" + name, "/usr/local/bin/" + name, c.shell.variables["HOME"] + "/bin/" + name}
	}

	for _, file := range candidates {
		// The scripts of the distribution know no project, and there are many.
		isSystem := slices.ContainsFunc([]string{"/usr/share/", "/usr/lib/", "/lib/", "/proc/", "/sys/", "/dev/"}, func(dir string) bool { return strings.HasPrefix(file, dir) })
		info, err := os.Stat(filepath.Join(s.root, file))
		if isSystem || err != nil || !info.Mode().IsRegular() {
			continue
		}
		if isInterpreted || info.Mode()&0o111 != 0 {
			return file
		}
	}
	return ""
}

// report adds one job for each project that a line names. The replacement covers all of them.
func (s *search) report(file string, l line, user string, changes []change) {
	slices.SortStableFunc(changes, func(a, b change) int { return b.start - a.start })
	job := Job{File: file, Line: l.number, Text: l.text, User: user, Replacement: l.text}
	limit := len(l.text)
	needsAdvice := slices.ContainsFunc(changes, func(c change) bool { return c.advice != "" })
	var namespaces, advice []string
	for _, c := range changes {
		namespaces = append(namespaces, c.namespace)
		switch {
		case c.advice != "":
			advice = append(advice, c.advice)
		case needsAdvice: // the line gets no replacement, so the advice must cover this command too
			advice = append(advice, fmt.Sprintf(`change "%s" to "%s"`, l.text[c.start:c.end], c.text))
		case c.end <= limit:
			job.Replacement = job.Replacement[:c.start] + c.text + job.Replacement[c.end:]
			limit = c.start
		}
	}
	if needsAdvice {
		slices.Reverse(advice)
		job.Replacement = ""
		job.Advice = strings.Join(slices.Compact(advice), "; ")
	}

	slices.Sort(namespaces)
	for _, namespace := range slices.Compact(namespaces) {
		job.Namespace = namespace
		s.jobs = append(s.jobs, job)
	}
}

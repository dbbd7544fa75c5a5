package hostjobs

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
)

// A change replaces a part of a line by text, or has advice instead.
type change struct {
	namespace  string
	start, end int
	text       string
	advice     string
}

// isProgram reports whether a word runs one of some programs.
func isProgram(w word, names ...string) bool {
	isInPath := !strings.Contains(w.value, "/") || strings.HasSuffix(path.Dir(w.value), "bin")
	return isInPath && slices.Contains(names, path.Base(w.value))
}

func isDocker(w word) bool { return isProgram(w, "docker", "docker-compose") }

func isOrchestrator(w word) bool { return isDocker(w) || isSkein(w) }

// valueFlags take the next word as their value, in the commands in which it could be taken for an operand.
var valueFlags = []string{
	"-u", "--user", "-e", "--env", "--env-file", "-w", "--workdir", "--index", "--context", "--config", "--log-level",
	"--project-directory", "--project-name", "--file", "--profile", "--ansi", "--progress", "--parallel", "--timeout", "--time", "--signal",
}

// A call is a command of Docker, which is read from left to right.
type call struct {
	command
	project *Project
	program int // the index of "docker"
	next    int
	inLoop  bool   // it also selects other projects, so that no replacement fits
	signal  string // the value of --signal, once the operands are read
}

// readFlags consumes flags, and returns their values. short lists further flags that have a value.
func (c *call) readFlags(short ...string) map[string]string {
	flags := map[string]string{}
	for c.next < len(c.words) && strings.HasPrefix(c.words[c.next].value, "-") {
		name, value, hasValue := strings.Cut(c.words[c.next].value, "=")
		c.next++
		if len(name) > 2 && !hasValue && slices.Contains(short, name[:2]) { // as in -sHUP
			name, value, hasValue = name[:2], name[2:], true
		}

		takesValue := slices.Contains(valueFlags, name) || slices.Contains(short, name)
		if takesValue && !hasValue {
			value = c.readWord()
		}
		flags[name] = cmp.Or(flags[name], value)
	}
	return flags
}

func (c *call) readWord() string {
	if c.next >= len(c.words) {
		return ""
	}
	c.next++
	return c.words[c.next-1].value
}

// operands consumes the rest of the words, and returns those that are no flags or redirections.
func (c *call) operands() (values []string) {
	for {
		flags := c.readFlags("-t", "-s")
		c.signal = cmp.Or(c.signal, flags["-s"], flags["--signal"])
		if c.next >= len(c.words) || c.isRedirection(c.next) {
			return values
		}
		values = append(values, c.readWord())
	}
}

func (c *call) isRedirection(i int) bool {
	return c.words[i].redirected || strings.HasPrefix(c.line[c.words[i].end:], ">") && len(c.words[i].value) == 1
}

// replace replaces the words that have been read by a command of skein. cron's PATH has /usr/bin.
func (c *call) replace(format string, args ...any) []change {
	text := "skein -p " + c.project.Namespace + " " + fmt.Sprintf(format, args...)
	if c.inLoop {
		return c.advise(`for %s, use "%s"`, c.project.Name, text)
	}
	return []change{{namespace: c.project.Namespace, start: c.words[c.program].start, end: c.words[c.next-1].end, text: text}}
}

func (c *call) advise(format string, args ...any) []change {
	return []change{{namespace: c.project.Namespace, advice: fmt.Sprintf(format, args...)}}
}

// changesOf returns what must change in a command whose word at program is Docker.
func (p *Project) changesOf(cmd command, program int) []change {
	c := &call{command: cmd, project: p, program: program, next: program + 1}
	if path.Base(cmd.words[program].value) == "docker-compose" {
		return c.compose()
	}

	global := c.readFlags("-H", "--host", "-l", "-c")
	if host := cmp.Or(global["-H"], global["--host"]); host != "" && !strings.HasPrefix(host, "unix:") {
		return nil
	}
	verb := c.readWord()
	if verb == "container" {
		verb = c.readWord()
	}

	switch verb {
	case "compose":
		return c.compose()
	case "exec":
		return c.exec(p.serviceOf)
	case "run", "create":
		return c.run()
	case "ps", "ls":
		return c.list()
	case "image", "images", "pull", "push", "build", "tag", "rmi", "save", "volume", "network", "system", "login":
		return nil
	}

	var services []string
	operands := c.operands()
	for _, operand := range operands {
		name, _, _ := strings.Cut(operand, ":") // as in "docker cp"
		if service := p.serviceOf(name); service != "" {
			services = append(services, service)
		}
	}
	if len(services) == 0 {
		return nil
	}
	return c.manage(verb, services, len(services) == len(operands))
}

// serviceOf returns the service of a container, or "". name may be the list of a loop.
func (p *Project) serviceOf(name string) string {
	names := strings.Fields(name)
	if i := slices.IndexFunc(p.Containers, func(c Container) bool { return slices.Contains(names, c.Name) }); i >= 0 {
		return p.Containers[i].Service
	}
	return ""
}

// exec keeps the flags, which skein has too. Without -t, Docker allocates no terminal.
func (c *call) exec(serviceOf func(string) string) []change {
	first := c.next
	flags := c.readFlags()
	target := c.next
	service := serviceOf(c.readWord())
	for c.next < len(c.words) && c.words[c.next].start == c.words[target].start { // the items of a loop
		service = cmp.Or(service, serviceOf(c.readWord()))
	}
	if service == "" {
		return nil
	}

	isVariable := strings.Contains(c.text(target, c.next), "$")
	if isVariable || c.words[first].start == c.words[c.program].start {
		return c.advise(`use "skein -p %s exec -T %s -- COMMAND"`, c.project.Namespace, service)
	}
	var kept strings.Builder
	if _, has := flags["-T"]; !has {
		kept.WriteString("-T ")
	}
	for i := first; i < target; i++ {
		if !slices.Contains([]string{"-t", "-i", "-it", "-ti", "--tty", "--interactive"}, c.words[i].value) {
			kept.WriteString(c.text(i, i+1) + " ")
		}
	}
	return c.replace("exec %s%s --", kept.String(), service)
}

// manage handles the commands that act on whole services. isComplete means that they name nothing else.
func (c *call) manage(verb string, services []string, isComplete bool) []change {
	namespace := c.project.Namespace
	services = slices.Compact(services)
	scale := func(replicas string) string {
		return "scale " + strings.Join(services, "="+replicas+" ") + "=" + replicas
	}

	signal := strings.TrimPrefix(strings.ToUpper(c.signal), "SIG")
	if verb == "kill" && !slices.Contains([]string{"", "KILL", "9"}, signal) {
		return c.signalEach(services, signal)
	}

	var replacement string
	switch verb {
	case "restart":
		replacement = strings.TrimSpace("restart " + strings.Join(services, " "))
	case "stop", "pause", "kill":
		replacement = scale("0")
	case "start", "unpause":
		replacement = scale("1")
	case "logs":
		return c.advise(`use "skein -p %s logs %s"`, namespace, strings.Join(services, " "))
	case "cp":
		return c.advise(`use "skein -p %s cp", with deploy/%s in place of the container`, namespace, services[0])
	default:
		return c.advise(`Docker no longer runs it; "skein -p %s ps" lists the services`, namespace)
	}

	if verb == "kill" || !isComplete {
		return c.advise(`for %s, use "skein -p %s %s"`, strings.Join(services, ", "), namespace, replacement)
	}
	return c.replace("%s", replacement)
}

// signalEach handles a signal that usually makes a program reload its files, and keep running.
func (c *call) signalEach(services []string, signal string) (changes []change) {
	for _, service := range services {
		changes = append(changes, c.advise(`use "skein -p %s exec -T %s -- sh -c 'kill -%s 1'", or "skein -p %[1]s restart %[2]s" if the image has no shell`,
			c.project.Namespace, service, signal)...)
	}
	return changes
}

func (c *call) compose() []change {
	p := c.project
	if !c.selectsProject(c.readFlags("-f", "-p")) {
		return nil
	}

	verb := c.readWord()
	switch verb {
	case "exec":
		return c.exec(func(service string) string { return service })
	case "run":
		return c.advise(`use "skein run" in %s, with the same service and command`, p.Directory)
	case "up", "create", "pull", "build":
		return c.advise(`remove it, because skein starts and updates the project; "skein apply" in %s applies changed files`, p.Directory)
	case "down", "rm":
		return c.advise(`remove it; to stop a service for a while, use "skein -p %s scale SERVICE=0"`, p.Namespace)
	case "", "version", "config", "ls":
		return nil
	}

	services := c.operands()
	if len(services) == 0 && verb != "restart" {
		for _, container := range p.Containers {
			services = append(services, container.Service)
		}
	}
	if verb == "cp" || len(services) == 0 && verb != "restart" {
		return c.advise(`use "skein -p %s %s"`, p.Namespace, verb)
	}
	return c.manage(verb, services, true)
}

// selectsProject follows Compose, which also looks for its file in the parents of the working directory.
func (c *call) selectsProject(flags map[string]string) bool {
	p := c.project
	if name := cmp.Or(flags["-p"], flags["--project-name"], c.shell.variables["COMPOSE_PROJECT_NAME"]); name != "" && !strings.Contains(name, "$") {
		return c.selects(name, func(name string) bool { return name == p.Name })
	}

	isDirectory := func(pattern string) bool {
		matches, _ := path.Match(pattern, p.Directory) // an invalid pattern is a name
		return p.Directory != "" && (matches || pattern == p.Directory)
	}
	if file, _, _ := strings.Cut(cmp.Or(flags["-f"], flags["--file"], c.shell.variables["COMPOSE_FILE"]), ":"); file != "" {
		return c.selects(c.shell.resolve(file), func(file string) bool { return slices.Contains(p.Files, file) || isDirectory(path.Dir(file)) })
	}
	return c.selects(c.shell.resolve(flags["--project-directory"]), func(dir string) bool {
		return isDirectory(dir) || p.Directory != "" && strings.HasPrefix(dir, p.Directory+"/")
	})
}

// selects reports whether a value names the project in any pass of a loop, and sets inLoop.
func (c *call) selects(value string, isProject func(string) bool) bool {
	values := c.shell.alternatives(value)
	c.inLoop = len(values) > 1 || strings.ContainsAny(value, "*?")
	return slices.ContainsFunc(values, isProject)
}

// run finds the flags with which another container uses the project. A volume stays readable.
func (c *call) run() (changes []change) {
	p := c.project
	for i := c.next; i < len(c.words); i++ {
		flag, value, hasValue := strings.Cut(c.words[i].value, "=")
		last := i
		if !hasValue && i+1 < len(c.words) {
			last++
			value = c.words[last].value
		}
		name, rest, _ := strings.Cut(strings.TrimPrefix(value, "container:"), ":")

		switch flag {
		case "-v", "--volume":
			_, options, _ := strings.Cut(rest, ":")
			if slices.Contains(p.Volumes, name) && !slices.Contains(strings.Split(options, ","), "ro") {
				changes = append(changes, c.advise(`volume %s becomes read-only; if the job only reads it, add ":ro" to the mount`, name)...)
			}
		case "--mount":
			fields := strings.Split(value, ",")
			isSource := func(volume string) bool {
				return slices.Contains(fields, "source="+volume) || slices.Contains(fields, "src="+volume)
			}
			isReadOnly := slices.ContainsFunc(fields, func(field string) bool {
				return slices.Contains([]string{"ro", "readonly", "ro=true", "readonly=true"}, field)
			})
			if n := slices.IndexFunc(p.Volumes, isSource); n >= 0 && !isReadOnly {
				changes = append(changes, c.advise(`volume %s becomes read-only; if the job only reads it, add ",readonly" to the mount`, p.Volumes[n])...)
			}
		case "--volumes-from":
			if p.serviceOf(name) != "" {
				changes = append(changes, c.advise(`%s no longer has mounts; mount each volume with "-v VOLUME:PATH:ro"`, name)...)
			}
		case "--network", "--net", "--link", "--pid":
			if p.serviceOf(name) != "" || strings.HasPrefix(name, p.Name+"_") {
				changes = append(changes, c.advise(`a container in Docker no longer finds the services by name; use "skein -p %s exec" or "skein run"`, p.Namespace)...)
			}
		}
	}
	return changes
}

// list finds the filters that select the project's containers, as in "docker exec $(docker ps -qf name=db)".
func (c *call) list() []change {
	p := c.project
	if c.listsAllIDs() {
		return c.advise(`"docker ps" no longer lists %s; to stop a service for a while, use "skein -p %s scale SERVICE=0"`, p.Name, p.Namespace)
	}

	for _, w := range c.words[c.next:] {
		filter := strings.TrimPrefix(strings.TrimPrefix(w.value, "--filter="), "-f=")
		name, byName := strings.CutPrefix(filter, "name=")
		name = strings.Trim(name, "^/$")
		for _, container := range p.Containers {
			byLabel := filter == "label=com.docker.compose.project="+p.Name || filter == "label=com.docker.compose.service="+container.Service
			if byLabel || byName && name != "" && strings.Contains(container.Name, name) {
				return c.advise(`Docker no longer runs %s; use "skein -p %s exec -T %s -- COMMAND"`, container.Name, p.Namespace, container.Service)
			}
		}
	}
	return nil
}

// listsAllIDs reports whether "docker ps" prints the running containers for another command, as in
// "docker stop $(docker ps -q)".
func (c *call) listsAllIDs() bool {
	flags := c.words[c.next:]
	isOther := func(w word) bool {
		return !w.redirected && !slices.Contains([]string{"-q", "--quiet", "-a", "--all", "-aq", "-qa", "--no-trunc"}, w.value)
	}
	isQuiet := func(w word) bool { return strings.Contains(w.value, "q") }
	return slices.ContainsFunc(flags, isQuiet) && !slices.ContainsFunc(flags, isOther)
}

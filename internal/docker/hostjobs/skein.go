package hostjobs

import (
	"slices"
	"strings"
)

func isSkein(w word) bool { return isProgram(w, "skein") }

// composeCommands has the command of Compose for each one of skein's that jobs use on a project.
var composeCommands = map[string]string{
	"exec": "exec -T", "run": "run --rm", "cp": "cp", "logs": "logs", "restart": "restart", "scale": "scale", "apply": "up -d",
}

// skeinChangesOf returns what must change in a command whose word at program is skein.
func (p *Project) skeinChangesOf(cmd command, program int) []change {
	var verb, namespace string
	args := cmd.words[program+1:]
	for i := 0; i < len(args) && args[i].value != "--"; i++ {
		flag, value, hasValue := strings.Cut(args[i].value, "=")
		switch {
		case slices.Contains([]string{"-p", "--project-name", "-n", "--namespace"}, flag):
			if !hasValue && i+1 < len(args) {
				i++
				value = args[i].value
			}
			namespace = value
		case verb == "" && !strings.HasPrefix(flag, "-"):
			verb = flag
		}
	}

	isSelected := namespace == p.Namespace || namespace == "" && cmd.shell.dir == p.Directory
	if !isSelected || composeCommands[verb] == "" {
		return nil
	}
	c := &call{project: p}
	return c.advise(`run "docker compose %s" in %s instead`, composeCommands[verb], p.Directory)
}

package moveout

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// loginVariables describe a user's session, and do not belong in a file.
var loginVariables = []string{"HOME", "HOSTNAME", "LANG", "LOGNAME", "PATH", "PWD", "SHELL", "TERM", "USER"}

var variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_.-]*$`)

// storedVariables returns the names of the variables that the move adds to an env file. Those that configure
// Docker or Compose are left out, because the project's users can write the cluster's record.
func (p *plan) storedVariables() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p.project.Variables)), func(name string) bool {
		configuresDocker := strings.HasPrefix(name, "DOCKER_") || strings.HasPrefix(name, "COMPOSE_") && name != "COMPOSE_PROFILES"
		return slices.Contains(loginVariables, name) || configuresDocker || !variableName.MatchString(name)
	})
}

// writeEnvFiles gives the project's directory what only the cluster has, so that a later "docker compose
// up" needs no skein.
func (p *plan) writeEnvFiles() error {
	for _, file := range slices.Sorted(maps.Keys(p.project.EnvFiles)) {
		if err := p.appendTo(file, p.project.EnvFiles[file]); err != nil {
			return err
		}
	}

	var lines strings.Builder
	for _, name := range p.storedVariables() {
		lines.WriteString(name + "=" + quoteValue(p.project.Variables[name]) + "\n")
	}
	if lines.Len() == 0 {
		return nil
	}
	return p.appendTo(p.variablesFile(), lines.String())
}

var escapeValue = strings.NewReplacer(`\`, `\\`, `"`, `\"`, `$`, `\$`, "\n", `\n`, "\r", `\r`)

// quoteValue returns a value in the syntax of an env file.
func quoteValue(value string) string {
	if strings.ContainsAny(value, "'\\\n\r") {
		return `"` + escapeValue.Replace(value) + `"`
	}
	return "'" + value + "'"
}

// appendTo atomically adds lines to a file. A new file is private to the owner of the Compose file.
func (p *plan) appendTo(file, lines string) error {
	file = resolveLinks(file)
	text, err := os.ReadFile(file)
	isNew := errors.Is(err, fs.ErrNotExist)
	if err != nil && !isNew {
		return err
	}
	if len(text) > 0 && text[len(text)-1] != '\n' {
		text = append(text, '\n')
	}

	model := file
	if isNew {
		model = p.project.Files[0]
	}
	info, err := os.Stat(model)
	if err != nil {
		return err
	}
	mode := info.Mode().Perm()
	if isNew {
		mode = 0o600
	}

	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return atomicfile.ReplaceShared(file, func(f *os.File) error {
		_, err := f.Write(append(text, lines...))
		return errors.Join(err, f.Chown(compose.OwnerOf(info)), f.Chmod(mode))
	})
}

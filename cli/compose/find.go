package compose

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"

	project "github.com/compose-spec/compose-go/v2/cli"
)

// Find returns the Compose files for the directory: those listed in COMPOSE_FILE, or else the file
// with a default name. It returns nil if there are none.
func (o Options) Find() []string {
	if files := o.filesFromEnv(); len(files) > 0 {
		return files
	}
	for _, name := range project.DefaultFileNames {
		path := filepath.Join(o.Dir, name)
		if info, err := os.Stat(path); err == nil && !info.IsDir() {
			return []string{path}
		}
	}
	return nil
}

// filesFromEnv returns the files listed in COMPOSE_FILE. The variable is read from the process
// environment only if o.Dir is the working directory. Otherwise, or if it is unset, it is read from
// the env files of o.Dir.
func (o Options) filesFromEnv() []string {
	if o.Dir == "" {
		return nil
	}
	environ := map[string]string{}
	for _, variable := range o.Environ {
		name, value, _ := strings.Cut(variable, "=")
		environ[name] = value
	}
	fromFiles := map[string]string{}
	if files := o.envFiles(o.Dir); len(files) > 0 {
		if read, err := readVariables(environ, files); err == nil { // errors are reported when the project is loaded
			fromFiles = read
		}
	}
	value := func(name string) string {
		if text, ok := environ[name]; ok && isWorkingDir(o.Dir) {
			return text
		}
		return fromFiles[name]
	}
	text, separator := value("COMPOSE_FILE"), value("COMPOSE_PATH_SEPARATOR")
	if text == "" {
		return nil
	}
	if separator == "" {
		separator = string(os.PathListSeparator)
	}
	files := strings.Split(text, separator)
	for i, name := range files {
		if !filepath.IsAbs(name) {
			files[i] = filepath.Join(o.Dir, name)
		}
	}
	return files
}

func isWorkingDir(dir string) bool {
	wd, err := os.Getwd()
	if err != nil {
		return false
	}
	abs, err := filepath.Abs(dir)
	return err == nil && abs == wd
}

// envFiles returns the env files for a directory: those given by a flag or by COMPOSE_ENV_FILES, or
// else its .env file if there is one.
func (o Options) envFiles(dir string) []string {
	if len(o.EnvFiles) > 0 {
		return o.EnvFiles
	}
	for _, variable := range o.Environ {
		name, value, _ := strings.Cut(variable, "=")
		if name == "COMPOSE_ENV_FILES" && value != "" {
			return strings.Split(value, ",")
		}
		if disabled, err := strconv.ParseBool(value); name == "COMPOSE_DISABLE_ENV_FILE" && err == nil && disabled {
			return nil
		}
	}
	file := filepath.Join(dir, ".env")
	if info, err := os.Stat(file); err != nil || info.IsDir() {
		return nil
	}
	return []string{file}
}

// projectEnvFiles returns the env files of a project whose Compose files are in dir. If o.Dir is a
// different directory whose COMPOSE_FILE points to dir, the env files of o.Dir are also read and
// take precedence.
func (o Options) projectEnvFiles(dir string) []string {
	files := o.envFiles(dir)
	if len(o.filesFromEnv()) == 0 || filepath.Clean(dir) == filepath.Clean(o.Dir) {
		return files
	}
	for _, file := range o.envFiles(o.Dir) {
		if len(files) == 0 || files[0] != file {
			files = append(files, file)
		}
	}
	return files
}

package compose

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// projectFiles locates the Compose files of a project on disk.
type projectFiles struct {
	files   []source
	dir     string // base directory for relative paths
	fetched bool   // a file came from a URL, so the user may not have reviewed it
	tempDir string // holds files from stdin or URLs; "" if there are none
}

// Stdin is the name in [Options.Files] that stands for standard input.
const Stdin = "-"

// locate finds the project's files. compose-go reads only from disk, so the contents of
// [Options.Texts] are written to temporary files. The caller must call cleanup.
func (o Options) locate() (*projectFiles, error) {
	names := o.Files
	if len(o.filesFromEnv()) == 0 {
		names = withOverride(names)
	}
	if len(names) == 0 {
		return nil, errors.New("no Compose file specified")
	}
	p := &projectFiles{dir: "."}
	if _, inMemory := o.Texts[names[0]]; !inMemory {
		p.dir = filepath.Dir(names[0])
	}
	for _, name := range names {
		text, inMemory := o.Texts[name]
		if !inMemory && isPipe(name) {
			p.cleanup()
			return nil, fmt.Errorf(`%s is a pipe, which can be read only once; pass it on standard input, with "-f -"`, name)
		}
		if !inMemory {
			p.files = append(p.files, source{path: name, displayName: name})
			continue
		}
		path, err := p.write(text)
		if err != nil {
			p.cleanup()
			return nil, err
		}
		displayName := name
		if name == Stdin {
			displayName = "stdin"
		}
		p.fetched = p.fetched || name != Stdin
		p.files = append(p.files, source{path: path, displayName: displayName})
	}
	return p, nil
}

func (p *projectFiles) write(text []byte) (path string, err error) {
	if p.tempDir == "" {
		if p.tempDir, err = os.MkdirTemp("", "skein-compose-"); err != nil {
			return "", err
		}
	}
	file, err := os.CreateTemp(p.tempDir, "*.yaml")
	if err != nil {
		return "", err
	}
	_, err = file.Write(text)
	return file.Name(), errors.Join(err, file.Close())
}

// cleanup removes the temporary files.
func (p *projectFiles) cleanup() {
	if p.tempDir != "" {
		_ = os.RemoveAll(p.tempDir) // best effort; the OS cleans its temporary directory
	}
}

func (p *projectFiles) paths() []string {
	var out []string
	for _, file := range p.files {
		out = append(out, file.path)
	}
	return out
}

// source returns the name of the first Compose file for FileAnnotation. For a file on disk, this is
// the absolute path.
func (o Options) source() string {
	absolute, err := filepath.Abs(o.Files[0])
	if _, inMemory := o.Texts[o.Files[0]]; inMemory || err != nil {
		return o.Files[0]
	}
	return absolute
}

// refuseIfFetched refuses the local path if the Compose file came from a URL, and reports whether
// it did. Such a file must not send local files to the cluster, because the user may be running the
// command in a directory that contains keys. The .env file is exempt because its variables are
// meant for the Compose file.
func (c *converter) refuseIfFetched(path, at string) bool {
	if !c.fetched || path == filepath.Join(c.project.WorkingDir, ".env") {
		return false
	}
	if _, err := os.Lstat(path); err != nil {
		return false // a missing file cannot leak anything
	}
	c.refuse(at, "download the Compose file, review it, and apply the local copy", "a Compose file from a URL cannot use the local path %s", path)
	return true
}

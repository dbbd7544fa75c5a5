package compose

import (
	"errors"
	"os"
	"path/filepath"
)

// A place is where the files of a project are.
type place struct {
	files   []source
	folder  string // from which their relative paths lead
	fetched bool   // from an address: nobody may have read what they ask of this machine
	made    string // a folder for what is on no disk, "" if there is none
}

// Stdin is the name of the file that comes on standard input, among [Options.Files].
const Stdin = "-"

// place finds the files. The library reads them from disk, so what is in [Options.Texts] is written
// there until the place is left.
func (o Options) place() (*place, error) {
	names := o.Files
	if len(o.chosen()) == 0 {
		names = withOverride(names)
	}
	if len(names) == 0 {
		return nil, errors.New("no Compose file is named")
	}
	p := &place{folder: "."}
	if _, given := o.Texts[names[0]]; !given {
		p.folder = filepath.Dir(names[0])
	}
	for _, name := range names {
		text, given := o.Texts[name]
		if !given {
			p.files = append(p.files, source{path: name, shown: name})
			continue
		}
		path, err := p.write(text)
		if err != nil {
			p.leave()
			return nil, err
		}
		shown := name
		if name == Stdin {
			shown = "stdin"
		}
		p.fetched = p.fetched || name != Stdin
		p.files = append(p.files, source{path: path, shown: shown})
	}
	return p, nil
}

func (p *place) write(text []byte) (path string, err error) {
	if p.made == "" {
		if p.made, err = os.MkdirTemp("", "skein-compose-"); err != nil {
			return "", err
		}
	}
	file, err := os.CreateTemp(p.made, "*.yaml")
	if err != nil {
		return "", err
	}
	_, err = file.Write(text)
	return file.Name(), errors.Join(err, file.Close())
}

// leave removes what was written.
func (p *place) leave() {
	if p.made != "" {
		_ = os.RemoveAll(p.made) // it is in the folder for such files, which is emptied
	}
}

func (p *place) paths() []string {
	var out []string
	for _, file := range p.files {
		out = append(out, file.path)
	}
	return out
}

// source returns the first file as the project records it: its absolute path, if it has one.
func (o Options) source() string {
	absolute, err := filepath.Abs(o.Files[0])
	if _, given := o.Texts[o.Files[0]]; given || err != nil {
		return o.Files[0]
	}
	return absolute
}

// keepsOut refuses a file of this machine that a Compose file from an address would have sent to the
// cluster: who applies it may stand in a folder with keys. Variables in .env are meant for it.
func (c *converter) keepsOut(path, at string) bool {
	if !c.fetched || path == filepath.Join(c.project.WorkingDir, ".env") {
		return false
	}
	if _, err := os.Lstat(path); err != nil {
		return false // it takes nothing away
	}
	c.refuse(at, "download the Compose file, look at it, and apply that", "%s is of this machine: a file from the web does not get it", path)
	return true
}

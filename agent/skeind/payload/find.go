package payload

import (
	"context"
	"debug/buildinfo"
	"debug/elf"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/runtime/image/demo/archive"
)

const (
	module      = "github.com/skein-dev/skein"
	shimPackage = module + "/runtime/shim/skeeper"
	demoPackage = module + "/runtime/image/demo"
)

// The oldest runc that will do: 1.1 knows cgroup v2 and the seccomp actions that
// profiles of today name.
const leastMajor, leastMinor = 1, 1

// versionWait bounds how long a program may take to tell its version.
const versionWait = 10 * time.Second

// A Want is what an agent needs.
type Want struct {
	Runc string // FILE of a program to use as runc; empty: the carried one, or one that is found
	Demo bool   // the demo images, too
}

// Programs are what an agent needs beside itself. Each function reads its program
// anew, so that nobody holds the memory for long.
type Programs struct {
	Runc        func() ([]byte, error)
	RuncVersion string
	// Resident returns the program runtime/runc/resident. It is nil unless the embedded runc is
	// used, because it would bypass any other.
	Resident func() ([]byte, error)
	Shim     func() ([]byte, error)
	// Demo returns the archive of the demo images: an OCI layout tar compressed by
	// zstd.
	Demo func() ([]byte, error)
}

// A MissingError says that a program is needed and not there, or will not do.
type MissingError struct{ text, hint string }

func (e *MissingError) Error() string { return e.text }

// Hint says how to get it.
func (e *MissingError) Hint() string { return e.hint }

// Find finds the programs that are wanted, or fails with a [MissingError].
func Find(ctx context.Context, want Want) (Programs, error) {
	self, err := os.Executable()
	if err != nil {
		return Programs{}, fmt.Errorf("find this program: %w", err)
	}
	f := finder{carried: files, beside: filepath.Dir(self)}
	if info, ok := debug.ReadBuildInfo(); ok {
		f.version = info.Main.Version
	}
	return f.find(ctx, want)
}

// A finder looks for programs.
type finder struct {
	carried fs.FS
	beside  string // the folder of this program
	version string // of its module, as the Go toolchain noted it
}

func (f finder) find(ctx context.Context, want Want) (Programs, error) {
	var p Programs
	var err error
	if want.Runc == "" && carries(f.carried, runcFile) && carries(f.carried, residentFile) {
		p.Resident = func() ([]byte, error) { return unfold(f.carried, residentFile) }
	}
	if p.Runc, p.RuncVersion, err = f.runc(ctx, want.Runc); err != nil {
		return p, err
	}
	if p.Shim, err = f.own("skeeper", shimPackage); err != nil {
		return p, err
	}
	if !want.Demo {
		p.Demo = func() ([]byte, error) { return nil, errNotCarried }
		return p, nil
	}
	p.Demo, err = f.demo()
	return p, err
}

func (f finder) runc(ctx context.Context, named string) (program func() ([]byte, error), version string, err error) {
	path := named
	if named == "" {
		if carries(f.carried, runcFile) {
			return func() ([]byte, error) { return unfold(f.carried, runcFile) }, RuncVersion, nil
		}
		if path = f.look("runc"); path == "" {
			return nil, "", &MissingError{
				text: "this skeind was built without runc, and there is none beside it (" + f.beside + ") or in PATH",
				hint: "install your distribution's runc (apt-get install runc), or name one with --runc FILE",
			}
		}
	}
	if version, err = runcVersion(ctx, path); err != nil {
		return nil, "", err
	}
	return func() ([]byte, error) { return readProgram(path) }, version, nil
}

// runcVersion asks a program that has runc's command line which one it is.
func runcVersion(ctx context.Context, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, versionWait)
	defer cancel()
	out, err := exec.CommandContext(ctx, path, "--version").Output() //nolint:gosec // root has named it, or its PATH
	if err != nil {
		return "", &MissingError{text: fmt.Sprintf("%s does not tell its version: %v", path, err), hint: "name a program that works as runc does with --runc FILE"}
	}
	line, _, _ := strings.Cut(string(out), "\n")
	name, version, ok := strings.Cut(strings.TrimSpace(line), " version ")
	if !ok {
		return "", &MissingError{
			text: fmt.Sprintf("%s is no runc: asked for its version it says %q", path, line),
			hint: "name a program that works as runc does with --runc FILE",
		}
	}
	if name != "runc" {
		return version + " (" + name + ")", nil // whoever chose it knows it
	}
	if !newEnough(version) {
		return "", &MissingError{
			text: fmt.Sprintf("%s is runc %s, and skein needs %d.%d or newer", path, version, leastMajor, leastMinor),
			hint: "install a newer one, and name it with --runc FILE",
		}
	}
	return version, nil
}

// newEnough reads versions like 1.1.5+ds1 and 1.2.0-rc.1.
func newEnough(version string) bool {
	parts := strings.SplitN(version, ".", 3)
	if len(parts) < 2 {
		return false
	}
	major, merr := strconv.Atoi(parts[0])
	minor, nerr := strconv.Atoi(parts[1])
	return errors.Join(merr, nerr) == nil && (major > leastMajor || major == leastMajor && minor >= leastMinor)
}

// own finds a program of this module: carried, or as "go install" has put it.
func (f finder) own(name, pkg string) (func() ([]byte, error), error) {
	if carries(f.carried, name+".zst") {
		return func() ([]byte, error) { return unfold(f.carried, name+".zst") }, nil
	}
	version := "latest"
	if strings.HasPrefix(f.version, "v") {
		version, _, _ = strings.Cut(f.version, "+") // what was changed since is nowhere to be had
	}
	hint := "CGO_ENABLED=0 go install " + pkg + "@" + version + ", or build skeind with \"make\", which puts it inside"
	path := f.look(name)
	if path == "" {
		return nil, &MissingError{text: "this skeind was built without " + name + ", and there is none beside it (" + f.beside + ") or in PATH", hint: hint}
	}
	info, err := buildinfo.ReadFile(path)
	if err != nil || info.Path != pkg {
		return nil, &MissingError{text: path + " is not skein's " + name, hint: hint}
	}
	if theirs := info.Main.Version; released(theirs) && released(f.version) && theirs != f.version {
		return nil, &MissingError{text: fmt.Sprintf("%s is of version %s, and this skeind of %s", path, theirs, f.version), hint: hint}
	}
	return func() ([]byte, error) { return readProgram(path) }, nil
}

// released tells whether a version says anything.
func released(version string) bool { return version != "" && version != "(devel)" }

func (f finder) demo() (func() ([]byte, error), error) {
	if carries(f.carried, "demo.tar.zst") {
		return func() ([]byte, error) { return read(f.carried, "demo.tar.zst") }, nil
	}
	program, err := f.own("demo", demoPackage)
	if err != nil {
		return nil, err
	}
	if path := f.look("demo"); !static(path) {
		return nil, &MissingError{
			text: path + " needs libraries, which its image does not have",
			hint: "CGO_ENABLED=0 go install " + demoPackage + "@latest",
		}
	}
	return func() ([]byte, error) {
		code, err := program()
		if err != nil {
			return nil, err
		}
		return archive.Build(code, runtime.GOARCH)
	}, nil
}

// static tells whether a program runs without a dynamic linker.
func static(path string) bool {
	f, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // it was only read
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP {
			return false
		}
	}
	return true
}

// look finds a program beside this one, then in PATH; empty: there is none.
func (f finder) look(name string) string {
	if path, err := exec.LookPath(filepath.Join(f.beside, name)); err == nil {
		return path
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return ""
	}
	return path
}

func readProgram(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Size() > maxProgram {
		return nil, fmt.Errorf("%s has %d bytes, which is more than any program of its kind", path, info.Size())
	}
	return os.ReadFile(path)
}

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

// The oldest supported runc. Version 1.1 supports cgroup v2 and the seccomp actions in current
// profiles.
const minMajor, minMinor = 1, 1

// versionTimeout limits the run time of "runc --version".
const versionTimeout = 10 * time.Second

// Options selects the programs that Find returns.
type Options struct {
	Runc string // path of the runc binary; if empty, the embedded or an installed one is used
	Demo bool   // whether the demo images are required
}

// Programs provides the binaries that the agent needs. Each function reads its binary again on
// every call, so that the contents do not stay in memory.
type Programs struct {
	Runc        func() ([]byte, error)
	RuncVersion string
	// Resident returns the binary built from runtime/runc/resident. It is nil unless the embedded
	// runc is used, because the resident program would bypass an external runc.
	Resident func() ([]byte, error)
	Shim     func() ([]byte, error)
	// Demo returns the archive of the demo images: an OCI layout tar compressed by
	// zstd.
	Demo func() ([]byte, error)
}

// MissingError reports that a required program is missing or unsuitable.
type MissingError struct{ text, hint string }

func (e *MissingError) Error() string { return e.text }

// Hint describes how to install the program.
func (e *MissingError) Hint() string { return e.hint }

// Find locates the required programs, or returns a [MissingError].
func Find(ctx context.Context, opts Options) (Programs, error) {
	self, err := os.Executable()
	if err != nil {
		return Programs{}, fmt.Errorf("locate the skeind binary: %w", err)
	}
	f := finder{embedded: files, dir: filepath.Dir(self)}
	if info, ok := debug.ReadBuildInfo(); ok {
		f.version = info.Main.Version
	}
	return f.find(ctx, opts)
}

// finder searches for programs.
type finder struct {
	embedded fs.FS
	dir      string // the directory of the running binary
	version  string // the module version from the build information
}

func (f finder) find(ctx context.Context, opts Options) (Programs, error) {
	var p Programs
	var err error
	if opts.Runc == "" && contains(f.embedded, runcFile) && contains(f.embedded, residentFile) {
		p.Resident = func() ([]byte, error) { return decompress(f.embedded, residentFile) }
	}
	if p.Runc, p.RuncVersion, err = f.runc(ctx, opts.Runc); err != nil {
		return p, err
	}
	if p.Shim, err = f.moduleProgram("skeeper", shimPackage); err != nil {
		return p, err
	}
	if !opts.Demo {
		p.Demo = func() ([]byte, error) { return nil, errNotEmbedded }
		return p, nil
	}
	p.Demo, err = f.demo()
	return p, err
}

func (f finder) runc(ctx context.Context, override string) (program func() ([]byte, error), version string, err error) {
	path := override
	if override == "" {
		if contains(f.embedded, runcFile) {
			return func() ([]byte, error) { return decompress(f.embedded, runcFile) }, RuncVersion, nil
		}

		path = f.lookPath("runc")
		if path == "" {
			return nil, "", &MissingError{
				text: "this skeind was built without runc, and runc was not found in " + f.dir + " or in PATH",
				hint: "install your distribution's runc (apt-get install runc), or pass --runc FILE",
			}
		}
	}
	if version, err = runcVersion(ctx, path); err != nil {
		return nil, "", err
	}
	return func() ([]byte, error) { return readProgram(path) }, version, nil
}

// runcVersion returns the version of a runc-compatible program.
func runcVersion(ctx context.Context, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, path, "--version").Output()
	if err != nil {
		return "", &MissingError{text: fmt.Sprintf("cannot get the version of %s: %v", path, err), hint: "pass a runc-compatible program with --runc FILE"}
	}
	line, _, _ := strings.Cut(string(out), "\n")
	name, version, ok := strings.Cut(strings.TrimSpace(line), " version ")
	if !ok {
		return "", &MissingError{
			text: fmt.Sprintf("%s is not runc: --version printed %q", path, line),
			hint: "pass a runc-compatible program with --runc FILE",
		}
	}
	if name != "runc" {
		return version + " (" + name + ")", nil // the user chose this runtime, so its version is not checked
	}
	if !newEnough(version) {
		return "", &MissingError{
			text: fmt.Sprintf("%s is runc %s, but skein requires %d.%d or later", path, version, minMajor, minMinor),
			hint: "install a newer runc, and pass it with --runc FILE",
		}
	}
	return version, nil
}

// newEnough reports whether a version such as 1.1.5+ds1 or 1.2.0-rc.1 is supported.
func newEnough(version string) bool {
	parts := strings.SplitN(version, ".", 3)
	if len(parts) < 2 {
		return false
	}
	major, merr := strconv.Atoi(parts[0])
	minor, nerr := strconv.Atoi(parts[1])
	return errors.Join(merr, nerr) == nil && (major > minMajor || major == minMajor && minor >= minMinor)
}

// moduleProgram locates one of this module's programs, either embedded or installed by "go
// install".
func (f finder) moduleProgram(name, pkg string) (func() ([]byte, error), error) {
	if contains(f.embedded, name+".zst") {
		return func() ([]byte, error) { return decompress(f.embedded, name+".zst") }, nil
	}
	version := "latest"
	if strings.HasPrefix(f.version, "v") {
		version, _, _ = strings.Cut(f.version, "+") // a "+dirty" version cannot be downloaded
	}
	hint := `run "CGO_ENABLED=0 go install ` + pkg + "@" + version + `" to install the program, or build skeind with "make" to embed it`
	path := f.lookPath(name)
	if path == "" {
		return nil, &MissingError{text: "this skeind was built without " + name + ", which was not found in " + f.dir + " or in PATH", hint: hint}
	}
	info, err := buildinfo.ReadFile(path)
	if err != nil || info.Path != pkg {
		return nil, &MissingError{text: path + " is not skein's " + name + " program", hint: hint}
	}
	if found := info.Main.Version; knownVersion(found) && knownVersion(f.version) && found != f.version {
		return nil, &MissingError{text: fmt.Sprintf("%s has version %s, but this skeind has version %s", path, found, f.version), hint: hint}
	}
	return func() ([]byte, error) { return readProgram(path) }, nil
}

// knownVersion reports whether version identifies a specific build.
func knownVersion(version string) bool { return version != "" && version != "(devel)" }

func (f finder) demo() (func() ([]byte, error), error) {
	if contains(f.embedded, "demo.tar.zst") {
		return func() ([]byte, error) { return read(f.embedded, "demo.tar.zst") }, nil
	}
	program, err := f.moduleProgram("demo", demoPackage)
	if err != nil {
		return nil, err
	}
	if path := f.lookPath("demo"); !static(path) {
		return nil, &MissingError{
			text: path + " is dynamically linked, but the demo image has no shared libraries",
			hint: `run "CGO_ENABLED=0 go install ` + demoPackage + `@latest" to install a static binary`,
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

// static reports whether a program is statically linked.
func static(path string) bool {
	f, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP {
			return false
		}
	}
	return true
}

// lookPath searches for a program next to the running binary, then in PATH. It returns "" if there
// is none.
func (f finder) lookPath(name string) string {
	if path, err := exec.LookPath(filepath.Join(f.dir, name)); err == nil {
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
		return nil, fmt.Errorf("%s is too large: %d bytes", path, info.Size())
	}
	return os.ReadFile(path)
}

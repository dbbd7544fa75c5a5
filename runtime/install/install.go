// Package install replaces the build of skein on a host that runs it as a systemd service, and
// returns to the previous build if the new one does not become ready.
//
// The agent prepares an upgrade with an [Installer]. A [Supervisor] carries it out. The supervisor
// is a copy of the old program in a systemd unit of its own, so it depends on neither the new build
// nor the cluster, and it runs again after a power loss. Both use PREFIX/lib/skein-upgrade:
//
//	staged/        an upgrade that has been checked
//	active/        the last upgrade that began; staged/ is renamed to it
//	  job.json     the upgrade's description and state
//	  skeind       the old program
//	  next/        the new files, if they come from an archive
//	  previous/    the files that those replace
//	  next.deb     the new package, if there is one
//	  previous.deb the installed package, rebuilt from its files
//
// The new build reads job.json and starts the old program to revert the upgrade. Later builds must
// therefore keep the meaning of these files.
package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// The types of package.
const (
	TypeDeb     = "deb"
	TypeArchive = "archive"
)

// SuperviseCommand is the command of skeind that runs a Supervisor.
const SuperviseCommand = "supervise-upgrade"

// A Build is a version of skeind in a package.
type Build struct {
	Checksum string `json:"sha256"`
	Version  string `json:"version"`
	Format   uint32 `json:"format"` // the newest stored format that it supports
}

// Status describes a host's installation.
type Status struct {
	Type     string // of the package that the host needs
	Refusal  string // why the host cannot be upgraded
	Locked   bool   // another program is using dpkg
	Spare    int64  // free bytes beyond those that an installation needs
	Staged   Build  // zero if nothing is staged
	Previous string // the version to which the host can return
	Busy     bool   // the supervisor is working, or is about to
	Ticket   string // of the last installation or reversal
	Failure  string // why that failed
}

// Config describes the running agent.
type Config struct {
	System  System
	Program string   // the path of skeind, in PREFIX/bin
	Version string   // of the running build
	Args    []string // the flags of "skeind run"
	DataDir string
	ShimDir string
	Socket  string
}

// An Installer prepares upgrades and starts their supervisor. Status may be called at any time. Calls
// of the other methods must not overlap.
type Installer struct {
	cfg Config

	mu          sync.Mutex
	packageType string // empty until it is known
}

// New returns an Installer.
func New(cfg Config) *Installer { return &Installer{cfg: cfg} }

func prefixOf(program string) string { return filepath.Dir(filepath.Dir(program)) }

func (in *Installer) root() string {
	return filepath.Join(prefixOf(in.cfg.Program), "lib", "skein-upgrade")
}

func (in *Installer) staged() jobDir { return jobDir(filepath.Join(in.root(), "staged")) }

func (in *Installer) active() jobDir { return jobDir(filepath.Join(in.root(), "active")) }

// workingCopies is how many times the size of skeind an upgrade needs on disk. That covers the new
// files, the rebuilt package and dpkg's temporary files, each with the CLI.
const workingCopies = 5

// Status describes the installation.
func (in *Installer) Status(ctx context.Context) Status {
	s := Status{Locked: in.cfg.System.dpkgLocked()}
	var err error
	if s.Type, err = in.installedType(ctx); err != nil {
		s.Refusal = err.Error()
	}
	var disk unix.Statfs_t
	if program, err := os.Stat(in.cfg.Program); err == nil && unix.Statfs(in.cfg.Program, &disk) == nil {
		s.Spare = int64(disk.Bavail)*disk.Bsize - workingCopies*program.Size()
	}
	if j, err := in.staged().read(); err == nil && j.From == in.cfg.Version {
		s.Staged = j.To
	}
	switch j, err := in.active().read(); {
	case err == nil:
		s.Busy = j.busy(in.cfg.System.Now())
		s.Ticket = j.Ticket
		s.Failure = j.Failure
		if j.To.Version == in.cfg.Version {
			s.Previous = j.From
		}
	case !errors.Is(err, fs.ErrNotExist):
		s.Busy = true // the supervisor may be running
	}
	return s
}

func (in *Installer) installedType(ctx context.Context) (string, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.packageType != "" {
		return in.packageType, nil
	}
	if filepath.Base(in.cfg.Program) != "skeind" || filepath.Base(filepath.Dir(in.cfg.Program)) != "bin" {
		return "", fmt.Errorf("%s was not installed from a package or an archive", in.cfg.Program)
	}
	owned, err := in.cfg.System.dpkgOwns(ctx, in.cfg.Program)
	if err != nil {
		return "", err
	}

	in.packageType = TypeArchive
	if owned {
		in.packageType = TypeDeb
	}
	return in.packageType, nil
}

// Stage checks a package, and saves all that is needed to install it and to return from it. It does
// not change the installation.
func (in *Installer) Stage(ctx context.Context, path, checksum string) (err error) {
	dir := in.staged()
	if err := os.RemoveAll(string(dir)); err != nil {
		return err
	}
	if err := os.MkdirAll(string(dir), 0o700); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = os.RemoveAll(string(dir)) // report the original error
		}
	}()
	j := &job{State: stateStaged, From: in.cfg.Version, Program: in.cfg.Program, DataDir: in.cfg.DataDir, ShimDir: in.cfg.ShimDir, Socket: in.cfg.Socket}
	if j.Type, err = in.installedType(ctx); err != nil {
		return err
	}
	if installed, err := in.describe(ctx, in.cfg.Program); err != nil {
		return err
	} else if installed.Version != in.cfg.Version {
		return fmt.Errorf(`%s is installed, but %s is running; run "systemctl reload skein"`, installed.Version, in.cfg.Version)
	}
	stage := in.stageArchive
	if j.Type == TypeDeb {
		stage = in.stageDeb
	}
	if err := stage(ctx, path, j); err != nil {
		return err
	}
	if err := place(in.cfg.Program, dir.program()); err != nil {
		return err
	}
	if err := syncTree(string(dir)); err != nil {
		return err
	}
	j.To.Checksum = checksum
	return dir.write(j)
}

var versionPattern = regexp.MustCompile(`^skeind (\S+) \(.*linux/(\w+), format (\d+)`)

// describe asks a copy of skeind for its version.
func (in *Installer) describe(ctx context.Context, program string) (Build, error) {
	out, err := in.cfg.System.Run(ctx, nil, program, "version")
	if errors.Is(err, unix.ENOEXEC) {
		return Build{}, fmt.Errorf("the package is not for this host's architecture, %s", runtime.GOARCH)
	}
	if err != nil {
		return Build{}, fmt.Errorf("the program does not run: %w", err)
	}
	match := versionPattern.FindStringSubmatch(out)
	if match == nil {
		return Build{}, errors.New("the program does not report a version of skeind")
	}
	if match[2] != runtime.GOARCH { // the host emulates it
		return Build{}, fmt.Errorf("the package is for the architecture %s instead of %s", match[2], runtime.GOARCH)
	}
	format, err := strconv.ParseUint(match[3], 10, 32)
	return Build{Version: match[1], Format: uint32(format)}, err
}

// check verifies that a new program runs on this host with the current settings.
func (in *Installer) check(ctx context.Context, program string) (Build, error) {
	build, err := in.describe(ctx, program)
	if err != nil {
		return build, err
	}
	if _, err := in.cfg.System.Run(ctx, nil, program, slices.Concat([]string{"run"}, in.cfg.Args, []string{"--check"})...); err != nil {
		return build, fmt.Errorf("%s would fail to start: %w", build.Version, err)
	}
	return build, nil
}

// Install starts the supervisor, which installs the staged package.
func (in *Installer) Install(ctx context.Context, ticket, checksum string) error {
	dir := in.staged()
	j, err := dir.read()
	if errors.Is(err, fs.ErrNotExist) || err == nil && (j.To.Checksum != checksum || j.From != in.cfg.Version) {
		return errors.New("the package is not staged")
	}
	if err != nil {
		return err
	}
	if err := os.RemoveAll(string(in.active())); err != nil {
		return err
	}
	if err := os.Rename(string(dir), string(in.active())); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.SyncDir(in.root()), atomicfile.SyncDir(filepath.Dir(in.root()))); err != nil {
		return err
	}
	return in.start(ctx, j, stateInstallRequested, ticket)
}

// Revert starts the supervisor, which returns to the build before the last installation.
func (in *Installer) Revert(ctx context.Context, ticket string) error {
	j, err := in.active().read()
	if errors.Is(err, fs.ErrNotExist) || err == nil && j.To.Version != in.cfg.Version {
		return errors.New("there is no copy of the previous build")
	}
	if err != nil {
		return err
	}
	return in.start(ctx, j, stateRevertRequested, ticket)
}

func (in *Installer) start(ctx context.Context, j *job, state, ticket string) error {
	if err := in.cfg.System.enableSupervisor(ctx, in.active()); err != nil {
		return err
	}
	j.State = state
	j.Ticket = ticket
	j.Failure = ""
	j.Requested = in.cfg.System.Now()
	if err := in.active().write(j); err != nil {
		return err
	}
	// "restart" also works while the previous supervisor is still exiting.
	_, err := in.cfg.System.Run(ctx, nil, "systemctl", "restart", "--no-block", supervisorUnit)
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the supervisor may have started, so its outcome counts
	}
	return err
}

// Discard deletes the staged package, the previous build and the supervisor's unit.
func (in *Installer) Discard() error {
	return errors.Join(in.cfg.System.removeSupervisor(), os.RemoveAll(in.root()))
}

package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

const packageName = "skein"

// dpkgOwns reports whether a file belongs to the installed package.
func (s System) dpkgOwns(ctx context.Context, path string) (bool, error) {
	if _, err := os.Stat(filepath.Join(s.DpkgDir, "info", packageName+".list")); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	files, err := s.Run(ctx, nil, "dpkg-query", "--listfiles", packageName)
	return strings.Contains("\n"+files, "\n"+path+"\n"), err
}

// lockPath returns the lock that apt, unattended-upgrades and dpkg hold while they work.
func (s System) lockPath() string { return filepath.Join(s.DpkgDir, "lock-frontend") }

func (s System) dpkgLocked() bool {
	f, err := os.Open(s.lockPath())
	if err != nil {
		return false
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// lockDpkg takes the lock, which lasts until the file is closed.
func (s System) lockDpkg() (*os.File, error) {
	f, err := os.OpenFile(s.lockPath(), os.O_RDWR|os.O_CREATE, 0o640)
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		f.Close()
		return nil, fmt.Errorf("lock dpkg: %w", err)
	}
	return f, nil
}

// installDeb installs a package. The caller must hold the lock. The package's postinst script leaves
// the reload to the supervisor.
func (s System) installDeb(ctx context.Context, path string) error {
	_, err := s.Run(ctx, []string{"DPKG_FRONTEND_LOCKED=1", "DEBIAN_FRONTEND=noninteractive", "SKEIN_SUPERVISED_UPGRADE=1"}, "dpkg", "--install", path)
	return err
}

// stageDeb checks a package, and rebuilds the installed one.
func (in *Installer) stageDeb(ctx context.Context, path string, j *job) error {
	dir := in.staged()
	run := in.cfg.System.Run
	fields, err := run(ctx, nil, "dpkg-deb", "--show", "--showformat=${Package} ${Architecture}", path)
	if err != nil {
		return err
	}
	if want := packageName + " " + runtime.GOARCH; fields != want {
		return fmt.Errorf("the package has the name and architecture %q instead of %q", fields, want)
	}
	if _, err := run(ctx, nil, "dpkg-deb", "--extract", path, dir.join("next")); err != nil {
		return err
	}
	if j.To, err = in.check(ctx, dir.join("next"+j.Program)); err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(dir.join("next")), place(path, dir.join("next.deb"))); err != nil {
		return err
	}
	if err := in.cfg.System.repack(ctx, dir.join("previous"), dir.join("previous.deb")); err != nil {
		return fmt.Errorf("save the installed package: %w", err)
	}
	return os.RemoveAll(dir.join("previous"))
}

// repack builds a package from the installed files, in the directory tree. A host does not usually
// keep the file from which it was installed.
func (s System) repack(ctx context.Context, tree, output string) error {
	if err := s.saveControl(ctx, filepath.Join(tree, "DEBIAN")); err != nil {
		return err
	}
	files, err := s.Run(ctx, nil, "dpkg-query", "--listfiles", packageName)
	if err != nil {
		return err
	}
	for line := range strings.Lines(files) {
		path := strings.TrimSuffix(line, "\n")
		info, err := os.Stat(path)
		switch {
		case !filepath.IsAbs(path), errors.Is(err, fs.ErrNotExist): // a note on a diversion, or an excluded file
			continue
		case err == nil && info.IsDir():
			err = os.MkdirAll(filepath.Join(tree, path), 0o755)
		case err == nil:
			err = place(path, filepath.Join(tree, path))
		}
		if err != nil {
			return err
		}
	}
	_, err = s.Run(ctx, nil, "dpkg-deb", "--root-owner-group", "-Znone", "--build", tree, output)
	return err
}

// saveControl writes the control files of the installed package to dir.
func (s System) saveControl(ctx context.Context, dir string) error {
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o755)); err != nil { // dpkg-deb checks the mode
		return err
	}
	status, err := s.Run(ctx, nil, "dpkg-query", "--status", packageName)
	if err != nil {
		return err
	}
	var control strings.Builder
	for line := range strings.Lines(status) {
		switch field, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": "); {
		case field == "Status" && value != "install ok installed":
			return fmt.Errorf("dpkg reports it as %q; it must be installed completely, and not be on hold", value)
		case field != "Status" && field != "Config-Version":
			control.WriteString(line)
		}
	}
	if err := writeFile(filepath.Join(dir, "control"), 0o644, strings.NewReader(control.String())); err != nil {
		return err
	}
	names, err := s.Run(ctx, nil, "dpkg-query", "--control-list", packageName)
	if err != nil {
		return err
	}
	for name := range strings.FieldsSeq(names) {
		if name == "md5sums" { // dpkg computes them
			continue
		}
		text, err := s.Run(ctx, nil, "dpkg-query", "--control-show", packageName, name)
		if err != nil {
			return err
		}
		if err := writeFile(filepath.Join(dir, name), 0o755, strings.NewReader(text)); err != nil {
			return err
		}
	}
	return nil
}

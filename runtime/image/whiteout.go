package image

import (
	"archive/tar"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// whiteouts collects the whiteouts of a layer. A whiteout affects only lower layers, never the
// layer's own files, regardless of its position in the tar. Whiteouts are therefore applied last.
type whiteouts struct {
	list []hiddenPath
	seen map[string]bool
}

// hiddenPath is a path that a whiteout removes from the lower layers.
type hiddenPath struct {
	path     string
	uid, gid int
}

const opaque = whiteout + whiteout + ".opq"

// collect records h if it is a whiteout, and otherwise lets it be written. Symbolic links in path
// have already been resolved.
func (w *whiteouts) collect(h *tar.Header, path string) (write bool, err error) {
	dir, base := filepath.Split(path)
	name, isWhiteout := strings.CutPrefix(base, whiteout)
	switch {
	case !isWhiteout:
		return true, nil
	case base == opaque:
		return false, setOpaque(filepath.Clean(dir))
	}
	if target := filepath.Join(dir, name); !w.seen[target] {
		if w.seen == nil {
			w.seen = map[string]bool{}
		}
		w.seen[target] = true
		w.list = append(w.list, hiddenPath{target, h.Uid, h.Gid})
	}
	return false, nil
}

func setOpaque(dir string) error {
	if err := unix.Setxattr(dir, "trusted.overlay.opaque", []byte{'y'}, 0); err != nil {
		return fmt.Errorf("mark %q as opaque: %w", dir, err)
	}
	return nil
}

// apply writes the whiteouts in overlayfs format. Where the layer has no entry at the hidden path,
// it creates a character device. A file at that path already hides the lower entry, and a directory
// at that path is marked opaque.
func (w *whiteouts) apply() error {
	for _, h := range w.list {
		dir := filepath.Dir(h.path)
		if resolved, err := filepath.EvalSymlinks(dir); err != nil || resolved != dir {
			continue // the layer has replaced the parent directory
		}
		info, err := os.Lstat(h.path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			err = hide(dir, h)
		case err == nil && info.IsDir():
			err = setOpaque(h.path)
		}
		if err != nil {
			return fmt.Errorf("whiteout of %q: %w", h.path, err)
		}
	}
	return nil
}

// hide creates the whiteout device and preserves the timestamps of dir.
func hide(dir string, h hiddenPath) error {
	before, err := os.Stat(dir)
	if err != nil {
		return err
	}
	if err := unix.Mknod(h.path, unix.S_IFCHR, 0); err != nil {
		return err
	}
	st := before.Sys().(*syscall.Stat_t)
	return errors.Join(os.Lchown(h.path, h.uid, h.gid), unix.UtimesNanoAt(unix.AT_FDCWD, dir, []unix.Timespec{
		{Sec: st.Atim.Sec, Nsec: st.Atim.Nsec}, {Sec: st.Mtim.Sec, Nsec: st.Mtim.Nsec},
	}, 0))
}

// skipWhiteouts drops the whiteouts of the lowest layer, which has nothing to hide.
func skipWhiteouts(_ *tar.Header, path string) (write bool, err error) {
	return !strings.HasPrefix(filepath.Base(path), whiteout), nil
}

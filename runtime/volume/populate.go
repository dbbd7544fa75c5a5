package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// Root is the owner and mode of a volume's top directory.
type Root struct {
	UID, GID int
	Mode     uint32 // as for chmod(2)
}

// apply sets the owner and the mode of dir. A nil Root lets any user write.
func (r *Root) apply(dir string) error {
	mode := uint32(0o777)
	if r != nil {
		if err := os.Lchown(dir, r.UID, r.GID); err != nil {
			return err
		}
		mode = r.Mode
	}
	if err := unix.Chmod(dir, mode); err != nil {
		return &fs.PathError{Op: "chmod", Path: dir, Err: err}
	}
	return nil
}

// populate copies the image's files into an existing volume if the volume is empty. The volume may
// be mounted, so the copy is made in place. The volume's root directory takes the owner and mode of
// the image's directory only if its owner and mode still equal v.Root. Otherwise they are kept,
// because another container may have set them.
func (s *Store) populate(ctx context.Context, v Persistent, dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.Readdirnames(1); !errors.Is(err, io.EOF) {
		return err
	}
	var st unix.Stat_t
	if err := unix.Lstat(dir, &st); err != nil {
		return &fs.PathError{Op: "lstat", Path: dir, Err: err}
	}
	from, err := v.Seed(ctx)
	if err == nil {
		err = s.copyImage(ctx, from, v.ID, dir)
	}
	if before := (Root{UID: int(st.Uid), GID: int(st.Gid), Mode: st.Mode & 0o7777}); v.Root == nil || before != *v.Root {
		err = errors.Join(err, before.apply(dir))
	}
	if err != nil {
		return fmt.Errorf("copy the image's files: %w", err)
	}
	return nil
}

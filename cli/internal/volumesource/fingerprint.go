package volumesource

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"path/filepath"
)

// Fingerprint returns a value that changes with any file in a local directory. It reads no contents, and
// relies on the time of each inode's last change, which a program cannot set. It survives a reboot.
func Fingerprint(ctx context.Context, dir string) (string, error) {
	root, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return "", err
	}

	sum := sha256.New()
	err = (&localDir{root: root}).walk(ctx, func(_, name string, _ fs.FileInfo, now stamp) error {
		_, err := fmt.Fprintf(sum, "%q %d %d %d %d\n", name, now.inode.number, now.size, now.modified, now.changed)
		return err
	})
	return hex.EncodeToString(sum.Sum(nil)), err
}

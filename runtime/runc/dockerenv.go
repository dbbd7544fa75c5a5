package runc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// createDockerEnv creates /.dockerenv in a root file system, unless that name exists. Entrypoint
// scripts check for the file to detect that they run in a container.
func createDockerEnv(root string) error {
	// O_EXCL does not follow a symbolic link in the image.
	file, err := os.OpenFile(filepath.Join(root, ".dockerenv"), os.O_CREATE|os.O_EXCL, 0o755)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("create /.dockerenv: %w", err)
	}
	return file.Close()
}

package mirror

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// A RetiredImage reads the image of a copy that no longer runs. Its methods may be called
// concurrently.
type RetiredImage struct{ file *osFile }

// OpenRetired opens the image in a directory without changing anything there.
func OpenRetired(dir Dir) (*RetiredImage, error) {
	meta, err := ReadMeta(dir)
	if err != nil {
		return nil, err
	}
	if len(meta.Reverting) > 0 {
		return nil, errors.New("the copy was retired during a revert, and holds a mixture of two states")
	}

	file, err := os.OpenFile(dir.path(ImageFile), os.O_RDONLY|unix.O_NOATIME, 0)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		file.Close()
		return nil, err
	}

	image := &RetiredImage{file: &osFile{file: file}}
	image.file.size.Store(info.Size())
	return image, nil
}

// ReadAt implements io.ReaderAt. It fails once the image has been deleted.
func (r *RetiredImage) ReadAt(p []byte, off int64) (int, error) {
	if err := r.file.checkIntact(); err != nil {
		return 0, err
	}
	return r.file.ReadAt(p, off)
}

// Size returns the size of the image.
func (r *RetiredImage) Size() int64 { return r.file.Size() }

// Close closes the image.
func (r *RetiredImage) Close() error { return r.file.Close() }

package image

import (
	"archive/tar"
	"fmt"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/content"
	"golang.org/x/sys/unix"
)

// writebackSize is how much of a layer is written between two syncs. Every other sync on the disk
// waits for these bytes. A whole layer would block databases and the Raft log for seconds, and the
// node would report its disk as hung.
const writebackSize = 16 << 20

// A blobWriter writes a blob, and syncs it after every writebackSize bytes.
type blobWriter struct {
	blob     content.Writer
	unsynced int
	// syncFailed means that the blob must be discarded. The kernel reports a failed write only once,
	// so a later sync would succeed without the data.
	syncFailed bool
}

func (w *blobWriter) Write(p []byte) (int, error) {
	n, err := w.blob.Write(p)
	if err != nil {
		return n, err
	}

	w.unsynced += n
	syncer, ok := w.blob.(content.Syncer)
	if !ok || w.unsynced < writebackSize {
		return n, nil
	}

	w.unsynced = 0
	if err := syncer.Sync(); err != nil {
		w.syncFailed = true
		return n, fmt.Errorf("sync blob: %w", err)
	}
	return n, nil
}

// minWritebackFile is the size of the smallest file that layerWriteback sends to the disk. Each file
// costs a request, whereas the layer's final sync merges the writes of small files.
const minWritebackFile = 32 << 10

// A layerWriteback sends the files of a layer to the disk while the layer is unpacked. It does not
// use syncfs, because each call would also wait for the buffered writes of all containers.
//
// It ignores errors. The layer's final sync writes the remaining data and reports failed writes.
type layerWriteback struct {
	root     string
	files    []string // files with unsynced data; the last one may be incomplete
	unsynced int
}

// add records the entry that is unpacked next.
func (w *layerWriteback) add(h *tar.Header) {
	if h.Size >= minWritebackFile {
		w.files = append(w.files, filepath.Join(w.root, filepath.Clean("/"+h.Name)))
	}
}

// Write counts bytes of the uncompressed layer, and syncs after every writebackSize bytes.
func (w *layerWriteback) Write(p []byte) (int, error) {
	w.unsynced += len(p)
	if w.unsynced >= writebackSize && len(w.files) > 0 {
		w.sync()
	}
	return len(p), nil
}

// sync starts the writes of all files. It waits only for the last file, which the disk receives
// after the others.
func (w *layerWriteback) sync() {
	last := len(w.files) - 1
	for i, path := range w.files {
		// A later entry may have replaced the file with a named pipe or a link.
		fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err != nil {
			continue
		}
		if i == last {
			_ = unix.Fdatasync(fd)
		} else {
			_ = unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE)
		}
		_ = unix.Close(fd)
	}

	w.files = w.files[last:]
	w.unsynced = 0
}

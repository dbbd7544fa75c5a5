package backup

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// paceInterval is how long a paced restore may write before it waits for the disk. A flush of another
// volume on that disk may have to wait for everything that the restore has written meanwhile.
const paceInterval = 50 * time.Millisecond

// A pacedReader calls sync before a read if paceInterval has passed since the last call returned.
type pacedReader struct {
	r      io.Reader
	sync   func() error
	synced time.Time
}

func paced(archives []io.Reader, sync func() error) []io.Reader {
	out := make([]io.Reader, len(archives))
	for i, r := range archives {
		out[i] = &pacedReader{r: r, sync: sync, synced: time.Now()}
	}

	return out
}

func (p *pacedReader) Read(b []byte) (int, error) {
	if time.Since(p.synced) >= paceInterval {
		if err := p.sync(); err != nil {
			return 0, err
		}
		p.synced = time.Now()
	}

	return p.r.Read(b)
}

func syncFileSystem(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()

	if err := unix.Syncfs(int(dir.Fd())); err != nil {
		return fmt.Errorf("sync file system: %w", err)
	}

	return nil
}

package clusterbackup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
)

// hasContent reports whether a file exists and has the given content. That is much cheaper than its
// checksum.
func hasContent(ctx context.Context, store Store, path string, want []byte) (bool, error) {
	compare := &comparer{rest: want}
	r, err := store.Open(ctx, path)
	if err == nil {
		defer r.Close()
		_, err = io.Copy(compare, io.LimitReader(r, int64(len(want))+1))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("read %s: %w", path, err)
	}
	return !compare.differs && len(compare.rest) == 0, ctx.Err()
}

// A comparer compares the data that is written to it with rest.
type comparer struct {
	rest    []byte
	differs bool
}

func (c *comparer) Write(p []byte) (int, error) {
	rest, ok := bytes.CutPrefix(c.rest, p)
	c.rest = rest
	c.differs = c.differs || !ok
	return len(p), nil
}

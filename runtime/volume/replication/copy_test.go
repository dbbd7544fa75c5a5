package replication

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func newTestCopy(t *testing.T, from, to string) *Copy {
	t.Helper()
	dir, err := os.Open(from)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dir.Close() })
	return NewCopy(dir, to)
}

func finishAndCompare(t *testing.T, c *Copy, from, to string) {
	t.Helper()
	if err := c.Finish(t.Context()); err != nil {
		t.Fatal(err)
	}
	if diff := describeTree(t, from).diff(describeTree(t, to)); diff != "" {
		t.Fatalf("the copy differs:\n%s", diff)
	}
}

func TestCopyFollowsChangingSource(t *testing.T) {
	t.Parallel()
	errInterrupted := errors.New("interrupted")
	for seed := range testtier.Size[uint64](8, 64, 512) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			g := &mutator{t: t, dir: memoryDir(t), rand: rand.New(rand.NewPCG(seed, 0))}
			for range 40 {
				g.change()
			}
			to := memoryDir(t)
			c := newTestCopy(t, g.dir, to)

			for range 6 {
				c.BeforeWrite = func(int64) error {
					g.change()
					if g.rand.IntN(40) == 0 {
						return errInterrupted
					}
					return nil
				}
				if err := c.CatchUp(t.Context()); err != nil && !errors.Is(err, errInterrupted) {
					t.Fatal(err)
				}
				if g.rand.IntN(4) == 0 {
					c = newTestCopy(t, g.dir, to)
				}
			}

			g.change()
			c.BeforeWrite = nil
			finishAndCompare(t, c, g.dir, to)
		})
	}
}

func TestCopyFinishesWithOnlyTheChanges(t *testing.T) {
	t.Parallel()
	from := filepath.Join(memoryDir(t), "data")
	to := memoryDir(t)
	blocks := strings.Repeat("x", 8*minBlock)
	write(t, filepath.Join(from, "same"), blocks)
	write(t, filepath.Join(from, "changed"), blocks)
	c := newTestCopy(t, from, to)
	if err := c.CatchUp(t.Context()); err != nil {
		t.Fatal(err)
	}

	write(t, filepath.Join(from, "changed"), "y"+blocks[1:])
	if err := os.Rename(from, from+".old"); err != nil {
		t.Fatal(err)
	}
	var written int64
	c.BeforeWrite = func(bytes int64) error {
		written += bytes
		return nil
	}
	finishAndCompare(t, c, from+".old", to)
	if written != minBlock {
		t.Errorf("the last pass wrote %d bytes, want %d", written, minBlock)
	}
}

func TestCopyDetectsRemainingWriter(t *testing.T) {
	t.Parallel()
	from := memoryDir(t)
	write(t, filepath.Join(from, "a"), "old")
	write(t, filepath.Join(from, "b"), "old")
	c := newTestCopy(t, from, memoryDir(t))

	writes := 0
	c.BeforeWrite = func(bytes int64) error {
		writes += int(bytes)
		if writes > len("old") { // a has been read
			write(t, filepath.Join(from, "a"), "newer")
		}
		return nil
	}
	if err := c.Finish(t.Context()); !errors.Is(err, ErrChanged) {
		t.Errorf("Finish returned %v, want ErrChanged", err)
	}
}

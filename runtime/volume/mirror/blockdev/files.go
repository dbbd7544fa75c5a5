package blockdev

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
)

// maxDebugOutput limits what is read from debugfs. One inode can have 65,000 names.
const maxDebugOutput = 256 << 10

// FilesAt returns the sorted absolute paths of the files and directories that store data in the
// ranges of length bytes at some offsets of a device. It reads all inodes and directories.
//
// The file system may be mounted, but its latest changes are then missed. A name with a newline is
// cut off there.
func FilesAt(ctx context.Context, device string, offsets []int64, length int64) ([]string, error) {
	var blocks []string
	for _, off := range offsets {
		for block := off / blockSize; block*blockSize < off+length; block++ {
			blocks = append(blocks, strconv.FormatInt(block, 10))
		}
	}

	owners, err := lookUp(ctx, device, "icheck", blocks)
	if err != nil {
		return nil, err
	}
	inodes := slices.DeleteFunc(owners, func(owner string) bool {
		_, err := strconv.ParseUint(owner, 10, 32)
		return err != nil // the block is free, or has the file system's own metadata
	})

	paths, err := lookUp(ctx, device, "ncheck", inodes)
	if err != nil {
		return nil, err
	}
	for i := range paths {
		paths[i] = path.Clean(paths[i])
	}
	slices.Sort(paths)
	return paths, nil
}

// lookUp runs a command of debugfs that prints a table of keys and values. It returns the distinct
// values of some keys, sorted.
func lookUp(ctx context.Context, device, command string, keys []string) ([]string, error) {
	if len(keys) == 0 {
		return nil, nil
	}

	output, err := runDebugfs(ctx, device, command+" "+strings.Join(keys, " "))
	if err != nil {
		return nil, fmt.Errorf("debugfs %s: %w", command, err)
	}

	var values []string
	for line := range strings.Lines(output) {
		key, value, _ := strings.Cut(line, "\t")
		value, complete := strings.CutSuffix(value, "\n")
		if complete && slices.Contains(keys, key) {
			values = append(values, value)
		}
	}
	slices.Sort(values)
	return slices.Compact(values), nil
}

// runDebugfs returns the start of the output of a command that only reads the device.
func runDebugfs(ctx context.Context, device, command string) (string, error) {
	// The bitmaps (-c) and the checksums (-n) of a mounted file system are not consistent.
	return execDebugfs(ctx, "", "-c", "-n", "-R", command, device)
}

// execDebugfs runs debugfs with an input, and returns the start of its output.
func execDebugfs(ctx context.Context, input string, args ...string) (string, error) {
	tool, err := findTool("debugfs")
	if err != nil {
		return "", err
	}

	cmd := exec.CommandContext(ctx, tool, args...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Env = []string{"LC_ALL=C"}
	output := &headWriter{}
	cmd.Stdout = output

	if err := cmd.Run(); err != nil {
		return "", cmp.Or(ctx.Err(), err)
	}
	if len(output.head) == 0 { // not even a header; debugfs exits with 0 in that case too
		return "", errors.New("cannot read the file system")
	}
	return string(output.head), nil
}

// A headWriter keeps the first maxDebugOutput bytes, and discards the others.
type headWriter struct{ head []byte }

func (w *headWriter) Write(p []byte) (int, error) {
	room := maxDebugOutput - len(w.head)
	w.head = append(w.head, p[:min(room, len(p))]...)
	return len(p), nil
}

package image

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"

	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// The code in this file and layer.go runs in a child process in its own namespaces. The process
// sees only the layer on standard input, the target directory and the lower layers, so a malicious
// layer that exploits the unpacker is contained.

// unpackRequest is passed to the child process as its last argument.
type unpackRequest struct {
	Root   string   `json:"root"` // empty directory that becomes the root
	Upper  string   `json:"upper"`
	Lower  []string `json:"lower,omitempty"` // topmost first
	Diff   string   `json:"diff"`            // digest of the uncompressed layer
	Limits Limits   `json:"limits"`
}

// unpackResult is the output of the child process.
type unpackResult struct {
	Size    int64       `json:"size"` // uncompressed bytes
	Sum     string      `json:"sum"`  // see checksumDir
	Error   string      `json:"error,omitempty"`
	Invalid bool        `json:"invalid,omitempty"` // the error is caused by the layer
	Space   *SpaceError `json:"room,omitempty"`    // the free space check failed
	NoSpace bool        `json:"noSpace,omitempty"` // a write failed with ENOSPC
}

func (r unpackResult) err() error {
	switch {
	case r.Error == "":
		return nil
	case r.Invalid:
		return invalid("%s", r.Error)
	case r.Space != nil:
		return r.Space
	case r.NoSpace:
		return fullDiskError(r.Error)
	}
	return errors.New(r.Error)
}

// fullDiskError is the text of an error that wrapped ENOSPC in the child process.
type fullDiskError string

func (e fullDiskError) Error() string { return string(e) }

func (e fullDiskError) Unwrap() error { return unix.ENOSPC }

// errorResult encodes err with the details that the parent process distinguishes.
func errorResult(err error) unpackResult {
	if err == nil {
		return unpackResult{}
	}
	var invalidErr *InvalidError
	res := unpackResult{Error: err.Error(), Invalid: errors.As(err, &invalidErr), NoSpace: errors.Is(err, unix.ENOSPC)}
	errors.As(err, &res.Space)
	return res
}

// UnpackMain is the main function of the process that Options.UnpackCommand starts. It unpacks one
// layer and returns the exit code. The process must be in its own mount namespace.
func UnpackMain(args []string) int {
	size, sum, err := unpackFromArgs(args)
	res := errorResult(err)
	res.Size = size
	res.Sum = sum
	if json.NewEncoder(os.Stdout).Encode(res) != nil || res.Error != "" {
		return 1
	}
	return 0
}

func unpackFromArgs(args []string) (size int64, sum string, err error) {
	var req unpackRequest
	if len(args) != 1 {
		return 0, "", errors.New("this command is for internal use by skeind")
	}
	if err := json.Unmarshal([]byte(args[0]), &req); err != nil {
		return 0, "", fmt.Errorf("parse request: %w", err)
	}
	diff, err := digest.Parse(req.Diff)
	if err != nil {
		return 0, "", fmt.Errorf("parse request: %w", err)
	}
	lower, err := confine(req)
	if err != nil {
		return 0, "", fmt.Errorf("confine unpack process: %w", err)
	}
	if size, err = applyLayer(os.Stdin, upperDir, lower, diff, req.Limits); err != nil {
		return size, "", err
	}
	// A snapshot is considered valid once its metadata record is on disk, so its files must be
	// synced before the record is written. The checksum is computed during the sync.
	var group errgroup.Group
	group.Go(func() error { return syncFS(upperDir) })
	group.Go(func() error {
		if sum, err = checksumDir(upperDir); err != nil {
			return fmt.Errorf("checksum unpacked layer: %w", err)
		}
		return nil
	})
	return size, sum, group.Wait()
}

func syncFS(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Syncfs(int(dir.Fd())); err != nil {
		return fmt.Errorf("sync layer to disk: %w", err)
	}
	return nil
}

// upperDir is the target directory as the confined process sees it.
const upperDir = "/upper"

// confine restricts this process to the directories in req, with the lower layers read-only, and
// returns the new paths of the lower layers.
func confine(req unpackRequest) (lower []string, err error) {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return nil, fmt.Errorf("make mounts private: %w", err)
	}
	if err := unix.Mount("skein-unpack", req.Root, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "size=1m,mode=0700"); err != nil {
		return nil, fmt.Errorf("mount root: %w", err)
	}
	const secureFlags = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
	if err := bind(req.Upper, req.Root+upperDir, secureFlags); err != nil {
		return nil, err
	}
	for i, from := range req.Lower {
		target := filepath.Join("/lower", strconv.Itoa(i))
		if err := bind(from, req.Root+target, secureFlags|unix.MS_RDONLY); err != nil {
			return nil, err
		}
		lower = append(lower, target)
	}
	if err := unix.Chdir(req.Root); err != nil {
		return nil, err
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return nil, fmt.Errorf("pivot root: %w", err)
	}
	if err := unix.Unmount(".", unix.MNT_DETACH); err != nil {
		return nil, fmt.Errorf("unmount old root: %w", err)
	}
	if err := unix.Chdir("/"); err != nil {
		return nil, err
	}
	if err := unix.Mount("", "/", "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY|secureFlags, ""); err != nil {
		return nil, fmt.Errorf("remount root read-only: %w", err)
	}
	return lower, limitResources(req.Limits)
}

func bind(from, to string, flags uintptr) error {
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	if err := unix.Mount(from, to, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("bind %s: %w", from, err)
	}
	if err := unix.Mount("", to, "", unix.MS_REMOUNT|unix.MS_BIND|flags, ""); err != nil {
		return fmt.Errorf("remount %s: %w", from, err)
	}
	return nil
}

// limitResources sets the resource limits and priority of this process.
func limitResources(l Limits) error {
	size := uint64(max(0, l.UnpackedBytes))
	for resource, limit := range map[int]uint64{unix.RLIMIT_FSIZE: size, unix.RLIMIT_CORE: 0, unix.RLIMIT_NOFILE: 64} {
		if err := unix.Setrlimit(resource, &unix.Rlimit{Cur: limit, Max: limit}); err != nil {
			return fmt.Errorf("set resource limit %d: %w", resource, err)
		}
	}
	// Priorities are per thread. The process group covers all threads of this process.
	if err := unix.Setpriority(unix.PRIO_PGRP, 0, 10); err != nil {
		return fmt.Errorf("lower priority: %w", err)
	}
	return nil
}

// applyLayer unpacks a layer into upper and returns its uncompressed size in bytes. If there are
// lower layers, upper is written as an overlay upper directory.
func applyLayer(r io.Reader, upper string, lower []string, want digest.Digest, l Limits) (int64, error) {
	stream, err := decompress(r, l.UnpackedBytes)
	if err != nil {
		return 0, err
	}
	defer stream.Close()

	sum := want.Algorithm().Digester()
	writeback := &layerWriteback{root: upper}
	read := &counter{r: io.TeeReader(stream, io.MultiWriter(sum.Hash(), writeback))}
	check := &validator{limits: l, root: upper}
	filter := func(h *tar.Header) (bool, error) {
		accepted, err := check.entry(h)
		if accepted {
			writeback.add(h)
		}
		return accepted, err
	}

	wh := &whiteouts{}
	opts := []archive.ApplyOpt{archive.WithFilter(filter), archive.WithConvertWhiteout(skipWhiteouts)}
	if len(lower) > 0 {
		opts = append(opts, archive.WithConvertWhiteout(wh.collect), archive.WithParents(lower))
	}
	if _, err := archive.Apply(context.Background(), upper, read, opts...); err != nil {
		return read.n, classifyError(err)
	}
	if err := wh.apply(); err != nil {
		return read.n, classifyError(err)
	}
	if _, err := io.Copy(io.Discard, read); err != nil { // the digest includes the tar padding
		return read.n, classifyError(err)
	}
	if got := sum.Digest(); got != want {
		return read.n, invalid("uncompressed layer has digest %s, but the image specifies %s", got, want)
	}
	return read.n, nil
}

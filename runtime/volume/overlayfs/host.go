package overlayfs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// A HostPath is a request for a layer's version of a path on the host.
type HostPath struct {
	Path string
	// Protected lists the paths that must not change. Path is the real one unless it shares data with them.
	Protected []string
	// Create, if not nil, creates the path in the layer if it is missing.
	Create func(root *os.Root, name string) error
	// Exact refuses a symbolic link in Path, also one that only the layer has.
	Exact bool
}

// WithHost calls use with the layer's version of a host path, or with h.Path if it needs none. That version
// includes the mounts below it. It is valid only during the call, in which use can mount it elsewhere.
func (l *Layer) WithHost(ctx context.Context, h HostPath, use func(path string) error) error {
	l.mounting.Lock()
	defer l.mounting.Unlock()

	if err := l.check(); err != nil {
		return err
	}
	path, err := l.assemble(ctx, h)
	if err == nil {
		err = use(path)
	}
	_ = unmount(l.path(viewName)) // the next call tries again
	return err
}

// A view assembles the parts of one host path.
type view struct {
	layer     *Layer
	table     mountTable
	protected []part
	top       part
	dir       string
	exact     bool
}

func (l *Layer) assemble(ctx context.Context, h HostPath) (string, error) {
	table, err := readMounts(l.cfg, append([]string{h.Path}, h.Protected...))
	if err != nil {
		return "", l.fail(err)
	}
	protected, err := table.protectedParts(h.Protected...)
	if err != nil {
		return "", l.fail(err)
	}
	parts, err := table.partsOf(h.Path)
	if err != nil {
		return "", err
	}
	if !slices.ContainsFunc(parts, func(p part) bool { return p.overlaps(protected) }) {
		return h.Path, nil
	}
	if h.Exact && parts[0].path != h.Path {
		return "", fmt.Errorf("host path %s: %w", h.Path, errLink)
	}

	if err := l.prepare(ctx); err != nil {
		return "", l.fail(err)
	}
	v := view{layer: l, table: table, protected: protected, top: parts[0], dir: l.path(viewName), exact: h.Exact}
	err = v.mount(ctx, parts[1:], h.Create)
	if err == nil {
		return v.dir, nil
	}

	err = fmt.Errorf("host path %s: %w", h.Path, err)
	if isMissing(err) { // as it would be without an overlay
		return "", err
	}
	return "", l.fail(err)
}

func (v view) mount(ctx context.Context, below []part, create func(*os.Root, string) error) error {
	source, err := v.open(ctx, v.top, create)
	if err != nil {
		return err
	}
	defer source.Close()

	target, err := createMountPoint(v.dir, source)
	if err != nil {
		return err
	}
	defer target.Close()

	if err := bind(source, target, v.top.flags()); err != nil {
		return err
	}
	for _, p := range below {
		// The rehearsal may have moved the mount point, or the host may have removed the mount.
		if err := v.mountBelow(ctx, p); err != nil && !isMissing(err) {
			return err
		}
	}
	return nil
}

func (v view) mountBelow(ctx context.Context, p part) error {
	source, err := v.open(ctx, p, nil)
	if err != nil {
		return err
	}
	defer source.Close()

	target, err := v.openBeneath(v.dir, relative(p.path, v.top.path))
	if err != nil {
		return err
	}
	defer target.Close()

	return bind(source, target, p.flags())
}

// open opens the version of a part that the rehearsal sees.
func (v view) open(ctx context.Context, p part, create func(*os.Root, string) error) (*os.File, error) {
	if !p.overlaps(v.protected) {
		if v.exact {
			return v.openBeneath("/", relative(p.path, "/"))
		}
		return openPath(p.path)
	}
	merged, name, err := v.layer.coverPart(ctx, v.table, p)
	if err != nil {
		return nil, err
	}

	file, err := v.openBeneath(merged, name)
	if !isMissing(err) || create == nil {
		return file, err
	}
	root, err := os.OpenRoot(merged)
	if err != nil {
		return nil, err
	}
	defer func() { _ = root.Close() }()

	if err := create(root, name); err != nil {
		return nil, err
	}
	return v.openBeneath(merged, name)
}

var errLink = errors.New("a part of it was replaced by a symbolic link")

func (v view) openBeneath(dir, name string) (*os.File, error) {
	if !v.exact {
		return openBeneath(dir, name)
	}

	file, err := openResolving(dir, name, unix.RESOLVE_NO_SYMLINKS)
	if errors.Is(err, unix.ELOOP) {
		return nil, errLink
	}
	return file, err
}

// coverPart returns the overlay of a part's file system, and the part's name in it.
func (l *Layer) coverPart(ctx context.Context, table mountTable, p part) (merged, name string, _ error) {
	lower, err := table.widest(p)
	if err != nil {
		return "", "", err
	}

	root := lower.location()
	merged, err = l.cover(ctx, keyOf(fmt.Sprint(root.device, root.path)), lower.path)
	return merged, relative(p.location().path, root.path), err
}

// createMountPoint creates a directory or a file on which source can be mounted.
func createMountPoint(path string, source *os.File) (*os.File, error) {
	info, err := source.Stat()
	if err != nil {
		return nil, err
	}
	if err := unmount(path); err != nil {
		return nil, err
	}

	if info.IsDir() {
		err = os.Mkdir(path, 0o700)
	} else {
		err = os.WriteFile(path, nil, 0o600)
	}
	if err != nil {
		return nil, err
	}
	return openPath(path)
}

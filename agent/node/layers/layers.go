// Package layers passes the writable layers of Compose services from each Pod to the next, and deletes
// those that no Pod has needed for a week.
//
// A record names the last Pod that took its layer. Whether that Pod still has it follows from the Pod, so
// nothing needs to be written when a Pod stops.
package layers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/internal/storage/layerstore"
	"github.com/skein-dev/skein/runtime/container"
)

// A Use is the state of the Pod that has taken a layer.
type Use int

// The uses of a layer.
const (
	Free     Use = iota // no container of the Pod runs, or will
	Stopping            // the Pod is being deleted
	Held
)

// ErrStopping means that a container must wait for its layer.
var ErrStopping = errors.New("the previous Pod is still stopping, and has the service's files")

// AnyReplica is the Replica of a Pod whose replicas are interchangeable.
const AnyReplica = -1

// A Request describes a container that is about to start.
type Request struct {
	Namespace, Container, Image string
	Pod, Owner                  string // UIDs; the Owner is empty for a Pod of an earlier release
	Replica                     int

	// ExistingOnly leaves the container's own root file system in place if there is no layer for it.
	ExistingOnly bool
	Trial        string // identifies the project's running trial, if any
	// Rehearsal lets the container read the layer, while its writes go to its own root file system.
	Rehearsal bool
}

// A Manager manages the layers of one node.
type Manager struct {
	Store layerstore.Store
	Now   func() time.Time
	// UseBy returns Held if in doubt.
	UseBy func(ctx context.Context, pod string) Use
}

func (m *Manager) useOf(ctx context.Context, l *layerstore.Layer) Use {
	if l.Pod == "" {
		return Free
	}
	return m.UseBy(ctx, l.Pod)
}

func (r *Request) has(l *layerstore.Layer) bool {
	return l.Pod == r.Pod && l.Container == r.Container && l.Image == r.Image
}

func (r *Request) mayTake(l *layerstore.Layer) bool {
	isOwn := l.Owner == r.Owner || l.Owner == ""
	sameReplica := r.Replica == AnyReplica || r.Replica == l.Replica
	return !l.Discarded && l.Container == r.Container && l.Image == r.Image && isOwn && sameReplica
}

// choose returns the layer for a container, or nil if it needs a new one.
func (m *Manager) choose(ctx context.Context, all []*layerstore.Layer, r *Request) (*layerstore.Layer, error) {
	if i := slices.IndexFunc(all, r.has); i >= 0 {
		return all[i], nil
	}

	candidates := slices.DeleteFunc(slices.Clone(all), func(l *layerstore.Layer) bool { return !r.mayTake(l) })
	slices.SortStableFunc(candidates, func(a, b *layerstore.Layer) int {
		return cmp.Or(a.Obsolete.Compare(b.Obsolete), b.Taken.Compare(a.Taken), cmp.Compare(a.Replica, b.Replica))
	})

	// A layer that is about to be free has newer files than one that has been obsolete.
	var wait error
	for _, l := range candidates {
		switch m.useOf(ctx, l) {
		case Stopping:
			wait = ErrStopping
		case Free:
			if wait == nil || l.Obsolete.IsZero() {
				return l, nil
			}
		case Held:
		}
	}
	return nil, wait
}

// Check returns ErrStopping while Mounts would.
func (m *Manager) Check(ctx context.Context, r *Request) error {
	all, _ := m.Store.List(r.Namespace) // Mounts reports the error
	_, err := m.choose(ctx, all, r)
	return err
}

// Mounts returns the root file system of a container with its layer. own is the overlay that the image
// store has created for it.
func (m *Manager) Mounts(ctx context.Context, r *Request, own []container.Mount) ([]container.Mount, error) {
	ownFiles := option(own, "upperdir")
	if ownFiles == "" {
		return own, nil
	}

	var layer *layerstore.Layer
	err := m.Store.Edit(ctx, r.Namespace, func(all []*layerstore.Layer) (err error) {
		if r.Rehearsal {
			layer, err = m.choose(ctx, all, r)
		} else {
			layer, err = m.take(ctx, all, r, ownFiles)
		}
		return err
	})

	switch {
	case err != nil:
		return nil, fmt.Errorf("prepare the writable layer: %w", err)
	case layer == nil:
		return own, nil
	case r.Rehearsal:
		return withOption(own, "lowerdir", m.Store.Files(layer)+":"+option(own, "lowerdir")), nil
	}
	return withOption(withOption(own, "upperdir", m.Store.Files(layer)), "workdir", m.Store.Work(layer)), nil
}

// take records that the Pod has a layer. It returns nil if the container keeps its own files.
func (m *Manager) take(ctx context.Context, all []*layerstore.Layer, r *Request, ownFiles string) (*layerstore.Layer, error) {
	written, err := os.ReadDir(ownFiles)
	if err != nil {
		return nil, err
	}
	if len(written) > 0 {
		return m.adopt(all, r, ownFiles)
	}

	layer, err := m.choose(ctx, all, r)
	switch {
	case err != nil, layer == nil && r.ExistingOnly:
		return nil, err
	case layer == nil:
		layer, err = m.create(r, ownFiles)
	case !r.has(layer):
		err = m.assign(layer, r)
	}
	if err != nil {
		return nil, err
	}
	return layer, m.discardFailedTrial(all, r)
}

func (m *Manager) assign(l *layerstore.Layer, r *Request) error {
	l.Pod = r.Pod
	l.Owner = r.Owner
	l.Taken = m.Now()
	l.Obsolete = time.Time{}
	l.Docker.Given = time.Time{}
	return m.Store.Put(l)
}

// create returns an empty layer. Its root has the owner and the mode of the directory model.
func (m *Manager) create(r *Request, model string) (*layerstore.Layer, error) {
	_, digest, _ := strings.Cut(r.Image, ":")
	l := &layerstore.Layer{
		Namespace: r.Namespace, ID: fmt.Sprintf("%s-%s-%.12s", r.Container, r.Pod, digest),
		Container: r.Container, Image: r.Image, Replica: max(r.Replica, 0), Trial: r.Trial,
	}
	info, err := os.Stat(model)
	if err != nil {
		return nil, err
	}
	if err := m.assign(l, r); err != nil {
		return nil, err
	}

	stat := info.Sys().(*syscall.Stat_t)
	return l, errors.Join(os.Chown(m.Store.Files(l), int(stat.Uid), int(stat.Gid)), os.Chmod(m.Store.Files(l), info.Mode()))
}

// adopt turns the files of a container that an earlier release has started into a layer. A mounted
// overlay is not affected by the rename.
func (m *Manager) adopt(all []*layerstore.Layer, r *Request, ownFiles string) (layer *layerstore.Layer, err error) {
	if r.ExistingOnly {
		return nil, nil
	}
	if i := slices.IndexFunc(all, r.has); i >= 0 {
		layer = all[i]
	} else if layer, err = m.create(r, ownFiles); err != nil {
		return nil, err
	}

	err = syscall.Rename(ownFiles, m.Store.Files(layer)) // os.Rename does not replace an empty directory
	if errors.Is(err, syscall.EXDEV) || errors.Is(err, syscall.ENOTEMPTY) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return layer, os.Mkdir(ownFiles, 0o755)
}

// discardFailedTrial discards the layers of the version that a trial is rolling back. They would not fit
// the reverted data in the next attempt.
func (m *Manager) discardFailedTrial(all []*layerstore.Layer, r *Request) error {
	if r.Trial == "" {
		return nil
	}

	for _, l := range all {
		isOtherVersion := l.Container == r.Container && l.Image != r.Image
		if l.Trial != r.Trial || !isOtherVersion || l.Discarded {
			continue
		}
		l.Discarded = true
		if err := m.Store.Put(l); err != nil {
			return err
		}
	}
	return nil
}

// Discard keeps later Pods from taking the layers of a Pod.
func (m *Manager) Discard(ctx context.Context, namespace, pod string) error {
	return m.Store.Edit(ctx, namespace, func(all []*layerstore.Layer) error {
		var errs []error
		for _, l := range all {
			if l.Pod == pod {
				l.Discarded = true
				errs = append(errs, m.Store.Put(l))
			}
		}
		return errors.Join(errs...)
	})
}

// Files returns the directory of the layer that a container has, or "".
func (m *Manager) Files(r *Request) (string, error) {
	all, err := m.Store.List(r.Namespace)
	if i := slices.IndexFunc(all, r.has); i >= 0 {
		return m.Store.Files(all[i]), nil
	}
	return "", err
}

// option returns an option of an overlay, or "".
func option(mounts []container.Mount, key string) string {
	if len(mounts) != 1 {
		return ""
	}
	for _, o := range mounts[0].Options {
		if value, found := strings.CutPrefix(o, key+"="); found {
			return value
		}
	}
	return ""
}

func withOption(mounts []container.Mount, key, value string) []container.Mount {
	overlay := mounts[0]
	overlay.Options = slices.DeleteFunc(slices.Clone(overlay.Options), func(o string) bool { return strings.HasPrefix(o, key+"=") })
	overlay.Options = append(overlay.Options, key+"="+value)
	return []container.Mount{overlay}
}

// Package inert keeps Docker from starting a second copy of a project that has moved to skein.
//
// It replaces each container that can write to a mount by an inert one, which has only its name. Compose
// finds containers by their labels, so it tries to create a new one, and fails before it starts anything.
//
// The originals' configuration has their secrets. It is therefore stored on the host, and only for root.
package inert

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/storage/dirlock"
)

const (
	// Label has the namespace of an inert container's project.
	Label = "dev.skein.moved-to"
	// Image has no program, so an inert container cannot start. The original's image would add its volumes
	// and perhaps Compose's labels, and may have been pruned.
	Image = "skein.invalid/moved-to-skein:inert"

	// strayTime is the longest run of a container that the guard has stopped at once.
	strayTime = 10 * time.Second
)

// ErrBusy means that a move to Docker needs the names.
var ErrBusy = dirlock.ErrHeld

// Replace gives the name of each of a namespace's originals that needs it to an inert container. It returns the
// names that were free.
func (s Store) Replace(ctx context.Context, engine *dockerengine.Client, namespace string) (wereFree []string, _ error) {
	unlock, err := dirlock.TryLock(s.dirOf(namespace))
	if err != nil {
		return nil, ignoreMissing(err)
	}
	defer unlock()
	return s.replace(ctx, engine, namespace)
}

// AwaitReplaced is like Replace, but waits for another caller instead of returning ErrBusy.
func (s Store) AwaitReplaced(ctx context.Context, engine *dockerengine.Client, namespace string) error {
	unlock, err := dirlock.Lock(ctx, s.dirOf(namespace))
	if err != nil {
		return err
	}
	defer unlock()

	_, err = s.replace(ctx, engine, namespace)
	return err
}

func (s Store) replace(ctx context.Context, engine *dockerengine.Client, namespace string) (wereFree []string, _ error) {
	originals, err := s.load(namespace)
	errs := []error{err}
	for _, o := range originals {
		if !o.needsInert() {
			continue
		}
		wasFree, err := o.replace(ctx, engine, namespace)
		if wasFree && err == nil {
			wereFree = append(wereFree, o.Container.Name)
		}
		errs = append(errs, err)
	}
	return wereFree, errors.Join(errs...)
}

// needsInert includes a container that refers to others, because their IDs change.
func (o *original) needsInert() bool {
	return dockerengine.WritesData(o.Container) || len(o.Peers) > 0
}

func (o *original) replace(ctx context.Context, engine *dockerengine.Client, namespace string) (wasFree bool, _ error) {
	c, err := find(ctx, engine, o.Container.Name)
	if err != nil || c != nil && !o.mayRemove(*c) {
		return false, err
	}

	// The image comes first, so that the name is free only for a moment.
	if err := ensureImage(ctx, engine); err != nil {
		return false, err
	}
	if c != nil {
		if err := remove(ctx, engine, *c); err != nil {
			return false, err
		}
	}

	_, err = engine.API().ContainerCreate(ctx, client.ContainerCreateOptions{
		Name:       o.Container.Name,
		Config:     &container.Config{Image: Image, Cmd: []string{"/moved-to-skein"}, Labels: map[string]string{Label: namespace}},
		HostConfig: &container.HostConfig{NetworkMode: "none"},
	})
	if err != nil {
		return false, fmt.Errorf("create the inert container %s: %w", o.Container.Name, err)
	}
	return c == nil, nil
}

// find returns the container with a name, or nil. The engine also accepts the name as the start of an ID.
func find(ctx context.Context, engine *dockerengine.Client, name string) (*dockerengine.Container, error) {
	c, err := engine.Container(ctx, name)
	if dockerengine.IsNotFound(err) || err == nil && c.Name != name {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &c, nil
}

// mayRemove reports whether the container with the original's name has no files that skein lacks.
func (o *original) mayRemove(c dockerengine.Container) bool {
	if c.State.Running || dockerengine.Project(c) != dockerengine.Project(o.Container) {
		return false
	}
	if c.ID == o.Container.ID && c.State.StartedAt == o.Container.State.StartedAt {
		return true
	}

	started := dockerengine.StartedAt(c)
	created, _ := time.Parse(time.RFC3339Nano, c.Created)
	finished, _ := time.Parse(time.RFC3339Nano, c.State.FinishedAt)
	if c.ID == o.Container.ID {
		created = started
	}
	return started.IsZero() || finished.Sub(created) < strayTime
}

// remove never deletes volumes, and fails if the container runs.
func remove(ctx context.Context, engine *dockerengine.Client, c dockerengine.Container) error {
	_, err := engine.API().ContainerRemove(ctx, c.ID, client.ContainerRemoveOptions{})
	if err != nil && !dockerengine.IsNotFound(err) {
		return fmt.Errorf("remove Docker container %s: %w", c.Name, err)
	}
	return nil
}

func ensureImage(ctx context.Context, engine *dockerengine.Client) error {
	if _, err := engine.Image(ctx, Image); !dockerengine.IsNotFound(err) {
		return err
	}

	const text = "This container keeps Docker from starting a project that has moved to skein.\n"
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	_ = w.WriteHeader(&tar.Header{Name: "README", Mode: 0o644, Size: int64(len(text))}) // a buffer accepts all writes
	_, _ = io.WriteString(w, text)
	_ = w.Close()

	progress, err := engine.API().ImageImport(ctx, client.ImageImportSource{Source: &archive, SourceName: "-"}, Image, client.ImageImportOptions{})
	if err == nil {
		_, err = io.Copy(io.Discard, progress) // the creation of the container reports a failure
		err = errors.Join(err, progress.Close())
	}
	if err != nil {
		return fmt.Errorf("create the image of inert containers: %w", err)
	}
	return nil
}

// RemoveContainers removes the inert containers of a namespace, and the image after the last of all.
func RemoveContainers(ctx context.Context, engine *dockerengine.Client, namespace string) error {
	containers, err := engine.Containers(ctx, Label)
	if err != nil {
		return err
	}
	isOwn := func(c dockerengine.Container) bool { return c.Config.Labels[Label] == namespace }
	for _, c := range containers {
		if !isOwn(c) {
			continue
		}
		if err := remove(ctx, engine, c); err != nil {
			return err
		}
	}
	if len(slices.DeleteFunc(containers, isOwn)) > 0 {
		return nil
	}

	_, err = engine.API().ImageRemove(ctx, Image, client.ImageRemoveOptions{})
	if err != nil && !dockerengine.IsNotFound(err) && !errdefs.IsConflict(err) {
		return fmt.Errorf("remove the image of inert containers: %w", err)
	}
	return nil
}

// Package dockerlayers copies the files that containers have written outside their mounts between Docker
// and skein's node on the same host. It copies most of them while the other side still serves.
package dockerlayers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/storage/layerstore"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// concurrency limits the layers that are copied at a time.
const concurrency = 4

// A Copier copies layers. It remembers what it has copied ahead.
type Copier struct {
	Engine *dockerengine.Client
	Info   dockerengine.Info
	Socket string // of the engine
	Store  layerstore.Store

	copies sync.Map // a *layerstore.Copy by its two directories
}

// A Replica is a container in Docker, and the container of a Pod that corresponds to it.
type Replica struct {
	dockerengine.Container
	PodContainer string
	Digest       string // of the image in skein
	Index        int
	// Removed means that Docker no longer has the container, so that Import keeps what it has copied ahead.
	Removed bool
}

func (c *Copier) copyOf(from, to string) *layerstore.Copy {
	existing, _ := c.copies.LoadOrStore([2]string{from, to}, layerstore.NewCopy(from, to))
	return existing.(*layerstore.Copy)
}

// copyAhead does not fill the disk, which the services still use.
func (c *Copier) copyAhead(ctx context.Context, from, to string) error {
	source, err := layerstore.Measure(ctx, from)
	if err != nil {
		return err
	}
	existing, err := layerstore.Measure(ctx, to)
	if err != nil {
		return err
	}
	disk, err := volumeswap.DiskOf(to)
	if err != nil {
		return err
	}

	if source.Bytes-existing.Bytes > disk.Free*9/10 {
		return fmt.Errorf("the disk of %s has no room for %s in %s", to, bytesize.Binary(source.Bytes), source.Where)
	}
	return c.copyOf(from, to).Ahead(ctx)
}

func forEach[T any](items []T, do func(T) error) error {
	var group errgroup.Group
	group.SetLimit(concurrency)
	for _, item := range items {
		group.Go(func() error { return do(item) })
	}
	return group.Wait()
}

// idFor returns the ID of the layer that is taken from a container.
func idFor(containerID string) string { return fmt.Sprintf("docker-%.12s", containerID) }

// Import copies the layers of a project that has not started in skein. While Docker runs it, final must be
// false. Otherwise they become the layers that its Pods take, in place of any earlier ones.
func (c *Copier) Import(ctx context.Context, namespace string, replicas []Replica, final bool) error {
	layers := map[string]*layerstore.Layer{}
	err := c.Store.Edit(ctx, namespace, func(earlier []*layerstore.Layer) error {
		var errs []error
		for _, r := range replicas {
			l := &layerstore.Layer{Namespace: namespace, ID: idFor(r.ID), Container: r.PodContainer, Replica: r.Index}
			if r.Removed && !slices.ContainsFunc(earlier, func(old *layerstore.Layer) bool { return old.ID == l.ID }) {
				continue
			}
			if final { // no Pod starts before the move has stored its next phase
				l.Image = r.Digest
				l.Docker.ID = r.ID
			}
			layers[l.ID] = l
			errs = append(errs, c.Store.Put(l))
		}

		for _, l := range earlier {
			if layers[l.ID] == nil && !l.Discarded {
				l.Discarded = true
				l.Docker = layerstore.Counterpart{}
				errs = append(errs, c.Store.Put(l))
			}
		}
		return errors.Join(errs...)
	})
	if err != nil {
		return err
	}

	return forEach(replicas, func(r Replica) error {
		if r.Removed {
			return nil
		}
		from, err := c.Locate(ctx, r.Container)
		if err != nil {
			return err
		}
		to := c.Store.Files(layers[idFor(r.ID)])
		if final {
			return c.copyOf(from, to).Finish(ctx)
		}
		return c.copyAhead(ctx, from, to)
	})
}

// Has reports whether skein has the files of a container.
func (c *Copier) Has(namespace string, container dockerengine.Container) bool {
	layers, _ := c.Store.List(namespace) // false is the safe answer
	return slices.ContainsFunc(layers, func(l *layerstore.Layer) bool {
		hasRunSince := !l.Docker.Given.IsZero() && dockerengine.StartedAt(container).After(l.Docker.Given)
		return l.Docker.ID == container.ID && !hasRunSince
	})
}

// Assign chooses the layer that Export gives to each container, and copies it ahead. The replicas are sorted
// by their number. runs reports whether a Pod exists. Assign returns the directories in which it has kept
// files of Docker's that skein never had.
func (c *Copier) Assign(ctx context.Context, namespace string, replicas []Replica, runs func(pod string) bool) (kept []string, _ error) {
	layers, err := c.Store.List(namespace)
	if err != nil || len(layers) == 0 {
		return nil, err
	}
	assigned := match(layers, replicas, runs)

	dirs := map[string]string{}
	for id, r := range assigned {
		dirs[id], err = c.Locate(ctx, r.Container)
		if err != nil {
			return nil, err
		}
		if dockerengine.StartedAt(r.Container).IsZero() || c.Has(namespace, r.Container) {
			continue
		}
		dir, err := c.keep(ctx, namespace, r, dirs[id])
		if err != nil {
			return nil, err
		}
		kept = append(kept, dir)
	}

	err = c.Store.Edit(ctx, namespace, func(current []*layerstore.Layer) error {
		var errs []error
		for _, l := range current {
			counterpart := layerstore.Counterpart{ID: assigned[l.ID].ID}
			if l.Docker != counterpart {
				l.Docker = counterpart
				errs = append(errs, c.Store.Put(l))
			}
		}
		return errors.Join(errs...)
	})
	if err != nil {
		return nil, err
	}

	return kept, forEach(layers, func(l *layerstore.Layer) error {
		if dirs[l.ID] == "" || isUntouched(l, assigned[l.ID].ID) {
			return nil
		}
		return c.copyAhead(ctx, c.Store.Files(l), dirs[l.ID])
	})
}

// match returns the replica for each layer that has one, by the layer's ID.
func match(layers []*layerstore.Layer, replicas []Replica, runs func(pod string) bool) map[string]Replica {
	groups := map[[2]string][]Replica{}
	for _, r := range replicas {
		key := [2]string{r.PodContainer, r.Digest}
		groups[key] = append(groups[key], r)
	}
	idleness := func(l *layerstore.Layer) int {
		if runs(l.Pod) {
			return 0
		}
		return 1
	}

	assigned := map[string]Replica{}
	for key, group := range groups {
		candidates := slices.DeleteFunc(slices.Clone(layers), func(l *layerstore.Layer) bool {
			return l.Discarded || l.Image == "" || key != [2]string{l.Container, l.Image}
		})
		slices.SortStableFunc(candidates, func(a, b *layerstore.Layer) int {
			return cmp.Or(idleness(a)-idleness(b), b.Taken.Compare(a.Taken), a.Replica-b.Replica)
		})

		candidates = candidates[:min(len(candidates), len(group))]
		slices.SortStableFunc(candidates, func(a, b *layerstore.Layer) int { return a.Replica - b.Replica })
		for i, l := range candidates {
			assigned[l.ID] = group[i]
		}
	}
	return assigned
}

// isUntouched reports whether a layer is still a copy of a container's.
func isUntouched(l *layerstore.Layer, containerID string) bool {
	return l.Pod == "" && l.ID == idFor(containerID)
}

// keep stores the files of a container as a layer that no Pod takes, and returns its directory.
func (c *Copier) keep(ctx context.Context, namespace string, r Replica, dir string) (string, error) {
	l := &layerstore.Layer{Namespace: namespace, ID: fmt.Sprintf("replaced-%.12s-%d", r.ID, time.Now().Unix()), Container: r.PodContainer, Discarded: true}
	if err := c.Store.Edit(ctx, namespace, func([]*layerstore.Layer) error { return c.Store.Put(l) }); err != nil {
		return "", err
	}
	return c.Store.Files(l), c.copyAhead(ctx, dir, c.Store.Files(l))
}

// Export gives each layer to its container, after the Pods have stopped.
func (c *Copier) Export(ctx context.Context, namespace string) error {
	return c.withCounterparts(ctx, namespace, func(l *layerstore.Layer, _ dockerengine.Container, dir string) error {
		if !isUntouched(l, l.Docker.ID) {
			if err := c.copyOf(c.Store.Files(l), dir).Finish(ctx); err != nil {
				return err
			}
		}
		l.Docker.Given = time.Now()
		return nil
	})
}

// TakeBack reverses Export, after the containers have stopped again.
func (c *Copier) TakeBack(ctx context.Context, namespace string) error {
	return c.withCounterparts(ctx, namespace, func(l *layerstore.Layer, container dockerengine.Container, dir string) error {
		given := l.Docker.Given
		l.Docker.Given = time.Time{}
		if given.IsZero() || !dockerengine.StartedAt(container).After(given) {
			return nil
		}
		return layerstore.NewCopy(dir, c.Store.Files(l)).Finish(ctx)
	})
}

// withCounterparts calls do for each layer whose container exists, and stores its record after a success.
func (c *Copier) withCounterparts(ctx context.Context, namespace string, do func(l *layerstore.Layer, c dockerengine.Container, dir string) error) error {
	layers, err := c.Store.List(namespace)
	if err != nil {
		return err
	}
	layers = slices.DeleteFunc(layers, func(l *layerstore.Layer) bool { return l.Docker.ID == "" })

	return forEach(layers, func(l *layerstore.Layer) error {
		container, err := c.Engine.Container(ctx, l.Docker.ID)
		if dockerengine.IsNotFound(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if container.State.Running {
			return fmt.Errorf("cannot copy the files of container %s, because it runs", container.Name)
		}

		dir, err := c.Locate(ctx, container)
		if err != nil {
			return err
		}
		if err := do(l, container, dir); err != nil {
			return err
		}
		return c.Store.Edit(ctx, namespace, func([]*layerstore.Layer) error { return c.Store.Put(l) })
	})
}

package inert

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/storage/dirlock"
)

// labelImage has the ID of the image. Compose replaces a container if its tag names another one.
const labelImage = "com.docker.compose.image"

// Release removes the inert containers of a namespace. Replace returns ErrBusy until done is called, or the
// process exits.
func (s Store) Release(ctx context.Context, engine *dockerengine.Client, namespace string) (done func(), _ error) {
	if !s.Has(namespace) {
		return func() {}, nil
	}
	unlock, err := dirlock.Lock(ctx, s.dirOf(namespace))
	if err != nil {
		return nil, err
	}

	if err := RemoveContainers(ctx, engine, namespace); err != nil {
		unlock()
		return nil, err
	}
	return unlock, nil
}

// Recreate creates the originals that the engine lacks, after Release. They keep their host names, and have
// no restart policy. It skips those whose image the engine lacks, and continues after a failure.
func (s Store) Recreate(ctx context.Context, engine *dockerengine.Client, namespace string) error {
	pending, err := s.load(namespace)
	errs := []error{err}
	for len(pending) > 0 {
		awaitsPeer := func(o *original) bool {
			peers := slices.Collect(maps.Values(o.Peers))
			return slices.ContainsFunc(pending, func(other *original) bool { return slices.Contains(peers, other.Container.Name) })
		}
		next := max(slices.IndexFunc(pending, func(o *original) bool { return !awaitsPeer(o) }), 0)
		o := pending[next]
		pending = slices.Delete(pending, next, next+1)

		if err := o.recreate(ctx, engine); err != nil {
			errs = append(errs, fmt.Errorf("create the container %s again: %w", o.Container.Name, err))
		}
	}
	return errors.Join(errs...)
}

func (o *original) recreate(ctx context.Context, engine *dockerengine.Client) error {
	existing, err := find(ctx, engine, o.Container.Name)
	if err != nil {
		return err
	}
	// An interrupted attempt may have left it without some of its networks.
	isLeftover := existing != nil && existing.ID != o.Container.ID && o.mayRemove(*existing)
	if existing != nil && !isLeftover {
		return nil
	}

	reference, id, err := o.findImage(ctx, engine)
	if id == "" {
		return err
	}
	if isLeftover {
		if err := remove(ctx, engine, *existing); err != nil {
			return err
		}
	}

	// The engine would create a missing volume without its driver and options.
	for _, v := range o.Volumes {
		_, err := engine.Volume(ctx, v.Name)
		if dockerengine.IsNotFound(err) {
			_, err = engine.CreateVolume(ctx, v)
		}
		if err != nil {
			return err
		}
	}
	return o.create(ctx, engine, reference, id)
}

// findImage returns the original's image, preferably under its tag. id is empty if the engine lacks it.
func (o *original) findImage(ctx context.Context, engine *dockerengine.Client) (reference, id string, _ error) {
	for _, reference := range []string{o.Container.Config.Image, o.Container.Image} {
		image, err := engine.Image(ctx, reference)
		if dockerengine.IsNotFound(err) {
			continue
		}
		if err != nil {
			return "", "", err
		}
		if image.ID == o.Container.Image || contentOf(image) == o.ImageContent {
			return reference, image.ID, nil
		}
	}
	return "", "", nil
}

func (o *original) create(ctx context.Context, engine *dockerengine.Client, reference, imageID string) error {
	config := o.Container.Config
	config.Image = reference
	if imageID != o.Container.Image && config.Labels[labelImage] != "" {
		config.Labels[labelImage] = imageID
	}

	// The engine has filled these in, and refuses them in a request.
	host := o.hostConfig()
	if host.NetworkMode.IsContainer() {
		config.ExposedPorts = nil
	}
	if host.NetworkMode.IsContainer() || host.UTSMode.IsHost() {
		config.Hostname = ""
		config.Domainname = ""
	}

	// Before Docker 25, a new container can have only one network.
	others := o.endpoints()
	first := map[string]*network.EndpointSettings{}
	if name := host.NetworkMode.NetworkName(); others[name] != nil {
		first[name] = others[name]
		delete(others, name)
	}
	created, err := engine.API().ContainerCreate(ctx, client.ContainerCreateOptions{
		Name: o.Container.Name, Config: config, HostConfig: host, NetworkingConfig: &network.NetworkingConfig{EndpointsConfig: first},
	})
	if err != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(others)) {
		_, err := engine.API().NetworkConnect(ctx, name, client.NetworkConnectOptions{Container: created.ID, EndpointConfig: others[name]})
		if err != nil {
			return errors.Join(err, remove(ctx, engine, dockerengine.Container{ID: created.ID, Name: o.Container.Name}))
		}
	}
	return nil
}

// hostConfig refers to other containers by their names.
func (o *original) hostConfig() *container.HostConfig {
	rename := func(mode string) string {
		reference, isPeer := strings.CutPrefix(mode, peerPrefix)
		if name := o.Peers[reference]; isPeer && name != "" {
			return peerPrefix + name
		}
		return mode
	}

	host := o.Container.HostConfig
	host.RestartPolicy = container.RestartPolicy{Name: container.RestartPolicyDisabled}
	host.NetworkMode = container.NetworkMode(rename(string(host.NetworkMode)))
	host.IpcMode = container.IpcMode(rename(string(host.IpcMode)))
	host.PidMode = container.PidMode(rename(string(host.PidMode)))
	for i, from := range host.VolumesFrom {
		reference, _, _ := strings.Cut(from, ":")
		if name := o.Peers[reference]; name != "" {
			host.VolumesFrom[i] = name + strings.TrimPrefix(from, reference)
		}
	}
	return host
}

// endpoints returns the settings of the original's networks that its creator has chosen.
func (o *original) endpoints() map[string]*network.EndpointSettings {
	endpoints := map[string]*network.EndpointSettings{}
	if o.Container.NetworkSettings == nil {
		return endpoints
	}

	mode := o.Container.HostConfig.NetworkMode
	for name, old := range o.Container.NetworkSettings.Networks {
		isImplied := !container.NetworkMode(name).IsUserDefined() && !mode.IsUserDefined()
		if old != nil && !isImplied {
			endpoints[name] = &network.EndpointSettings{
				IPAMConfig: old.IPAMConfig, Aliases: old.Aliases, Links: old.Links, DriverOpts: old.DriverOpts, GwPriority: old.GwPriority,
			}
		}
	}
	return endpoints
}

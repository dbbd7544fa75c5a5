package dockerengine

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/client"
	"github.com/moby/moby/client/pkg/versions"
	"github.com/pelletier/go-toml/v2"
)

// ContainerdConfig is the configuration file of the host's containerd.
const ContainerdConfig = "/etc/containerd/config.toml"

// ImageRoot returns the directory in which an engine stores its images and the files of its containers. With the
// containerd image store, that is the root of containerd, which has a configuration file of its own.
func ImageRoot(info Info, containerdConfig string) string {
	isChild := info.Containerd != nil && strings.Contains(info.Containerd.Address, "/docker/containerd/")
	if !UsesContainerdStore(info) || isChild {
		return info.DockerRootDir
	}

	config := struct{ Root string }{Root: "/var/lib/containerd"}
	if text, err := os.ReadFile(containerdConfig); err == nil {
		_ = toml.Unmarshal(text, &config) // containerd would not run with an invalid file
	}
	if _, err := os.Stat(config.Root); err != nil {
		return info.DockerRootDir
	}
	return config.Root
}

// addManifests completes an image of the containerd store. Some versions report only its compressed size.
func (c *Client) addManifests(ctx context.Context, found *Image) error {
	if found.Descriptor == nil || versions.LessThan(c.api.ClientVersion(), "1.48") {
		return nil
	}
	result, err := c.api.ImageInspect(ctx, found.ID, client.ImageInspectWithManifests(true))
	if err != nil {
		return err
	}

	found.Manifests = result.Manifests
	for _, m := range found.Manifests {
		if m.ImageData != nil && m.ImageData.Size.Unpacked > 0 {
			found.Size = m.ImageData.Size.Unpacked
			break
		}
	}
	return nil
}

// followRebuild corrects the Image of a container after a build that has changed nothing. With the containerd
// store, such a build replaces the image's record by one with another ID, and Compose keeps the container.
func (c *Client) followRebuild(ctx context.Context, found *Container) error {
	manifest := found.ImageManifestDescriptor
	if manifest == nil {
		return nil
	}
	if _, err := c.api.ImageInspect(ctx, found.Image); !IsNotFound(err) {
		return c.wrap(err, "inspect the image of "+describe(found.Name))
	}

	tagged, err := c.Image(ctx, found.Config.Image)
	if IsNotFound(err) {
		return nil
	}
	if slices.ContainsFunc(tagged.Manifests, func(m image.ManifestSummary) bool { return m.Descriptor.Digest == manifest.Digest }) {
		found.Image = tagged.ID
	}
	return err
}

// ExportImage writes the files of an image as one tar archive. Unlike Save, it works if the containerd store has
// a layer only in unpacked form. It uses a container that never starts.
func (c *Client) ExportImage(ctx context.Context, id string, to io.Writer) (err error) {
	operation := "export the files of Docker image " + id
	name := "skein-export-" + strings.TrimPrefix(id, "sha256:")
	remove := func(ctx context.Context) error {
		_, err := c.api.ContainerRemove(ctx, name, client.ContainerRemoveOptions{RemoveVolumes: true})
		if IsNotFound(err) {
			return nil
		}
		return c.wrap(err, operation)
	}

	if err := remove(ctx); err != nil { // of an interrupted call
		return err
	}
	_, err = c.api.ContainerCreate(ctx, client.ContainerCreateOptions{
		Name: name, Config: &container.Config{Image: id, Entrypoint: []string{"/nonexistent"}, WorkingDir: "/"},
		HostConfig: &container.HostConfig{NetworkMode: "none"},
	})
	if err != nil {
		return c.wrap(err, operation)
	}
	defer func() {
		err = errors.Join(err, remove(context.WithoutCancel(ctx)))
	}()

	files, err := c.api.ContainerExport(ctx, name, client.ContainerExportOptions{})
	if err != nil {
		return c.wrap(err, operation)
	}
	defer files.Close()
	_, err = io.Copy(to, files)
	return c.wrap(err, operation)
}

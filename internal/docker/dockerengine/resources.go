package dockerengine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"strings"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/client"
)

// Volume returns the volume with a name.
func (c *Client) Volume(ctx context.Context, name string) (Volume, error) {
	result, err := c.api.VolumeInspect(ctx, name, client.VolumeInspectOptions{})
	return result.Volume, c.wrap(err, "inspect Docker volume "+name)
}

// Volumes returns all volumes.
func (c *Client) Volumes(ctx context.Context) ([]Volume, error) {
	result, err := c.api.VolumeList(ctx, client.VolumeListOptions{})
	return result.Items, c.wrap(err, "list Docker's volumes")
}

// CreateVolume creates a volume with the name, driver, options and labels of v, or returns the existing one.
func (c *Client) CreateVolume(ctx context.Context, v Volume) (Volume, error) {
	result, err := c.api.VolumeCreate(ctx, client.VolumeCreateOptions{Name: v.Name, Driver: v.Driver, DriverOpts: v.Options, Labels: v.Labels})
	return result.Volume, c.wrap(err, "create Docker volume "+v.Name)
}

// Image returns the image with a reference or an ID.
func (c *Client) Image(ctx context.Context, reference string) (Image, error) {
	result, err := c.api.ImageInspect(ctx, reference)
	found := result.InspectResponse
	found.Config = cmp.Or(found.Config, &dockerspec.DockerOCIImageConfig{})
	if err == nil {
		err = c.addManifests(ctx, &found)
	}
	return found, c.wrap(err, "inspect Docker image "+reference)
}

// Save returns images in the format of "docker save".
func (c *Client) Save(ctx context.Context, references ...string) (io.ReadCloser, error) {
	archive, err := c.api.ImageSave(ctx, references)
	if err != nil {
		return nil, c.wrap(err, "save Docker image "+strings.Join(references, ", "))
	}
	return archive, nil
}

// Load adds the images of an archive, as "docker load" does.
func (c *Client) Load(ctx context.Context, archive io.Reader) error {
	const operation = "load an image into Docker"
	response, err := c.api.ImageLoad(ctx, archive, client.ImageLoadWithQuiet(true))
	if err != nil {
		return c.wrap(err, operation)
	}
	defer func() { _ = response.Close() }()

	// The engine sends status 200 before it reads the archive.
	for messages := json.NewDecoder(response); ; {
		var message struct {
			ErrorDetail struct{ Message string }
			Error       string
		}
		err := messages.Decode(&message)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return c.wrap(err, operation)
		}
		if text := cmp.Or(message.ErrorDetail.Message, message.Error); text != "" {
			return c.wrap(errors.New(text), operation)
		}
	}
}

// Tag gives an image another name.
func (c *Client) Tag(ctx context.Context, source, target string) error {
	_, err := c.api.ImageTag(ctx, client.ImageTagOptions{Source: source, Target: target})
	return c.wrap(err, "tag Docker image "+target)
}

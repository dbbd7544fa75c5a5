package dockerengine

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/moby/moby/client"
)

// Reports holds an engine's responses as JSON. They can have fields that the API's types lack.
type Reports struct {
	Daemon     json.RawMessage
	Containers map[string]json.RawMessage // by ID
	Networks   map[string]json.RawMessage // by name
	Volumes    map[string]json.RawMessage // by name
}

// Report returns the Reports about the daemon, and about some containers with their networks and volumes. It
// omits those that no longer exist.
func (c *Client) Report(ctx context.Context, containers []Container) (Reports, error) {
	r := Reports{Containers: map[string]json.RawMessage{}, Networks: map[string]json.RawMessage{}, Volumes: map[string]json.RawMessage{}}
	for _, one := range containers {
		if err := c.reportContainer(ctx, &r, one); err != nil {
			return r, c.wrap(err, "inspect "+describe(one.Name))
		}
	}

	var err error
	r.Daemon, err = c.rawInfo(ctx)
	return r, c.wrap(err, "describe the Docker engine")
}

func (c *Client) reportContainer(ctx context.Context, r *Reports, one Container) error {
	keep := func(reports map[string]json.RawMessage, key string, raw json.RawMessage, err error) error {
		if err == nil {
			reports[key] = raw
		}
		if IsNotFound(err) {
			return nil
		}
		return err
	}

	for name := range one.NetworkSettings.Networks {
		if r.Networks[name] != nil {
			continue
		}
		result, err := c.api.NetworkInspect(ctx, name, client.NetworkInspectOptions{})
		if err := keep(r.Networks, name, result.Raw, err); err != nil {
			return err
		}
	}
	for _, m := range one.Mounts {
		if m.Name == "" {
			continue
		}
		result, err := c.api.VolumeInspect(ctx, m.Name, client.VolumeInspectOptions{})
		if err := keep(r.Volumes, m.Name, result.Raw, err); err != nil {
			return err
		}
	}

	result, err := c.api.ContainerInspect(ctx, one.ID, client.ContainerInspectOptions{})
	return keep(r.Containers, one.ID, result.Raw, err)
}

// rawInfo sends its own request, because the library returns only the fields that it knows.
func (c *Client) rawInfo(ctx context.Context) (json.RawMessage, error) {
	if _, err := c.api.Info(ctx, client.InfoOptions{}); err != nil { // it negotiates the version
		return nil, err
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+client.DummyHost+"/v"+c.api.ClientVersion()+"/info", nil)
	if err != nil {
		return nil, err
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("status %s", response.Status)
	}
	return io.ReadAll(response.Body)
}

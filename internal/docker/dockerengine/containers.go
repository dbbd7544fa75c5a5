package dockerengine

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
)

// Containers returns the containers in any state that have all the labels, sorted by name. A label is
// KEY or KEY=VALUE.
func (c *Client) Containers(ctx context.Context, labels ...string) ([]Container, error) {
	options := client.ContainerListOptions{All: true}
	if len(labels) > 0 {
		options.Filters = client.Filters{}.Add("label", labels...)
	}
	list, err := c.api.ContainerList(ctx, options)
	if err != nil {
		return nil, c.wrap(err, "list Docker's containers")
	}

	var containers []Container
	for i := range list.Items {
		found, err := c.Container(ctx, list.Items[i].ID)
		if IsNotFound(err) {
			continue // removed meanwhile
		}
		if err == nil {
			err = c.followRebuild(ctx, &found)
		}
		if err != nil {
			return nil, err
		}
		containers = append(containers, found)
	}
	slices.SortFunc(containers, func(a, b Container) int { return cmp.Compare(a.Name, b.Name) })
	return containers, nil
}

// ProjectContainers returns the Containers of a Compose project.
func (c *Client) ProjectContainers(ctx context.Context, project string) ([]Container, error) {
	labeled, err := c.Containers(ctx, LabelProject+"="+project)
	return slices.DeleteFunc(labeled, func(found Container) bool { return Project(found) != project }), err
}

// Container returns the container with an ID or a name.
func (c *Client) Container(ctx context.Context, id string) (Container, error) {
	result, err := c.api.ContainerInspect(ctx, id, client.ContainerInspectOptions{})
	found := result.Container
	found.Name = strings.TrimPrefix(found.Name, "/")
	found.State = cmp.Or(found.State, &container.State{})
	found.Config = cmp.Or(found.Config, &container.Config{})
	found.HostConfig = cmp.Or(found.HostConfig, &container.HostConfig{})
	found.NetworkSettings = cmp.Or(found.NetworkSettings, &container.NetworkSettings{})
	return found, c.wrap(err, "inspect "+describe(id))
}

// describe names a container in an error.
func describe(id string) string {
	const fullID, shortID = 64, 12
	if len(id) == fullID {
		id = id[:shortID]
	}
	return "Docker container " + id
}

// SetRestartPolicy changes the restart policy of a container. An empty name means "no".
func (c *Client) SetRestartPolicy(ctx context.Context, id string, policy RestartPolicy) error {
	policy.Name = cmp.Or(policy.Name, container.RestartPolicyDisabled) // the engine would ignore it

	// The engine fails if the container exits during the call, as one that keeps crashing does.
	const attempts, backoff = 5, 100 * time.Millisecond
	for attempt := 1; ; attempt++ {
		_, err := c.api.ContainerUpdate(ctx, id, client.ContainerUpdateOptions{RestartPolicy: &policy})
		if !errdefs.IsInternal(err) || attempt == attempts {
			return c.wrap(err, "set the restart policy of "+describe(id))
		}
		time.Sleep(backoff) // the next call honors ctx
	}
}

// Start starts a container, unless it runs.
func (c *Client) Start(ctx context.Context, id string) error {
	_, err := c.api.ContainerStart(ctx, id, client.ContainerStartOptions{})
	return c.wrap(err, "start "+describe(id))
}

// Unpause resumes a paused container.
func (c *Client) Unpause(ctx context.Context, id string) error {
	_, err := c.api.ContainerUnpause(ctx, id, client.ContainerUnpauseOptions{})
	return c.wrap(err, "unpause "+describe(id))
}

// OwnTimeout makes Stop use the container's grace period.
const OwnTimeout time.Duration = math.MinInt64

// Stop sends a container its stop signal, and waits until it has exited. The engine kills it after the
// timeout, unless that is negative.
func (c *Client) Stop(ctx context.Context, id string, timeout time.Duration) error {
	var options client.ContainerStopOptions
	switch {
	case timeout == OwnTimeout:
	case timeout < 0:
		options.Timeout = new(-1)
	default:
		options.Timeout = new(int(math.Ceil(timeout.Seconds())))
	}

	_, err := c.api.ContainerStop(ctx, id, options)
	return c.wrap(err, "stop "+describe(id))
}

// Kill sends a signal, such as "KILL", to the first process of a container, if that runs.
func (c *Client) Kill(ctx context.Context, id, signal string) error {
	_, err := c.api.ContainerKill(ctx, id, client.ContainerKillOptions{Signal: signal})
	if errdefs.IsConflict(err) {
		return nil
	}
	return c.wrap(err, "signal "+describe(id))
}

// execPollInterval separates the requests for the result of a command.
const execPollInterval = 100 * time.Millisecond

// Exec runs a command in a container, discards its output, and returns its exit code. The command keeps
// running if ctx is done first.
func (c *Client) Exec(ctx context.Context, id string, command []string) (int, error) {
	operation := "run a command in " + describe(id)
	created, err := c.api.ExecCreate(ctx, id, client.ExecCreateOptions{Cmd: command})
	if err != nil {
		return 0, c.wrap(err, operation)
	}
	if _, err := c.api.ExecStart(ctx, created.ID, client.ExecStartOptions{Detach: true}); err != nil {
		return 0, c.wrap(err, operation)
	}

	for {
		state, err := c.api.ExecInspect(ctx, created.ID, client.ExecInspectOptions{})
		if err != nil || !state.Running {
			return state.ExitCode, c.wrap(err, operation)
		}

		select {
		case <-ctx.Done():
			return 0, c.wrap(ctx.Err(), operation)
		case <-time.After(execPollInterval):
		}
	}
}

// Top returns the host's IDs of a container's processes.
func (c *Client) Top(ctx context.Context, id string) (pids []int, _ error) {
	operation := "list the processes of " + describe(id)
	result, err := c.api.ContainerTop(ctx, id, client.ContainerTopOptions{})
	if err != nil {
		return nil, c.wrap(err, operation)
	}

	column := slices.Index(result.Titles, "PID")
	for _, row := range result.Processes {
		if column < 0 || column >= len(row) {
			return nil, fmt.Errorf("%s: the response has no column PID", operation)
		}
		pid, err := strconv.Atoi(row[column])
		if err != nil {
			return nil, c.wrap(err, operation)
		}
		pids = append(pids, pid)
	}
	return pids, nil
}

// ReadArchive returns a path in a container as a tar archive.
func (c *Client) ReadArchive(ctx context.Context, id, path string) (io.ReadCloser, error) {
	result, err := c.api.CopyFromContainer(ctx, id, client.CopyFromContainerOptions{SourcePath: path})
	return result.Content, c.wrap(err, "read "+path+" in "+describe(id))
}

// WriteArchive extracts a tar archive into a directory of a container.
func (c *Client) WriteArchive(ctx context.Context, id, dir string, archive io.Reader) error {
	_, err := c.api.CopyToContainer(ctx, id, client.CopyToContainerOptions{DestinationPath: dir, Content: archive})
	return c.wrap(err, "write "+dir+" in "+describe(id))
}

// Events subscribes to the events of containers and networks with one of the actions, or with any if none is given.
// It begins at since, unless that is zero. The sequence ends with an error, at the latest when ctx is done.
func (c *Client) Events(ctx context.Context, since time.Time, actions ...string) iter.Seq2[Event, error] {
	options := client.EventsListOptions{Filters: client.Filters{}.Add("type", "container", "network")}
	if len(actions) > 0 {
		options.Filters.Add("event", actions...)
	}
	if !since.IsZero() {
		options.Since = fmt.Sprintf("%d.%09d", since.Unix(), since.Nanosecond())
	}

	return func(yield func(Event, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		stream := c.api.Events(ctx, options)
		for {
			select {
			case event := <-stream.Messages:
				if !yield(event, nil) {
					return
				}
			case err := <-stream.Err:
				yield(Event{}, c.wrap(cmp.Or(err, io.EOF), "watch Docker's containers"))
				return
			}
		}
	}
}

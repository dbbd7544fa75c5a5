// Package dockerengine is the client of a Docker engine on the same host, from Docker 20.10 on.
//
// The caller always names the socket, so that no test reaches the engine of its host.
package dockerengine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
)

// DefaultSocket is the socket of an engine that runs as root.
const DefaultSocket = "/var/run/docker.sock"

// The types of Docker's API.
type (
	// A Container has a Name without the leading slash. Its State, Config, HostConfig and
	// NetworkSettings are not nil.
	Container = container.InspectResponse
	// A Mount is a mount of a Container.
	Mount = container.MountPoint
	// A RestartPolicy defines when the engine starts a container by itself.
	RestartPolicy = container.RestartPolicy
	// An Image has a Config that is not nil.
	Image = image.InspectResponse
	// A Volume is a named or an anonymous volume.
	Volume = volume.Volume
	// A Network lists its containers.
	Network = network.Inspect
	// Info describes the engine.
	Info = system.Info
	// An Event has the labels of its container among the attributes of its Actor.
	Event = events.Message
)

// The labels that Compose sets.
const (
	LabelProject     = "com.docker.compose.project"
	LabelService     = "com.docker.compose.service"
	LabelOneOff      = "com.docker.compose.oneoff"
	LabelNumber      = "com.docker.compose.container-number"
	LabelWorkingDir  = "com.docker.compose.project.working_dir"
	LabelConfigFiles = "com.docker.compose.project.config_files"
	LabelEnvFile     = "com.docker.compose.project.environment_file"
	LabelDependsOn   = "com.docker.compose.depends_on"
	LabelConfigHash  = "com.docker.compose.config-hash"
	LabelVolume      = "com.docker.compose.volume"
	LabelNetwork     = "com.docker.compose.network"
)

// ProjectOfLabels returns the Compose project of a container with these labels, or "" unless Compose has
// created it. A container of "docker run" inherits the project and the service from an image that Compose
// has built, so only the labels that Compose puts on containers count.
func ProjectOfLabels(labels map[string]string) string {
	if labels[LabelOneOff] == "" && labels[LabelConfigFiles] == "" {
		return ""
	}
	return labels[LabelProject]
}

// Project returns the Compose project of a container, or "". See ProjectOfLabels.
func Project(c Container) string { return ProjectOfLabels(c.Config.Labels) }

// Service returns the Compose service of a container that has a Project.
func Service(c Container) string { return c.Config.Labels[LabelService] }

// IsOneOff reports whether "docker compose run" has created a container.
func IsOneOff(c Container) bool { return strings.EqualFold(c.Config.Labels[LabelOneOff], "true") }

// The reasons why an engine cannot be reached.
var (
	ErrNotRunning = errors.New("the Docker engine is not running")
	ErrPermission = errors.New("no permission to use the Docker engine")
	ErrRemote     = errors.New("DOCKER_HOST does not name a Unix socket")
)

// IsNotFound reports whether a call has failed because its subject does not exist.
func IsNotFound(err error) bool { return errdefs.IsNotFound(err) }

// Socket returns the socket that DOCKER_HOST names, or defaultSocket if the variable is not set.
func Socket(getenv func(string) string, defaultSocket string) (string, error) {
	host := getenv("DOCKER_HOST")
	if host == "" {
		return defaultSocket, nil
	}

	path, isLocal := strings.CutPrefix(host, "unix://")
	if !isLocal || path == "" {
		return "", fmt.Errorf("%w: %q", ErrRemote, host)
	}
	return path, nil
}

// snapPIDFile is the PID file of Ubuntu's snap, which also listens on DefaultSocket.
const snapPIDFile = "/var/snap/docker/current/run/docker.pid"

// DaemonPID returns the process ID of the engine behind a socket, or 0 if it does not run. It reads the
// PID file beside the socket, because a connection would make systemd start a stopped engine.
func DaemonPID(socket string) int {
	if socket == "" {
		return 0
	}

	files := []string{strings.TrimSuffix(socket, ".sock") + ".pid"}
	if socket == DefaultSocket {
		files = append(files, snapPIDFile)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			continue
		}
		pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil {
			continue
		}
		if _, err := os.Stat("/proc/" + strconv.Itoa(pid)); err == nil {
			return pid
		}
	}
	return 0
}

// Running reports whether DaemonPID finds the engine.
func Running(socket string) bool { return DaemonPID(socket) != 0 }

// A Client calls one engine. Its methods have no time limit of their own.
type Client struct {
	socket string
	api    *client.Client
	http   *http.Client // that api uses
}

// New returns the client of the engine at a socket. It sends no request. If socket is empty, every call
// fails with ErrNotRunning.
func New(socket string) *Client {
	return NewWithDialer(socket, func(ctx context.Context) (net.Conn, error) {
		if socket == "" {
			return nil, fs.ErrNotExist
		}
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	})
}

// NewWithDialer is like New, but uses the socket only in messages.
func NewWithDialer(socket string, dial func(context.Context) (net.Conn, error)) *Client {
	transport := &http.Transport{IdleConnTimeout: 30 * time.Second}
	transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := dial(ctx)
		switch {
		case err == nil, ctx.Err() != nil:
			return conn, err
		case errors.Is(err, fs.ErrPermission):
			return nil, &dialError{ErrPermission}
		}
		return nil, &dialError{ErrNotRunning}
	}

	httpClient := &http.Client{Transport: transport, CheckRedirect: client.CheckRedirect}
	api, err := client.New(client.WithHost("tcp://"+client.DummyHost), client.WithHTTPClient(httpClient))
	if err != nil {
		panic(err) // the options are constant
	}
	return &Client{socket: socket, api: api, http: httpClient}
}

// A dialError passes through the library, which replaces the errors of package net by text.
type dialError struct{ reason error }

func (e *dialError) Error() string { return e.reason.Error() }

// wrap adds the operation to an error, which may be nil.
func (c *Client) wrap(err error, operation string) error {
	if err == nil {
		return nil
	}

	failed, isDial := errors.AsType[*dialError](err)
	switch {
	case !isDial:
		return fmt.Errorf("%s: %w", operation, err)
	case c.socket == "":
		return failed.reason
	}
	return fmt.Errorf("%w at %s", failed.reason, c.socket)
}

// API returns the library's client, for the calls that Client lacks.
func (c *Client) API() *client.Client { return c.api }

// Close closes the idle connections.
func (c *Client) Close() {
	_ = c.api.Close() // never fails
}

// Info describes the engine.
func (c *Client) Info(ctx context.Context) (Info, error) {
	result, err := c.api.Info(ctx, client.InfoOptions{})
	return result.Info, c.wrap(err, "describe the Docker engine")
}

// Rootless reports whether an engine runs without root.
func Rootless(info Info) bool { return slices.Contains(info.SecurityOptions, "name=rootless") }

// Remapped reports whether an engine maps the users of its containers with userns-remap.
func Remapped(info Info) bool { return slices.Contains(info.SecurityOptions, "name=userns") }

// UsesContainerdStore reports whether an engine keeps its images in containerd.
func UsesContainerdStore(info Info) bool {
	return slices.Contains(info.DriverStatus, [2]string{"driver-type", "io.containerd.snapshotter.v1"})
}
